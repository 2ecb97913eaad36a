package replica

import (
	"context"
	"slices"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/market"
	"idlemesh/mesh/wire"
)

const (
	// yieldInterval is how often a pool with an idle replica looks for waiting jobs. A replica counts as idle after as
	// long, so that it stays between the requests of a loop.
	yieldInterval = time.Second
	// recentJobs is how many of the account's newest jobs are examined, which keeps the query cheap.
	recentJobs = 16
)

// A Demand knows the nodes for which the account's jobs are waiting.
type Demand interface {
	Wanted(context.Context) []record.NodeID
}

// yieldIdleReplicas stops idle replicas that keep the account's other jobs waiting, until ctx is cancelled. The pool
// asks the mesh because those jobs may come from any program on any machine.
func (p *Pool) yieldIdleReplicas(ctx context.Context) {
	var before []record.NodeID
	for delay.Sleep(ctx, yieldInterval) {
		p.mu.Lock()
		hasIdle := len(p.idleReplicasLocked()) > 0
		p.mu.Unlock()
		var wanted []record.NodeID
		if hasIdle {
			wanted = p.cfg.Demand.Wanted(ctx)
		}
		// Every job waits during its first auction, so a node must be wanted twice in a row.
		if p.yield(func(n record.NodeID) bool { return slices.Contains(before, n) && slices.Contains(wanted, n) }) {
			wanted = nil
		}
		before = wanted
	}
}

// yield drains the replica that has been idle longest on a wanted node, and reports whether there is one.
func (p *Pool) yield(isWanted func(record.NodeID) bool) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	idle := slices.DeleteFunc(p.idleReplicasLocked(), func(r *replica) bool { return !isWanted(r.job.Node) })
	if len(idle) == 0 {
		return false
	}
	r := slices.MinFunc(idle, func(a, b *replica) int { return a.lastBusy.Compare(b.lastBusy) })
	p.cfg.Log.Info("stopping an idle replica, because another job of this account waits for its node",
		"model", r.model.Name, "node", r.job.Node.Short())
	r.draining = true
	r.service.used = time.Time{}
	signal(p.wake)
	return true
}

// idleReplicasLocked returns the replicas that may give way. A replica does not give way to its own replacement here,
// because only freeMemoryLocked keeps the model wanted meanwhile.
func (p *Pool) idleReplicasLocked() (idle []*replica) {
	for _, s := range p.services {
		if len(s.waiting) > 0 || s.count((*replica).loading) > 0 || s.count((*replica).current) <= p.cfg.Min {
			continue
		}
		for _, r := range s.replicas {
			if r.current() && r.job.lender == "" && len(r.streams) == 0 && time.Since(r.lastBusy) >= yieldInterval {
				idle = append(idle, r)
			}
		}
	}
	return idle
}

// Wanted implements Demand. It returns the nodes that could run one of the account's newest jobs that has no
// running task, if they had the room.
func (m Mesh) Wanted(ctx context.Context) (nodes []record.NodeID) {
	ctx, cancel := context.WithTimeout(ctx, leaseWait)
	defer cancel()
	for _, job := range m.openJobs(ctx) {
		if job.Waiting == 0 || job.Running > 0 {
			continue
		}
		terms := job.Terms
		r := client.Request{Needs: terms.Needs, Limits: terms.Limits, Tier: terms.Tier, MaxPrice: terms.MaxPrice}
		offers, err := m.Client.Offers(ctx, r)
		if err != nil {
			m.Log.Debug("cannot find the nodes for a waiting job", "job", job.Job.JobID(), "why", err)
		}
		for _, o := range offers {
			if len(o.Why) == 0 || isOnlyBusy(o) {
				nodes = append(nodes, o.Node)
			}
		}
	}
	return nodes
}

func isOnlyBusy(o wire.NodeOffer) bool { return slices.Equal(o.Why, []string{market.Busy.Explain()}) }

// openJobs returns those of the account's newest jobs that have not ended. Its callers ask again soon, so it only logs
// an error.
func (m Mesh) openJobs(ctx context.Context) (open []wire.JobInfo) {
	for job, err := range m.Client.Jobs(ctx, wire.JobsRequest{Limit: recentJobs}) {
		if err != nil {
			m.Log.Debug("cannot list the account's jobs", "why", err)
		} else if job.Ended == 0 {
			open = append(open, job)
		}
	}
	return open
}

// otherPoolMayYield reports whether a busy node runs a replica of another of the account's pools. That pool can give
// way only to a job that has been submitted.
func (m Mesh) otherPoolMayYield(ctx context.Context, offers []wire.NodeOffer) bool {
	for _, job := range m.openJobs(ctx) {
		server := job.Labels[serverLabel]
		if server == "" || server == m.Server && job.Terms.Tier == max(m.Terms.Tier, record.Bronze) {
			continue
		}
		for task, err := range m.Client.Tasks(ctx, job.Job) {
			holds := func(o wire.NodeOffer) bool { return o.Node == task.Node && isOnlyBusy(o) }
			if err == nil && task.State == "running" && slices.ContainsFunc(offers, holds) {
				return true
			}
		}
	}
	return false
}
