package gateway

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/internal/plan"
	"idlemesh/mesh/market"
	"idlemesh/mesh/wire"
)

// queuePage is the number of jobs in one reply. It keeps a reply far below the size limit of a frame.
const queuePage = 64

// listQueue handles the Queue RPC.
func (g *Gateway) listQueue(ctx context.Context, c wire.Caller, _ wire.Ack, send func(wire.QueuePage) error) error {
	if !g.env.IsTeam() {
		return &wire.Error{Code: wire.Invalid, Text: "only a team shows the jobs of all members", Next: "meshctl job list"}
	}
	if err := g.env.AwaitReady(ctx); err != nil {
		return err
	}
	if err := g.fleet.CheckNotRemoved(c.ID); err != nil {
		return err
	}
	all := g.jobs.withRole(roleSupervisor)
	members := map[record.NodeID]record.NodeID{}
	for _, j := range all {
		if _, known := members[j.signed.By()]; !known {
			members[j.signed.By()] = g.fleet.Member(j.signed.By())
		}
	}
	waits := g.fleet.Waits(slices.Collect(maps.Keys(members))...)
	for jobs := range slices.Chunk(all, queuePage) {
		var page wire.QueuePage
		for _, j := range jobs {
			page.Jobs = append(page.Jobs, g.queued(j, members[j.signed.By()], waits))
		}
		if err := send(page); err != nil {
			return err
		}
	}
	return nil
}

// queued returns what every member may know about a job.
func (g *Gateway) queued(j *job, member record.NodeID, waits *market.Waits) wire.QueuedJob {
	j.mu.Lock()
	defer j.mu.Unlock()
	terms := j.signed.Value
	q := wire.QueuedJob{
		Job: j.ref, Member: member, Gateway: g.env.ID, Tier: terms.Tier, Created: j.logged.created,
		Wants: terms.Needs.Model,
	}
	var runningSince, waitingSince record.Millis
	for i := range j.plan.Tasks {
		switch t := &j.plan.Tasks[i]; t.Phase {
		case plan.Leased:
			began := t.Since
			if terms.IsDurable() { // Its leases are renewed while it runs.
				began = t.Chain.Began
			}
			runningSince = min(cmp.Or(runningSince, began), began)
			q.Running++
			q.Devices = countDevice(q.Devices, t.Node, t.Signed.Value.Bid.Value.Device.Model)
		case plan.Waiting:
			waitingSince = min(cmp.Or(waitingSince, t.Since), t.Since)
			q.Waiting++
		}
	}
	q.Since = cmp.Or(runningSince, waitingSince, q.Created)
	switch {
	case j.plan.Cancelled() || j.state == closing || q.Running+q.Waiting == 0:
		q.State, q.Waiting = "ending", 0
	case j.plan.IsAsleep():
		q.State, q.Waiting = wire.Asleep, 0
	case q.Running > 0:
		q.State = "running"
	default:
		q.State = "waiting"
	}
	if q.Waiting > 0 {
		q.Ahead = uint32(waits.Ahead(member))
		q.Why = j.publicWaitLocked(member, waits)
	}
	return q
}

func countDevice(list []wire.QueuedDevice, node record.NodeID, model string) []wire.QueuedDevice {
	i := slices.IndexFunc(list, func(d wire.QueuedDevice) bool { return d.Node == node && d.Model == model })
	switch {
	case i >= 0:
		list[i].Tasks++
	case len(list) < wire.MaxQueuedDevices:
		list = append(list, wire.QueuedDevice{Node: node, Model: model, Tasks: 1})
	}
	return list
}

// publicWaitLocked says why a job's tasks wait. It leaves out the refusals of nodes, which may describe the job's data.
func (j *job) publicWaitLocked(member record.NodeID, waits *market.Waits) string {
	task := market.Task{Job: j.ref, Terms: j.signed.Value, Tenant: j.signed.By(), Nearby: j.body.Nearby, Tiered: true}
	switch why := waits.Restriction(member, task, j.slotsNeededLocked()); {
	case j.state == loading:
		return "the gateway is loading the job"
	case why != "":
		return why
	case j.body.Pool:
		return fmt.Sprintf("the pool starts when %d nodes are free at once", j.signed.Value.Shards)
	case j.body.Overflow < 0:
		return "the job waits for a node of its member"
	}
	return waits.Contention(member, task)
}

// slotsNeededLocked returns the fewest slots with which a waiting task of the job can start.
func (j *job) slotsNeededLocked() int {
	slots := j.signed.Value.Needs.DeviceCount()
	if j.body.Pool && !j.plan.Begun() {
		return slots * len(j.tasks)
	}
	return slots
}
