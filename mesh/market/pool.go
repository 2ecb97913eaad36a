package market

import (
	"fmt"

	"idlemesh/ledger/record"
)

// poolHoldCycle limits how often idle nodes are kept back for a pool, which is a job whose tasks must all start
// together. On a busy mesh, a pool can start only if nodes are kept back as they become free, but those nodes earn
// nothing meanwhile. As a compromise, they are kept back during only one of every poolHoldCycle periods. Each period
// lasts preemptAfter.
const poolHoldCycle = 5

// Assemble gang-schedules a pool, which is a job whose tasks must start together on separate nodes. Call it instead
// of Enqueue and Next for such a job. Once enough nodes are free, it returns a Step to pass to DecideAll. If there
// will never be enough nodes, it returns a Step with Err set.
func (b *Book) Assemble(now record.Millis, tasks []Task, refused []record.NodeID) (_ Step, ready bool) {
	b.markStarted(now)
	t := tasks[0]
	if _, asked := b.holds[taskKey{t.Job, t.Shard}]; asked {
		return Step{}, false
	}
	all := b.candidates(now)
	for i, c := range all {
		if d := b.nodes[c.ID].devices[c.Index]; max(d.backoffUntil, d.claimedUntil) <= now && !d.node.isBarred(now) {
			all[i].Busy = d.busy // this job is a pool, so it may use nodes that are being kept for pools
		}
	}
	declined := map[record.NodeID]bool{}
	for _, id := range refused {
		declined[id] = true
	}
	n := b.census(now, t, all, declined)
	devices := n.fits
	if !t.SharesNodes() {
		n.fits = bestPerNode(devices)
	}
	if ever := len(n.fits) + n.busy + n.expired; ever < len(tasks) {
		err := n.noMatch()
		err.text = TooFewForPool(len(tasks), ever, n.nodes)
		err.adviseForPool(len(tasks), ever)
		return Step{Tasks: tasks, Err: err}, now >= b.startedAt+b.gracePeriod && !b.awaitsOwnNode(n)
	}
	if b.params.Team {
		n.fits = b.withinShare(now, tasks, n.fits)
	}
	if len(n.fits) < len(tasks) {
		for _, f := range n.fits {
			if (now-t.Since)/preemptAfter%poolHoldCycle == 1 {
				b.node(f.ID).poolHeldUntil = now + claimHold
			}
		}
		return Step{}, false
	}
	for i, t := range tasks {
		b.holdSlot(&t, n.fits[i].ID, n.fits[i].devices(), now+slotHoldTimeout)
	}
	nodes := bestPerNode(n.fits)
	s := Step{Tasks: tasks, Ask: ids(nodes[:min(len(nodes), shortlistSize(len(tasks)))])}
	b.setDevices(&s, devices)
	return s, true
}

// SharesNodes reports whether the tasks of a pool may run on separate devices of one node. They may if each needs one
// device and the pool is elastic, so that its hub does not run on a provider.
func (t Task) SharesNodes() bool { return t.Terms.Retries > 0 && t.Terms.Needs.DeviceCount() == 1 }

// TooFewForPool returns the message for a pool that has too few eligible nodes.
func TooFewForPool(size, fit, nodes int) string {
	return fmt.Sprintf("a pool of %d wants as many nodes, and %d of %d fit", size, fit, nodes)
}

// adviseForPool adds a smaller pool to the advice, unless the advised flags already make enough nodes fit.
func (e *NoMatchError) adviseForPool(size, fit int) {
	added := 1
	if len(e.Nearest) > 0 {
		added = e.Nearest[0].Fits
	}
	switch flags := e.Next(); {
	case flags != "" && fit+added >= size:
	case fit > 0:
		e.Nearest, e.combined = nil, SmallerPool(fit)
	case flags != "":
		e.Nearest, e.combined = nil, flags+" "+SmallerPool(added)
	}
}

// SmallerPool returns the flags that shrink a pool to the number of nodes that fit, which must be at least one.
func SmallerPool(fit int) string {
	if fit == 1 {
		return "without --pool"
	}
	return fmt.Sprint("--pool ", fit)
}

// DecideAll runs the auction for a pool as Decide does, but places either all tasks or none. There must be at most one
// bid per node, or per device if the tasks share nodes.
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
