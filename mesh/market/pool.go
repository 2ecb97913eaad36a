package market

import (
	"fmt"

	"idlemesh/ledger/record"
)

// gatherEvery is of how many periods of lateAfter a pool keeps free nodes from others in one.
// Without that it would never start on a busy mesh; more would leave them idle, and unpaid.
const gatherEvery = 5

// Assemble is Want and Next for the tasks of a pool, which start at once on a node each. It
// returns a Step for DecideAll when so many are free, or one that says why they never will be.
func (b *Book) Assemble(now record.Millis, tasks []Task, refused []record.NodeID) (_ Step, ready bool) {
	b.birth(now)
	t := tasks[0]
	if _, asked := b.holds[place{t.Job, t.Shard}]; asked {
		return Step{}, false
	}
	all := b.candidates(now)
	for i, c := range all {
		if n := b.nodes[c.ID]; max(n.quiet, n.barred, n.kept) <= now {
			all[i].Busy = n.busy // what was gathered is free for pools
		}
	}
	declined := map[record.NodeID]bool{}
	for _, id := range refused {
		declined[id] = true
	}
	n := b.census(now, t, all, declined)
	if ever := len(n.fits) + n.busy + n.gone; ever < len(tasks) {
		err := n.noMatch()
		err.text = TooFewForPool(len(tasks), ever, n.nodes)
		return Step{Tasks: tasks, Err: err}, now >= b.born+b.patience
	}
	if len(n.fits) < len(tasks) {
		for _, f := range n.fits {
			if (now-t.Since)/lateAfter%gatherEvery == 1 {
				b.node(f.ID).gathered = now + keptFor
			}
		}
		return Step{}, false
	}
	for i, t := range tasks {
		b.keep(place{t.Job, t.Shard}, n.fits[i].ID, now+stepHold)
	}
	return Step{Tasks: tasks, Ask: ids(n.fits[:min(len(n.fits), bidders(len(tasks)))])}, true
}

// TooFewForPool says why a pool of that size cannot start.
func TooFewForPool(size, fit, nodes int) string {
	return fmt.Sprintf("a pool of %d wants as many nodes, and %d of %d fit", size, fit, nodes)
}

// DecideAll is Decide for a pool, given at most one bid of each node: it places all or none.
func (b *Book) DecideAll(now record.Millis, s Step, bids []Bid, beacon record.Ref) (Result, error) {
	res, err := b.Decide(now, s, bids, beacon)
	if err != nil || len(res.Unplaced) == 0 {
		return res, err
	}
	for _, t := range s.Tasks {
		b.Release(t)
	}
	return Result{Unplaced: s.Tasks}, nil
}
