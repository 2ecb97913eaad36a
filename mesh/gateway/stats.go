package gateway

import (
	"slices"
	"sync"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/follower"
)

// Stats describes a gateway's load, and its work since it started.
type Stats struct {
	Queued    int // tasks that wait for a slot
	Providers int // providers with a current advert
	// Ended counts the supervised jobs by why they ended, and Checks the gateway's checks by their result.
	Ended  [record.Unaffordable + 1]uint64
	Checks [record.CheckSkipped + 1]uint64
	// Unproven counts the checks with the result record.CheckUnproven, for which Checks has no element.
	Unproven uint64
}

// counters holds the cumulative part of Stats.
type counters struct {
	mu sync.Mutex
	Stats
}

// countEnd counts a job that has ended, unless the gateway is replaying the ledger at its start.
func (g *Gateway) countEnd(why record.Reason) {
	if c := &g.counters; g.env.IsReady() && int(why) < len(c.Ended) {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.Ended[why]++
	}
}

// countCheck counts an entry if it is a new check by this gateway.
func (g *Gateway) countCheck(e follower.Entry) {
	if e.Check == nil || e.By != g.env.ID || !g.env.IsReady() {
		return
	}
	c := &g.counters
	c.mu.Lock()
	defer c.mu.Unlock()
	if e.Check.Result == record.CheckUnproven {
		c.Unproven++
	} else {
		c.Checks[e.Check.Result]++
	}
}

// Stats returns the gateway's statistics. It takes time in proportion to the number of open jobs.
func (g *Gateway) Stats() Stats {
	g.counters.mu.Lock()
	s := g.counters.Stats
	g.counters.mu.Unlock()
	s.Providers = len(g.Providers())
	for _, j := range g.jobs.withRole(roleSupervisor) {
		j.mu.Lock()
		s.Queued += j.plan.Waiting()
		j.mu.Unlock()
	}
	return s
}

// Providers lists the providers that have a current advert.
func (g *Gateway) Providers() []record.NodeID {
	return slices.DeleteFunc(g.fleet.Providers(), func(id record.NodeID) bool { return !g.fleet.HasAdvert(id) })
}
