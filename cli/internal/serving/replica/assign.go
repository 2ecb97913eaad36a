package replica

import (
	"cmp"
	"slices"
	"time"
)

// rttTolerance is the difference in round-trip time below which replicas count as equally near.
const rttTolerance = 10 * time.Millisecond

// A share identifies the streams that count together for fairness.
type share struct {
	owner      string
	background bool
}

// The shares type counts running streams.
type shares map[share]int

func (st *stream) share() share { return share{st.group.owner, st.group.background} }

// rank orders streams by their right to a slot, the lowest first. Background streams come after all others.
func (held shares) rank(st *stream) int {
	if st.group.background {
		return held[st.share()] + 1<<20
	}
	return held[st.share()]
}

// assignLocked assigns waiting streams to replicas with max-min fairness: the owner with the fewest running streams
// goes first. If no slot is free, it may preempt another owner's stream. That owner must have at least two more
// running streams than the waiting owner.
func (s *service) assignLocked() {
	if len(s.waiting) == 0 {
		return
	}
	held := shares{}
	for _, r := range s.replicas {
		for _, st := range r.streams {
			held[st.share()]++
		}
	}
	for {
		var next, evicted *stream
		var to *replica
		// The suspects of a crash need empty replicas, which they would never get if others could start.
		onlySuspects := slices.ContainsFunc(s.waiting, onProbation)
		for _, st := range s.waiting {
			if (!onlySuspects || onProbation(st)) && (next == nil || held.rank(st) < held.rank(next)) {
				if r, out := s.placeFor(st, held); r != nil {
					next, to, evicted = st, r, out
				}
			}
		}
		if next == nil {
			return
		}
		if evicted != nil {
			held[evicted.share()]--
			evicted.requeueLocked()
		}
		held[next.share()]++
		s.pool.lastStreamID++
		next.ID, next.replica, to.streams = s.pool.lastStreamID, to, append(to.streams, next)
		to.lastBusy = time.Now()
		next.selectAdapter()
		// All requests of a group use one model version, because embeddings of different versions are not comparable.
		if all := next.group.streams; len(all) > 1 && next.version == nil {
			for _, st := range all {
				st.version = to.model
			}
		}
		s.dequeue(next)
		signal(to.wake)
	}
}

// dequeue removes a stream from the queue, and moves the other streams of its owner to the back.
func (s *service) dequeue(next *stream) {
	var own, others []*stream
	for _, st := range s.waiting {
		if st.group.owner != next.group.owner {
			others = append(others, st)
		} else if st != next {
			own = append(own, st)
		}
	}
	s.waiting = append(others, own...)
}

// placeFor picks a replica for a stream: the nearest one with a free slot, or the least loaded of several equally
// near ones. If all replicas are full, it may also return a running stream that must be evicted to free a slot.
func (s *service) placeFor(st *stream, held shares) (best *replica, evicted *stream) {
	most := held.rank(st) + 1
	for _, r := range s.replicas {
		if !r.accepts(st) || len(r.streams) > 0 && (onProbation(st) || onProbation(r.streams[0])) {
			continue
		}
		if len(r.streams) < r.model.Batch && (best == nil ||
			cmp.Or(int((r.job.currentRoundTrip()-best.job.currentRoundTrip())/rttTolerance),
				len(r.streams)-len(best.streams)) < 0) {
			best = r
		}
		for _, other := range slices.Backward(r.streams) {
			if held.rank(other) > most {
				evicted, most = other, held.rank(other)
			}
		}
	}
	if best == nil && evicted != nil {
		return evicted.replica, evicted
	}
	return best, nil
}

// The accepts method reports whether the replica may run a stream. A stream that has already produced tokens must
// stay on the same model version. Such a stream is accepted even by a draining replica.
func (r *replica) accepts(st *stream) bool {
	if time.Now().Before(st.heldUntil) {
		return false
	} else if st.version != nil {
		return r.healthy() && r.model.Same(st.version)
	}
	return r.healthy() && !r.draining && r.model.Task() == st.group.task && st.modelIn(r.model) != nil
}
