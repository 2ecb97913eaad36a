package market

import (
	"bytes"
	"cmp"
	"slices"

	"idlemesh/ledger/record"
)

// Distance returns the round-trip time on which a candidate's penalty is based, or a negative value if it is unknown.
//
// If the task has the tenant's round trips, the distance is the excess over the shortest of them. The penalty then
// still tells providers apart for a tenant who is far from all of them, and the public auction record does not reveal
// how far the tenant is from the winner.
func (t *Task) Distance(c *Candidate) record.Millis {
	if t.Nearby == nil {
		return c.RTT
	}
	if rtt := t.Nearby.RTT(c.ID); rtt >= 0 {
		return rtt - t.Nearby.Nearest()
	}
	return -1
}

// NearPenalty returns what a distance adds to a bid's score in a job that prefers nearby nodes.
func NearPenalty(distance record.Millis, ceiling record.Amount) record.Amount {
	return record.Amount(record.MulDiv(uint64(ceiling), latencyPenalty(true, distance), ppm))
}

// A Match is a node that could run a job if it were near enough.
type Match struct {
	Node record.NodeID
	// Rate is the node's ask per hour of reference-GPU work, and Score adds the penalty for risk. Both are zero for a
	// node that the tenant owns or has reserved.
	Rate, Score record.Amount
	Busy        bool // The node cannot start a task now.
}

// Matches lists the nodes that meet a job's terms, apart from those about distance, lowest score first. If there are
// none, the error says why. Matches does not modify the book.
func (b *Book) Matches(now record.Millis, h Holding, terms record.Job) ([]Match, *NoMatchError) {
	return b.MatchesFor(now, h, Task{Terms: terms})
}

// MatchesFor is like Matches for a job whose tasks are like t.
func (b *Book) MatchesFor(now record.Millis, h Holding, t Task) (list []Match, _ *NoMatchError) {
	t.Terms.Needs.MaxRTT = 0
	all, own := b.candidates(now), map[record.NodeID]bool{}
	add := func(m Match) { // A node is listed once, with its best device.
		if last := len(list) - 1; last < 0 || list[last].Node != m.Node {
			list = append(list, m)
		} else if was := list[last]; was.Busy && !m.Busy || was.Busy == m.Busy && m.Score < was.Score {
			list[last] = m
		}
	}
	held, _ := b.held(now, h, t)
	for _, c := range held {
		own[c.ID] = true
		add(Match{Node: c.ID, Busy: c.free() == 0})
	}
	for i := range all {
		all[i].RTT = 0
	}
	for _, c := range t.groups(all, now, b.params) {
		if bad, score := assess(&t, &c, now, b.params); bad&^transientReasons == 0 && !own[c.ID] {
			add(Match{c.ID, t.rate(&c), score, bad != 0})
		}
	}
	if len(list) == 0 {
		return nil, b.census(now, t, all, nil).noMatch()
	}
	slices.SortFunc(list, func(x, y Match) int {
		return cmp.Or(cmp.Compare(x.Score, y.Score), bytes.Compare(x.Node[:], y.Node[:]))
	})
	return list, nil
}
