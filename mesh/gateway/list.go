package gateway

import (
	"cmp"
	"context"
	"strings"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/follower"
	"idlemesh/mesh/internal/plan"
	"idlemesh/mesh/wire"
)

// list sends the caller's jobs, the newest first.
func (g *Gateway) list(ctx context.Context, c wire.Caller, q wire.JobsRequest, send func(wire.JobInfo) error) error {
	if err := g.env.AwaitReady(ctx); err != nil {
		return err
	}
	// Catch up with the ledger, so that the tenant sees its latest changes. The only gateway of a mesh supervises every
	// job, so its state is current even if the keepers are down.
	if err := g.env.Ledger.Sync(ctx); err != nil && g.env.HasPeers() {
		return err
	}
	left := cmp.Or(q.Limit, wire.DefaultJobsLimit)
	show := func(ref record.Ref) error {
		j, err := g.lookUp(ctx, ref)
		if wire.Is(err, wire.NotFound) {
			return nil
		}
		if err != nil {
			return err
		}
		if i := j.info(); j.signed.By() == c.ID && i.HasLabels(q.Labels) {
			left--
			return send(i)
		}
		return nil
	}
	if ref, err := record.ParseRef(q.Prefix); err == nil {
		return show(ref)
	}
	for before := uint64(0); ; {
		page, err := g.jobEntries(ctx, c.ID, before)
		if err != nil {
			return err
		}
		for _, e := range page {
			before = e.Index
			if ref := e.Job.Ref(); e.Job.By() == c.ID && strings.HasPrefix(ref.String(), q.Prefix) {
				if err := show(ref); err != nil || left == 0 {
					return err
				}
			}
		}
		if len(page) < listPage || before == 0 {
			return nil
		}
	}
}

const listPage = 32

// jobEntries reads one page of a tenant's Job entries. The page ends just before the given log index, or at the
// newest entry if that index is zero. The entries are returned as a slice instead of being streamed, because the
// caller makes further queries, which a half-read stream would block.
func (g *Gateway) jobEntries(
	ctx context.Context, tenant record.NodeID, before uint64,
) (page []follower.Entry, _ error) {
	for e, err := range g.env.Ledger.Query(ctx, wire.QueryRequest{
		Account: tenant, Kind: record.TypeJob, Reverse: true, Size: before, Limit: listPage,
	}) {
		if err != nil {
			return nil, err
		}
		page = append(page, e)
	}
	return page, nil
}

func (j *job) info() wire.JobInfo {
	j.mu.Lock()
	defer j.mu.Unlock()
	i := wire.JobInfo{Job: j.ref, Terms: j.signed.Value, Name: j.body.Name, Labels: j.body.Labels,
		Created: j.logged.created, Ended: j.logged.ended,
		Reason: j.plan.Closed, Spent: j.plan.Spent, Entry: j.logged.index, Served: j.served.sum(),
		Added: j.plan.Added}
	if j.endedLocked() {
		i.Err = j.endErrLocked()
	}
	for n, t := range j.plan.Tasks {
		i.Spent += j.runningCostLocked(n)
		if i.Err == nil && j.plan.Closed == record.Finished && t.Receipt != nil {
			i.Err = cmp.Or(taskFailure(n, t.Receipt.Value, j.body.Service), checkFailure(n, t, i.Terms.Check),
				j.earlierResponsesFailureLocked(n))
		}
		j.plan.Count(&i, n, j.intentLocked())
	}
	return i
}

// tasks sends a job's tasks by shard. Only the supervisor knows their progress, so it is asked first.
func (g *Gateway) tasks(ctx context.Context, c wire.Caller, q wire.JobQuery, send func(wire.TaskInfo) error) error {
	j, err := g.findCurrent(ctx, q.Job)
	if err != nil {
		return err
	}
	if to, remote := g.supervisorOf(j); remote && g.env.Mesh().MayHold(g.env.ID, j.signed.Value.Needs.Region) {
		begun := false
		err := forward(ctx, g, c, to, wire.Tasks, q, func(t wire.TaskInfo) error {
			begun = true
			return send(t)
		})
		if begun {
			return err
		}
	}
	j.mu.Lock()
	infos := make([]wire.TaskInfo, len(j.tasks))
	for i := range j.tasks {
		infos[i] = j.taskInfoLocked(i)
	}
	j.mu.Unlock()
	for _, t := range infos {
		if err := send(t); err != nil {
			return err
		}
	}
	return nil
}

func (j *job) taskInfoLocked(shard int) wire.TaskInfo {
	p, t := &j.plan.Tasks[shard], &j.tasks[shard]
	i := wire.TaskInfo{Shard: uint32(shard), Attempt: p.Runs(), State: p.Phase.String(), Node: p.Node, Lease: p.Lease,
		Price:     p.Spent + j.runningCostLocked(shard),
		Preempted: p.Preempted, Done: t.done, Total: t.total, Text: t.text, Receipt: t.receipt,
		Entry: t.settledAt, Audit: t.audit}
	if p.Signed != nil {
		i.Device, i.Rate = &p.Signed.Value.Bid.Value.Device, p.Signed.Value.Rate
	}
	switch {
	case p.Phase == plan.Leased && t.paused:
		i.State = "paused"
	case p.Phase == plan.Leased:
		i.State = "running"
	case j.plan.IsAsleep():
		i.State = wire.Asleep
	default:
		i.State = cmp.Or(string(j.plan.Outcome(shard, j.intentLocked())), i.State)
	}
	return i
}

func (j *job) intentLocked() plan.Intent {
	return plan.Intent{Service: j.body.Service, Stopped: j.logged.stopped}
}
