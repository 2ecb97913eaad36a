// Package replica keeps models loaded on the mesh and routes requests to their replicas.
//
// A replica is an ordinary service job that runs the chat or the infer module. The pool holds each request and its
// generated tokens, so any replica of the same model version can resume it. A Pool is safe for concurrent use.
package replica

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"idlemesh/cli/internal/serving/apikey"
	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/ledger/record"
)

// These errors explain why a request group is rejected or fails.
var (
	ErrFull     = errors.New("the queue is full")
	ErrTooLarge = errors.New("the request is too large")
	ErrNoNode   = errors.New("no node can run the model")
)

// A Launcher starts a replica on a node that is not in the avoid list, and returns once the replica responds.
type Launcher func(ctx context.Context, model *catalogue.Entry, avoid []record.NodeID) (Job, error)

// A Job is the mesh job behind a replica.
type Job struct {
	Name         string
	Node         record.NodeID
	Memory       uint64 // device memory in bytes
	Rate, Escrow record.Amount
	RoundTrip    time.Duration
	// Renew is when the replica should be replaced, ahead of its timeout.
	Renew time.Time
	Call  func(context.Context, []byte) ([]byte, error)
	// Wait blocks until the job ends or the context is cancelled, and returns the cause. The gateway ends a job for
	// which nobody waits; see wire.AttendedLabel.
	Wait func(context.Context) error
	Stop func()

	// The pathRTT function, if not nil, returns the round trip of the direct or relayed path that calls take now, or
	// zero while they go through a gateway.
	pathRTT func() time.Duration
	// The lender field is the URL of the pool that owns a borrowed replica, and otherwise empty. See Borrow.
	lender string
	// These fields are set for an adopted replica: the number of its latest call, and the assumed size of its trace.
	lastCall uint64
	traced   int64
}

// currentRoundTrip returns the round trip of the next call.
func (j Job) currentRoundTrip() time.Duration {
	if j.pathRTT == nil {
		return j.RoundTrip
	}
	return cmp.Or(j.pathRTT(), j.RoundTrip)
}

// Config configures a Pool. The zero value is usable.
type Config struct {
	// Min and Max bound the number of replicas of each model. Max is raised to at least Min and 1.
	Min, Max int
	// Queue is how many requests of one owner may wait for a model. Zero means 64.
	Queue int
	// Idle is how long a surplus replica is kept. Zero means 5 minutes.
	Idle time.Duration
	// ShareBases lets models that differ only in their adapter share replicas. The Launcher then gets the entries of
	// catalogue.ShareBases, and its module must select adapters by request.
	ShareBases bool
	// Demand, if not nil, makes an idle replica stop when another job waits for its node, unless Min needs it.
	Demand Demand
	// Metrics receives the pool's metrics. Nil disables them.
	Metrics prometheus.Registerer
	// Log receives events. Nil means slog.Default().
	Log *slog.Logger
}

// A Pool manages the replicas of all models.
type Pool struct {
	cfg      Config
	list     func() []catalogue.Entry
	launch   Launcher
	metrics  metrics
	wake     chan struct{}
	reloadMu sync.Mutex // serializes reloads, so that an older model list never replaces a newer one

	mu           sync.Mutex
	services     map[string]*service
	routes       map[string]route // of the listed models
	lastStreamID uint64
	lent         apikey.Picocredits // cost of the work for other pools
	borrowed     apikey.Picocredits // cost of the work of other pools' replicas
}

// New returns a pool for the models from the list callback, which the pool polls for changes. Call Run to start the
// pool.
func New(list func() []catalogue.Entry, launch Launcher, c Config) *Pool {
	c.Max, c.Queue, c.Idle, c.Log = max(c.Max, c.Min, 1), cmp.Or(c.Queue, 64), cmp.Or(c.Idle, 5*time.Minute),
		cmp.Or(c.Log, slog.Default())
	p := &Pool{
		cfg: c, list: list, launch: launch, metrics: newMetrics(c.Metrics), wake: make(chan struct{}, 1),
		services: map[string]*service{},
	}
	p.reload()
	return p
}

// Run starts and retires replicas until ctx is cancelled, and then stops them all.
func (p *Pool) Run(ctx context.Context) {
	var replicas sync.WaitGroup
	defer replicas.Wait()
	if p.cfg.Demand != nil {
		replicas.Go(func() { p.yieldIdleReplicas(ctx) })
	}
	tick, reload := time.Tick(100*time.Millisecond), time.Tick(time.Second)
	for {
		p.mu.Lock()
		for name, s := range p.services {
			if r := s.reconcileLocked(); r != nil {
				life, end := context.WithCancelCause(ctx)
				r.end = end
				replicas.Go(func() { r.run(life) })
			}
			p.metrics.gaugeLocked(s)
			if s.removed && len(s.replicas)+len(s.waiting) == 0 {
				delete(p.services, name)
			}
		}
		p.mu.Unlock()
		select {
		case <-ctx.Done():
			return
		case <-reload:
			p.reload()
		case <-tick:
		case <-p.wake:
		}
	}
}

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

func (p *Pool) reload() {
	p.reloadMu.Lock()
	defer p.reloadMu.Unlock()
	entries := p.versions()
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, s := range p.services {
		s.removed = true
	}
	p.routes = map[string]route{}
	for _, e := range entries {
		name := p.serviceNameLocked(e)
		s := p.services[name]
		if s == nil {
			s = &service{pool: p, model: e, backoff: map[record.NodeID]time.Time{}}
			p.services[name] = s
		}
		if s.model.Added != e.Added {
			s.lastStartError = startError{}
		}
		for _, m := range e.Members() {
			p.routes[m.Name] = route{m, s}
		}
		s.removed = false
		s.replaceModelLocked(e)
		s.failReplacedLocked()
	}
}

// A Status is a model with its number of healthy replicas.
type Status struct {
	*catalogue.Entry
	Replicas int
	Rate     record.Amount // rate of the most expensive replica
}

// Models returns the status of every model, sorted by name.
func (p *Pool) Models() (all []Status) {
	p.reload()
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, r := range p.routes {
		all = append(all, Status{r.model, r.service.count((*replica).healthy), r.service.rate()})
	}
	slices.SortFunc(all, func(a, b Status) int { return strings.Compare(a.Name, b.Name) })
	return all
}

// Model returns the named model, or nil. It reloads the list if the name is unknown.
func (p *Pool) Model(name string) *catalogue.Entry {
	if e := p.known(name); e != nil {
		return e
	}
	p.reload()
	return p.known(name)
}

func (p *Pool) known(name string) *catalogue.Entry {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.routes[name].model
}

// Ready reports whether every model has a healthy replica. If Config.Min is zero, no replica is required.
func (p *Pool) Ready() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, s := range p.services {
		if p.cfg.Min > 0 && !s.removed && s.count((*replica).healthy) == 0 {
			return false
		}
	}
	return true
}
