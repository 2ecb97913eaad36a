package replica

import (
	"errors"
	"maps"
	"slices"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/serving/catalogue"
	"idlemesh/mesh/wire"
)

const (
	// How long a stream waits while no replica can be started: a new one, and one that has begun.
	newPatience, begunPatience = 15 * time.Second, 10 * time.Minute
	// shunFor is how long a node is passed over where a replica did not start.
	shunFor = 10 * time.Second
)

var errRetired = errors.New("it is not needed any more")

// A service is all that belongs to one name of a model. The pool's lock guards it.
type service struct {
	pool     *Pool
	model    *catalogue.Entry // the newest version
	removed  bool
	replicas []*replica
	waiting  []*stream
	used     time.Time // when it last had a stream
	needed   time.Time // when it last had no replica too many
	trouble  trouble
	shunned  map[record.NodeID]time.Time
}

// trouble is why the last replica did not start.
type trouble struct {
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

// tendLocked moves streams and retires replicas, and returns one that is to be started, if any.
func (s *service) tendLocked() *replica {
	for _, r := range s.replicas {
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
	want := s.wanted()
	s.retireLocked(want)
	model := s.missing(want)
	if model == nil || time.Since(s.trouble.at) < s.trouble.pause || s.count(func(r *replica) bool { return r.state == starting }) > 0 {
		return nil
	}
	r := &replica{service: s, model: model, wake: make(chan struct{}, 1), pace: pace{steps: 1}}
	s.replicas = append(s.replicas, r)
	return r
}

func (s *service) hasPlace(st *stream) bool {
	return slices.ContainsFunc(s.replicas, func(r *replica) bool { return r.takes(st) })
}

func (s *service) running() (streams int) {
	for _, r := range s.replicas {
		streams += len(r.streams)
	}
	return streams
}

// wanted is how many replicas the streams fill.
func (s *service) wanted() int {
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

// retireLocked drains replicas whose successors answer, or that have long been too many.
func (s *service) retireLocked(want int) {
	current, serving := s.count((*replica).current), s.count(func(r *replica) bool { return r.healthy() && !r.draining })
	if current <= want {
		s.needed = time.Now()
	}
	for _, r := range slices.Backward(s.replicas) {
		surplus := current > want && (want == 0 || time.Since(s.needed) >= s.pool.cfg.Idle)
		if r.healthy() && !r.draining && serving > want && (r.outdated() || surplus) {
			r.draining, serving = true, serving-1
			current = s.count((*replica).current)
		}
		if r.draining && len(r.streams) == 0 {
			r.state = stopping
			r.end(errRetired)
		}
	}
}

// missing returns the version that wants one more replica.
func (s *service) missing(want int) *catalogue.Entry {
	for _, st := range s.waiting {
		if st.version != nil && !st.version.Same(s.model) && !s.hasPlace(st) && (s.trouble.model != st.version || s.count((*replica).current) > 0) {
			return st.version // that a stream has begun with; if it fails, in turns with the newest
		}
	}
	current := s.count((*replica).current)
	if current < want && current+s.count((*replica).late) < s.pool.cfg.Max {
		return s.model
	}
	return nil
}

// avoid keeps replicas apart. A successor may join the one that it replaces.
func (s *service) avoid(model *catalogue.Entry) []record.NodeID {
	s.pool.mu.Lock()
	defer s.pool.mu.Unlock()
	maps.DeleteFunc(s.shunned, func(_ record.NodeID, at time.Time) bool { return time.Since(at) >= shunFor })
	nodes := slices.Collect(maps.Keys(s.shunned))
	for _, r := range s.replicas {
		if r.late() || r.current() && r.model.Same(model) {
			nodes = append(nodes, r.job.Node)
		}
	}
	return nodes
}

// failedLocked notes that a replica did not start, and gives up the streams that have waited enough.
func (s *service) failedLocked(r *replica, err error) {
	if s.trouble.err == nil || s.trouble.err.Error() != err.Error() {
		s.pool.cfg.Log.Warn("replica cannot start", "model", s.model.Name, "why", err)
	}
	longest, again := 15*time.Second, s.trouble.err != nil
	if errors.Is(err, ErrNoNode) { // which costs nothing to find out
		longest = time.Second
	}
	s.trouble = trouble{r.model, err, time.Now(), min(max(2*s.trouble.pause, 100*time.Millisecond), longest)}
	if r.job.Node != (record.NodeID{}) {
		s.shunned[r.job.Node] = time.Now()
	}
	if s.count((*replica).late) > 0 { // which may only be slow
		return
	}
	if errors.Is(err, ErrNoNode) && again && len(s.shunned) == 0 && s.makeRoomLocked(r.model) {
		return
	}
	for _, st := range slices.Clone(s.waiting) {
		patience := newPatience
		if st.version != nil {
			patience = begunPatience
		} else if wire.Is(err, wire.Funds) {
			patience = 0
		}
		if !s.hasPlace(st) && time.Since(st.queued) >= patience {
			st.order.failLocked(err)
		}
	}
	if len(s.waiting)+s.count((*replica).healthy)+s.pool.cfg.Min == 0 { // the next request may try anew
		s.used, s.trouble.pause = time.Time{}, 0
	}
}

// makeRoomLocked drains a replica whose node could hold the model: an outdated one, or for streams that
// wait an idle one of another model. It reports whether room is coming.
func (s *service) makeRoomLocked(model *catalogue.Entry) bool {
	if s.count(func(r *replica) bool { return r.draining }) > 0 {
		return true
	}
	starved := len(s.waiting) > 0 && !s.hasPlace(s.waiting[0])
	for _, other := range s.pool.services {
		for _, r := range other.replicas {
			spare := other != s && starved && len(r.streams) == 0 && other.count((*replica).current) > s.pool.cfg.Min
			if r.healthy() && r.job.Memory >= model.Memory && (spare || other == s && r.outdated()) {
				if r.draining = true; spare {
					other.used = time.Time{}
				}
				return true
			}
		}
	}
	return false
}
