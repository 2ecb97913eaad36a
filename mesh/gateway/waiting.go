package gateway

import (
	"context"
	"fmt"

	"idlemesh/ledger/record"
	"idlemesh/mesh/market"
	"idlemesh/mesh/wire"
)

const (
	// maxWaitEvents bounds the Waiting events of one attempt, because a job's history is kept in memory.
	maxWaitEvents = 8
	// refusalTTL is how long a node's refusal to bid explains a wait, in ms. The node is asked again well within it.
	refusalTTL = 5_000
	// whyStarting explains a wait for the provider in single-node mode.
	whyStarting = "the node is preparing its device, which can take minutes if the driver must compile the kernels"
)

// waitState holds what a job's tenant has been told about its waiting tasks. The job's lock guards it.
type waitState struct {
	attempt  uint32 // the highest attempt for which a wait has been reported
	events   int    // Waiting events for that attempt
	reported string // the text of the last one

	refusal   string // the latest reason that a node gave for not bidding
	refusedAt record.Millis
}

// isNews reports whether the job's watchers have not yet been told of this wait, or of its reason. It assumes that the
// caller then tells them.
func (w *waitState) isNews(attempt uint32, refusal string) bool {
	switch {
	case attempt > w.attempt:
		w.attempt, w.events = attempt, 0
	case refusal == "" || refusal == w.reported || w.events == maxWaitEvents:
		return false
	}
	w.events++
	w.reported = refusal
	return true
}

// notifyWaitingLocked records that no matching node takes the job's tasks now. It tells the watchers when an attempt
// first waits, and whenever the reason changes. The refusal is a node's own reason, which adverts do not show, or
// empty.
func (g *Gateway) notifyWaitingLocked(j *job, tasks []market.Task, refusal string) {
	if !j.placement.recordedWait {
		j.placement.recordedWait = true
		g.fleet.RecordWait(j.demandLocked(tasks))
	}
	w, attempt := &j.placement.wait, tasks[0].Attempt
	if refusal != "" {
		w.refusal, w.refusedAt = refusal, g.env.Now()
	}
	if w.isNews(attempt, refusal) {
		a := g.fleet.Census(j.signed.Value, j.body.Nearby)
		if g.cfg.SingleNode && a.Nodes == 0 {
			refusal = whyStarting
		}
		j.feed.record(g.env.Now(), wire.JobEvent{Kind: wire.Waiting, Attempt: attempt, Auction: &a, Text: refusal})
	}
}

// whyWaiting handles the WhyWaiting RPC. It sends one reply.
func (g *Gateway) whyWaiting(
	ctx context.Context, c wire.Caller, q wire.JobQuery, send func(wire.WaitReply) error,
) error {
	j, err := g.findCurrent(ctx, q.Job)
	if err != nil {
		return err
	}
	if to, remote := g.supervisorOf(j); remote {
		return forward(ctx, g, c, to, wire.WhyWaiting, q, send)
	}
	j.mu.Lock()
	why := g.waitReasonLocked(j)
	j.mu.Unlock()
	return send(wire.WaitReply{Why: why})
}

// waitReasonLocked says why a job's tasks have no provider now, or returns "" if none of them waits.
func (g *Gateway) waitReasonLocked(j *job) string {
	if j.state != active {
		return ""
	}
	now := g.env.Now()
	tasks := g.waitingLocked(j, now)
	switch w := j.placement.wait; {
	case len(tasks) == 0:
		return ""
	case g.isSuspendedLocked(j):
		return "the job is suspended until you run: meshctl job wait " + j.ref.JobID()
	case !g.keepStateLocked(j):
		return "the service waits for the gateway or the provider that has its snapshot"
	case now < w.refusedAt+refusalTTL:
		return w.refusal
	}
	if g.env.IsTeam() {
		member := g.fleet.Member(j.signed.By())
		if why := g.fleet.Waits(member).Restriction(member, tasks[0], j.slotsNeededLocked()); why != "" {
			return why
		}
	}
	if why := g.fleet.Obstacle(tasks[0]); why != nil {
		if g.cfg.SingleNode && why.Nodes == 0 {
			return whyStarting
		}
		return why.Error()
	}
	switch {
	case j.body.Pool:
		return fmt.Sprintf("the pool starts when %d nodes are free at once", j.signed.Value.Shards)
	case len(j.placement.held) > 0 || j.body.Overflow < 0:
		return "the job waits for a node of your own; see --overflow"
	}
	return "the job waits for its turn"
}
