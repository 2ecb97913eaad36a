package gateway

import (
	"context"
	"math"

	"idlemesh/ledger/record"
	"idlemesh/mesh/market"
)

// preempt shows the fleet all running leases, and gives notice to those that it selects.
func (g *Gateway) preempt() {
	var runs []market.Run
	attempts := map[record.Ref]*attempt{}
	for _, j := range g.jobs.withRole(roleSupervisor) {
		j.mu.Lock()
		for _, a := range j.attempts {
			if t, ok := a.taskLocked(); ok && !j.plan.Cancelled() {
				attempts[t.Lease] = a
				if a.Terms.IsDurable() {
					t.Since = t.Chain.Began
				}
				runs = append(runs, market.Run{Lease: t.Lease, Node: t.Node, Tier: a.Terms.Tier,
					Opened: j.logged.created, Since: t.Since, Expires: a.Terms.Expires,
					Preempted: t.Preempted, Most: g.maxPreemptions(a.Terms),
					Saved: a.snapshotLocked() != nil || a.Terms.IsDurable(), IsService: j.body.Service,
					Leaving: a.preempted(), Devices: a.Lease.Value.Bid.Value.Devices(), Tenant: j.signed.By()})
			}
		}
		j.mu.Unlock()
	}
	for _, n := range g.fleet.Preempt(runs) {
		g.giveNotice(attempts[n.Lease], n.Period)
	}
}

func (g *Gateway) giveNotice(a *attempt, notice record.Millis) {
	a.preemptDeadline.Store(int64(g.env.Now() + notice))
	g.env.Work.Go(func(ctx context.Context) {
		if err := g.stop(ctx, a.Lease, notice); err != nil { // The next pass retries or picks another run.
			a.preemptDeadline.Store(0)
		}
	})
}

// maxPreemptions returns how many preemptions of each of a job's tasks the ledger accepts.
func (g *Gateway) maxPreemptions(terms record.Job) uint32 {
	if g.env.IsTeam() && g.env.Level() >= record.LevelOperators {
		return math.MaxUint32
	}
	return terms.Preemptions
}

// endsAsPreempted reports whether the ledger is told that an attempt was preempted. Below LevelOperators, an owner also
// preempts a task that has reached its limit, and that attempt ends as if the owner had paused the node.
func (g *Gateway) endsAsPreempted(a *attempt) bool {
	task, _ := a.task()
	return a.preempted() && task.Preempted < g.maxPreemptions(a.Terms)
}
