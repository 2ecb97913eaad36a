package replica

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/gpu/model/pipeline"
	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

const (
	// These timeouts limit how long a stream waits when no replica can be started. queueTimeout applies before the
	// stream has been charged, and resumeTimeout applies afterwards.
	queueTimeout, resumeTimeout = 15 * time.Second, 10 * time.Minute
	// nodeBackoff is how long a node is avoided after a replica failed to start on it.
	nodeBackoff = 10 * time.Second
)

var errRetired = errors.New("no longer needed")

// A service holds the replicas and the queue of one model name, or of several that share a base. The pool's lock guards
// it.
type service struct {
	pool           *Pool
	model          *catalogue.Entry // the newest version
	removed        bool
	replicas       []*replica
	waiting        []*stream
	used           time.Time // last time that the service had a stream
	needed         time.Time // last time that the service had no surplus replica
	lastStartError startError
	lastStarted    *catalogue.Entry // the version of the last replica that did start
	backoff        map[record.NodeID]time.Time
}

// A startError records why the last replica failed to start.
type startError struct {
	model *catalogue.Entry
	err   error
	at    time.Time
	pause time.Duration
}

func (s *service) count(is func(*replica) bool) (n int) {
	for _, r := range s.replicas {
		if is(r) {
			n++
		}
	}
	return n
}

// reconcileLocked fails over streams and retires replicas. It returns a new replica to launch, or nil.
func (s *service) reconcileLocked() *replica {
	for _, r := range s.replicas {
		if r.state == starting || len(r.streams) > 0 {
			r.lastBusy = time.Now()
		}
		if r.overdue() {
			r.state = stalled
		}
		if !r.late() {
			continue
		}
		for _, st := range slices.Clone(r.streams) {
			if s.hasPlace(st) {
				st.requeueLocked()
			}
		}
	}
	s.assignLocked()
	want := s.desiredReplicas()
	s.retireLocked(want)
	model := s.missing(want)
	if model == nil || time.Since(s.lastStartError.at) < s.lastStartError.pause || s.count((*replica).loading) > 0 {
		return nil
	}
	r := &replica{service: s, model: model, wake: make(chan struct{}, 1), steps: 1}
	r.runsTasks = model.Pipeline != nil
	r.generatesImages = model.Task() == pipeline.Images
	s.replicas = append(s.replicas, r)
	return r
}

func (s *service) hasPlace(st *stream) bool {
	return slices.ContainsFunc(s.replicas, func(r *replica) bool { return r.accepts(st) })
}

func (s *service) running() (streams int) {
	for _, r := range s.replicas {
		streams += len(r.streams)
	}
	return streams
}

// desiredReplicas returns the number of replicas that the current load needs.
func (s *service) desiredReplicas() int {
	c, load := s.pool.cfg, len(s.waiting)+s.running()
	if load > 0 {
		s.used = time.Now()
	}
	if s.removed {
		c.Min = 0
	} else if time.Since(s.used) < c.Idle {
		c.Min = max(c.Min, 1)
	}
	return min(max((load+s.model.Batch-1)/s.model.Batch, c.Min), c.Max)
}

// retireLocked drains replicas that have a healthy replacement, or that have been surplus for Config.Idle.
func (s *service) retireLocked(want int) {
	current, active := s.count((*replica).current), s.count(func(r *replica) bool { return r.healthy() && !r.draining })
	if current <= want {
		s.needed = time.Now()
	}
	for _, r := range slices.Backward(s.replicas) {
		surplus := current > want && (want == 0 || time.Since(s.needed) >= s.pool.cfg.Idle)
		if r.healthy() && !r.draining && active > want && (r.outdated() || surplus) {
			r.draining, active = true, active-1
			current = s.count((*replica).current)
		}
		if r.draining && len(r.streams) == 0 {
			r.state = stopping
			r.end(errRetired)
		}
	}
}

// The missing method returns the model version that needs another replica, or nil.
func (s *service) missing(want int) *catalogue.Entry {
	for _, st := range s.waiting {
		if st.version != nil && !st.version.Same(s.model) && !s.hasPlace(st) &&
			(s.lastStartError.model != st.version || s.count((*replica).current) > 0) {
			// A running stream needs the old model version that it started on. If that version fails to start, launch
			// attempts alternate between it and the newest version.
			return st.version
		}
	}
	current := s.count((*replica).current)
	if current < want && current+s.count((*replica).late) < s.pool.cfg.Max {
		return s.model
	}
	return nil
}

// avoid returns the nodes that a new replica must not use, so that replicas are spread out. A replacement may share
// the node of the replica that it replaces.
func (s *service) avoid(model *catalogue.Entry) []record.NodeID {
	s.pool.mu.Lock()
	defer s.pool.mu.Unlock()
	maps.DeleteFunc(s.backoff, func(_ record.NodeID, at time.Time) bool { return time.Since(at) >= nodeBackoff })
	nodes := slices.Collect(maps.Keys(s.backoff))
	for _, r := range s.replicas {
		if r.late() || r.current() && r.model.Same(model) {
			nodes = append(nodes, r.job.Node)
		}
	}
	return nodes
}

// failedLocked records that a replica did not start, and fails the streams that have waited too long.
func (s *service) failedLocked(r *replica, err error) {
	if wire.Is(err, wire.NoMatch) && s.lastStarted != nil && s.lastStarted.Same(r.model) {
		err = worthWaiting(err) // The node that has run the model may come back.
	}
	if s.lastStartError.err == nil || s.lastStartError.err.Error() != err.Error() {
		s.pool.cfg.Log.Warn("replica failed to start", "model", s.model.Name, "why", err)
	}
	longest, again := 15*time.Second, s.lastStartError.err != nil
	if errors.Is(err, ErrNoNode) { // An attempt that finds no node costs no credits, so retry sooner.
		longest = time.Second
	}
	s.lastStartError = startError{
		r.model, err, time.Now(), min(max(2*s.lastStartError.pause, 100*time.Millisecond), longest),
	}
	if r.job.Node != (record.NodeID{}) {
		s.backoff[r.job.Node] = time.Now()
	}
	if s.count((*replica).late) > 0 { // A stalled replica may only be slow, so its streams keep waiting.
		return
	}
	if errors.Is(err, ErrNoNode) && again && len(s.backoff) == 0 && s.freeMemoryLocked(r.model) {
		return
	}
	for _, st := range slices.Clone(s.waiting) {
		timeout := queueTimeout
		if st.version != nil || st.seen > 0 {
			timeout = resumeTimeout
		} else if wire.Is(err, wire.Funds) {
			timeout = 0
		}
		if !s.hasPlace(st) && time.Since(st.queued) >= timeout {
			st.group.failLocked(startFailure(err))
		}
	}
	if len(s.waiting)+s.count((*replica).healthy)+s.pool.cfg.Min == 0 { // The next request may retry immediately.
		s.used, s.lastStartError.pause = time.Time{}, 0
	}
}

// startFailure returns the error for the requests that have waited for a replica that did not start. They never reached
// it, so they are not the cause of a crash, and the loss of its node only means that none is available yet.
func startFailure(err error) error {
	switch {
	case errors.Is(err, ErrCrashed):
		return fmt.Errorf("the model failed to load: %v", err)
	case errors.Is(err, errLost):
		return fmt.Errorf("%w: %w", ErrNoNode, err)
	}
	return err
}

// freeMemoryLocked makes device memory available for the model by draining another replica, on a node that is large
// enough for the model. It prefers a replica with an outdated model version. If requests are starving, it may instead
// drain an idle replica of another model. It reports whether memory is being freed.
func (s *service) freeMemoryLocked(model *catalogue.Entry) bool {
	if s.count(func(r *replica) bool { return r.draining }) > 0 {
		return true
	}
	starved := len(s.waiting) > 0 && !s.hasPlace(s.waiting[0])
	for _, other := range s.pool.services {
		for _, r := range other.replicas {
			spare := other != s && starved && len(r.streams) == 0 && other.count((*replica).current) > s.pool.cfg.Min
			if r.healthy() && r.job.Memory >= model.Memory && (spare || other == s && r.outdated()) {
				r.draining = true
				if spare {
					other.used = time.Time{}
				}
				return true
			}
		}
	}
	return false
}
