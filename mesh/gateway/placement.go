package gateway

import (
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/fleet"
	"idlemesh/mesh/gateway/internal/rendezvous"
	"idlemesh/mesh/market"
	"idlemesh/mesh/wire"
)

// placementState tracks the search for nodes for a job's waiting tasks.
type placementState struct {
	held         []record.NodeID // matching nodes that the tenant owns or has reserved
	refused      []record.NodeID // nodes that refused a claim or a place in the job's pool
	recordedWait bool            // a wait record has been written since the last award
	assembled    bool            // the tasks of a pool job have been awarded
	offered      record.Millis   // when the job was last offered to its standbys for lack of its body
	cancelling   int             // cancellations in progress, during which no task is awarded
	wait         waitState
	// The elastic field is set once a task of an elastic pool has started.
	elastic *rendezvous.ElasticPool
}

// waitingLocked returns up to maxQueuedTasks of the job's tasks that need a node. The rest follow once these are
// placed.
func (g *Gateway) waitingLocked(j *job, now record.Millis) (tasks []market.Task) {
	var past market.RunHistory
	var warm map[record.NodeID]uint64
	var cooling []record.NodeID
	for w := range j.plan.Todo(now) {
		if len(tasks) == maxQueuedTasks {
			break
		}
		if j.attempts[w.Shard] != nil {
			continue
		}
		if len(tasks) == 0 {
			past, warm = g.fleet.Forecast(j.signed.By(), j.body)
			cooling = g.fleet.CoolingDown(now)
		}
		t := market.Task{
			Job: j.ref, Terms: j.signed.Value, Tenant: j.signed.By(), Shard: w.Shard, Attempt: w.Attempt,
			Since: w.Since, Avoid: slices.Concat(w.Avoid, cooling), Warm: warm, Nearby: j.body.Nearby,
			Tiered: true,
		}
		if j.body.Pool { // A replacement should not share a device with another rank.
			for _, a := range j.attempts {
				t.Avoid = append(t.Avoid, a.provider())
			}
		}
		if s := j.tasks[w.Shard].snapshot; s != nil {
			t.Requires = s.requires
		}
		// Use the module's past run times only for a task's first attempt. If this is a retry, the task may have been
		// interrupted for taking longer than those times predicted.
		if w.Attempt == 1 && !j.body.Service {
			t.Past = past
		}
		t.Past.Saves = (t.Past.Saves || j.tasks[w.Shard].snapshot != nil) &&
			j.plan.Tasks[w.Shard].Preempted < g.maxPreemptions(t.Terms)
		tasks = append(tasks, t)
	}
	return tasks
}

func (j *job) demandLocked(tasks []market.Task) fleet.Demand {
	return fleet.Demand{Job: j.signed, Body: j.body, Tasks: tasks, Held: j.placement.held, Refused: j.placement.refused}
}

// placeLocked queues tasks in the market, and solicits the nodes that the tenant owns or has reserved. A pool is
// gang-scheduled. If one of its tasks later needs a new node, it is aborted unless it is elastic.
func (g *Gateway) placeLocked(j *job, tasks []market.Task) {
	var rounds []*fleet.Round
	hasStarted := j.body.Pool && (j.placement.assembled || j.plan.Begun())
	switch {
	case !j.body.Pool || hasStarted && j.isElasticLocked():
		j.placement.held, rounds = g.fleet.Place(j.demandLocked(tasks))
	case len(tasks) == 0:
	case hasStarted && j.plan.Tasks[tasks[0].Shard].Preempted > 0:
		j.abortLocked(wire.Refuse(wire.Internal, "a task of the pool was preempted; submit it again"))
	case hasStarted:
		j.abortLocked(wire.Refuse(wire.Internal, "the pool started without one of its tasks; submit it again"))
	default:
		rounds = g.fleet.Assemble(j.demandLocked(tasks))
	}
	for _, r := range rounds {
		g.startAuction(r)
	}
}
