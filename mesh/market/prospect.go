package market

import (
	"cmp"
	"slices"

	"idlemesh/ledger/record"
)

// A Prospect says what would become of a job that is submitted now.
type Prospect struct {
	// Nodes lists the nodes whose adverts fit the job now, once they are free, or once they are back, best first.
	Nodes []record.NodeID
	// NoMatch is set if nodes are known, and none of them is in Nodes.
	NoMatch *NoMatchError
	// Final is false while the book is so new that further nodes may be about to connect.
	Final bool
}

// ProspectFor returns the prospect of a job whose tasks are like t. It does not modify the book.
func (b *Book) ProspectFor(now record.Millis, t Task) Prospect {
	all := b.candidates(now)
	n := b.census(now, t, all, nil)
	p := Prospect{Final: now >= b.startedAt+b.gracePeriod}
	if n.neverFits() && n.expired == 0 && n.nodes > 0 {
		p.NoMatch, p.Final = n.noMatch(), p.Final || b.knowsHardware(all) && n.lacksHardware()
		return p
	}
	listed := map[record.NodeID]bool{}
	for _, o := range b.OffersFor(now, t) {
		if !slices.ContainsFunc(o.Why, Reason.IsLasting) && !listed[o.Node] {
			p.Nodes, listed[o.Node] = append(p.Nodes, o.Node), true
		}
	}
	p.Final = p.Final || b.singleNode && len(p.Nodes) > 0
	return p
}

// Obstacle says why no node can start a task like t now, or returns nil if one can. It does not modify the book.
func (b *Book) Obstacle(now record.Millis, t Task) *NoMatchError {
	q := cmp.Or(b.jobs[t.Job], &queue{})
	if n := b.census(now, t, b.candidates(now), q.declined); len(n.fits) == 0 {
		return n.noMatch()
	}
	return nil
}
