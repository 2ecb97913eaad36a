package replica

import (
	"cmp"
	"slices"
	"time"
)

// near is how much round trips may differ and count as the same.
const near = 10 * time.Millisecond

// assignLocked gives places to waiting streams, first to those of the owner who has the fewest. Where
// there is none, an owner with two more gives one up.
func (s *service) assignLocked() {
	if len(s.waiting) == 0 {
		return
	}
	held := map[string]int{}
	for _, r := range s.replicas {
		for _, st := range r.streams {
			held[st.order.owner]++
		}
	}
	for {
		var next, evicted *stream
		var to *replica
		for _, st := range s.waiting {
			if next == nil || held[st.order.owner] < held[next.order.owner] {
				if r, out := s.placeFor(st, held); r != nil {
					next, to, evicted = st, r, out
				}
			}
		}
		if next == nil {
			return
		}
		if evicted != nil {
			held[evicted.order.owner]--
			evicted.requeueLocked()
		}
		held[next.order.owner]++
		s.pool.placings++
		next.ID, next.replica, to.streams = s.pool.placings, to, append(to.streams, next)
		if all := next.order.streams; len(all) > 1 && next.version == nil { // embeddings of two versions cannot be compared
			for _, st := range all {
				st.version = to.model
			}
		}
		s.takeTurn(next)
		signal(to.wake)
	}
}

// takeTurn takes a stream from the queue, and puts its owner's others behind everybody else's.
func (s *service) takeTurn(next *stream) {
	var own, others []*stream
	for _, st := range s.waiting {
		if st.order.owner != next.order.owner {
			others = append(others, st)
		} else if st != next {
			own = append(own, st)
		}
	}
	s.waiting = append(others, own...)
}

// placeFor returns the nearest replica with room, of equally near ones the emptiest; or else one and
// the stream that must leave it.
func (s *service) placeFor(st *stream, held map[string]int) (best *replica, evicted *stream) {
	most := held[st.order.owner] + 1
	for _, r := range s.replicas {
		if !r.takes(st) {
			continue
		}
		if len(r.streams) < r.model.Batch && (best == nil || cmp.Or(int((r.job.RoundTrip-best.job.RoundTrip)/near), len(r.streams)-len(best.streams)) < 0) {
			best = r
		}
		for _, other := range slices.Backward(r.streams) {
			if held[other.order.owner] > most {
				evicted, most = other, held[other.order.owner]
			}
		}
	}
	if best == nil && evicted != nil {
		return evicted.replica, evicted
	}
	return best, nil
}

// takes reports whether a stream may come here. One that has begun stays with its version, even
// on a replica that is on its way out.
func (r *replica) takes(st *stream) bool {
	if st.version != nil {
		return r.healthy() && r.model.Same(st.version)
	}
	return r.healthy() && !r.draining
}
