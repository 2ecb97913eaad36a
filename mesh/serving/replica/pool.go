// Package replica keeps models loaded on the mesh, and gives each request to one of their replicas.
//
// A replica is an ordinary service job of the module chat. The pool holds all that an answer is, its
// request and its tokens, so that any replica of the same version can go on with it. A Pool is safe
// for concurrent use.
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

	"idlemesh/ledger/record"
	"idlemesh/mesh/serving/catalogue"
)

// Why an order is refused or fails.
var (
	ErrFull     = errors.New("the queue is full")
	ErrTooLarge = errors.New("the request is too large")
	ErrNoNode   = errors.New("no node can take the model")
)

// A Launcher starts a replica on none of the nodes to avoid, and returns once it answers.
type Launcher func(ctx context.Context, model *catalogue.Entry, avoid []record.NodeID) (Job, error)

// A Job is a replica as the mesh runs it.
type Job struct {
	Name         string
	Node         record.NodeID
	Memory       uint64 // of its device
	Rate, Escrow record.Amount
	RoundTrip    time.Duration
	// Renew is when another should take its place, ahead of its time limit.
	Renew time.Time
	Call  func(context.Context, []byte) ([]byte, error)
	// Wait returns why the job has ended, or that the context has.
	Wait func(context.Context) error
	Stop func()
}

// Config shapes a Pool.
type Config struct {
	// Min and Max bound the replicas of each model. Max is Min and one at least.
	Min, Max int
	// Queue is how many requests of one owner may wait for a model. Zero means 64.
	Queue int
	// Idle is how long a replica stays that is not needed. Zero means 5 minutes.
	Idle time.Duration
	// Metrics counts what the pool does. Nil means that nothing does.
	Metrics prometheus.Registerer
	// Log receives events. Nil means slog.Default().
	Log *slog.Logger
}

// A Pool is the replicas of all models.
type Pool struct {
	cfg     Config
	list    func() []catalogue.Entry
	launch  Launcher
	metrics metrics
	wake    chan struct{}
	reading sync.Mutex // so that an older list never replaces a newer

	mu       sync.Mutex
	services map[string]*service
	placings uint64
}

// New returns a pool for the models that list names, now and later. Run it.
func New(list func() []catalogue.Entry, launch Launcher, c Config) *Pool {
	c.Max, c.Queue, c.Idle, c.Log = max(c.Max, c.Min, 1), cmp.Or(c.Queue, 64), cmp.Or(c.Idle, 5*time.Minute), cmp.Or(c.Log, slog.Default())
	p := &Pool{cfg: c, list: list, launch: launch, metrics: newMetrics(c.Metrics), wake: make(chan struct{}, 1), services: map[string]*service{}}
	p.reload()
	return p
}

// Run keeps replicas until ctx ends, and then stops them.
func (p *Pool) Run(ctx context.Context) {
	var replicas sync.WaitGroup
	defer replicas.Wait()
	tick, reload := time.Tick(100*time.Millisecond), time.Tick(time.Second)
	for {
		p.mu.Lock()
		for name, s := range p.services {
			if r := s.tendLocked(); r != nil {
				life, end := context.WithCancelCause(ctx)
				r.end = end
				replicas.Go(func() { r.run(life) })
			}
			if p.metrics.gaugeLocked(s); s.removed && len(s.replicas)+len(s.waiting) == 0 {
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
	p.reading.Lock()
	defer p.reading.Unlock()
	entries := p.list()
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, s := range p.services {
		s.removed = true
	}
	for _, e := range entries {
		s := p.services[e.Name]
		if s == nil {
			s = &service{pool: p, model: &e, shunned: map[record.NodeID]time.Time{}}
			p.services[e.Name] = s
		}
		if s.model.Added != e.Added {
			s.trouble = trouble{}
		}
		s.model, s.removed = &e, false
	}
}

// A Status is a model and how many replicas answer for it.
type Status struct {
	*catalogue.Entry
	Replicas int
	Rate     record.Amount // of the dearest
}

// Models returns all by name.
func (p *Pool) Models() (all []Status) {
	p.reload()
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, s := range p.services {
		status := Status{Entry: s.model, Replicas: s.count((*replica).healthy)}
		for _, r := range s.replicas {
			status.Rate = max(status.Rate, r.job.Rate)
		}
		if !s.removed {
			all = append(all, status)
		}
	}
	slices.SortFunc(all, func(a, b Status) int { return strings.Compare(a.Name, b.Name) })
	return all
}

// Model returns the one of that name, even if it was added just now, or nil.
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
	if s := p.services[name]; s != nil && !s.removed {
		return s.model
	}
	return nil
}

// Ready reports whether every model that must have a replica has one.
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
