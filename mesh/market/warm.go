package market

import (
	"slices"

	"idlemesh/ledger/record"
)

// What a Book remembers of where data lies. Nodes are not asked, so none can claim what it has not.
const (
	warmFor    = day
	leastWarm  = 8 << 20 // bytes of a blob; a smaller one is fetched in no time
	maxHolders = 32      // of a blob, the latest
	maxWarm    = 1 << 14 // blobs
)

// fetchRate is how many missing bytes weigh as much as a millisecond of round trip.
const fetchRate = 2_000_000

type holder struct {
	node  record.NodeID
	until record.Millis
}

// Staged notes that a node was given a task with these blobs.
func (b *Book) Staged(now record.Millis, id record.NodeID, blobs []record.Blob) {
	for _, blob := range blobs {
		if blob.Size < leastWarm {
			continue
		}
		others := slices.DeleteFunc(b.holders[blob.Ref], func(h holder) bool { return h.node == id })
		if len(b.holders) >= maxWarm {
			clear(b.holders)
		}
		b.holders[blob.Ref] = append(others[max(len(others)+1-maxHolders, 0):], holder{id, now + warmFor})
	}
}

// Warmth is how many bytes of a job's blobs each node has. In the zero value all nodes are alike.
type Warmth struct {
	has  map[record.NodeID]uint64
	most uint64
}

// Warmth returns which nodes have had these blobs within a day.
func (b *Book) Warmth(now record.Millis, blobs []record.Blob) Warmth {
	w, seen := Warmth{has: map[record.NodeID]uint64{}}, map[record.Ref]bool{}
	for _, blob := range blobs {
		if blob.Size < leastWarm || seen[blob.Ref] {
			continue
		}
		seen[blob.Ref] = true
		for _, h := range b.holders[blob.Ref] {
			if h.until > now {
				w.has[h.node] += blob.Size
				w.most = max(w.most, w.has[h.node])
			}
		}
	}
	return w
}

// dropWarmth leaves data out of q's scores, and says so, if nobody can start it and data alone lifts
// some node above the ceiling. With onlyFree that must be a node with a free place.
func (b *Book) dropWarmth(now record.Millis, q *queue, all []Candidate, onlyFree bool) (dropped bool) {
	if q.tasks[0].Warm.most == 0 {
		return false
	}
	cold := *q.tasks[0]
	cold.Warm = Warmth{}
	for i := range all {
		c := &all[i]
		if onlyFree && c.free() == 0 || q.declined[c.ID] {
			continue
		}
		switch bad := misfits(q.tasks[0], c, now, b.params); {
		case bad == 0:
			return false
		case bad&^(passing|1<<Stale) == 1<<TooDear:
			dropped = dropped || !misfits(&cold, c, now, b.params).has(TooDear)
		}
	}
	if dropped {
		for _, t := range q.tasks {
			t.Warm = Warmth{}
		}
	}
	return dropped
}

// Distance returns how far c counts as being from t: its round trip, and the bytes that it would have
// to fetch beyond those of the warmest node. It is negative where the round trip is unknown. A candidate with
// this as its RTT has the same score without t.Warm, so that an audit need not know a job's inputs.
func Distance(t Task, c Candidate) record.Millis { return t.distanceTo(&c) }

func (t *Task) distanceTo(c *Candidate) record.Millis {
	return t.farther(c.RTT, max(c.Missing, t.Warm.most-t.Warm.has[c.ID]))
}

func (t *Task) farther(rtt record.Millis, missing uint64) record.Millis {
	fetch := record.Millis(min(missing/fetchRate, rttCap/rttWeight))
	if t.near() { // round trips weigh more then, and data does not
		fetch /= nearWeight / rttWeight
	}
	if rtt < 0 || fetch == 0 {
		return rtt
	}
	return max(rtt, rttFree) + fetch
}
