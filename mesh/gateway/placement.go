package gateway

import (
	"cmp"
	"context"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/market"
	"idlemesh/mesh/pool"
)

// placementState tracks the search for nodes for a job's waiting tasks.
type placementState struct {
	own          []record.NodeID // matching nodes that the tenant owns or has reserved
	refused      []record.NodeID // nodes that refused a claim or a place in the job's pool
	recordedWait bool            // a wait record has been written since the last award
	hub          *pool.Hub       // message hub of a pool job, once it has started
	host         *poolHost       // set once a pool has been offered to a provider's hub
}

func (j *job) refusedBy(id record.NodeID) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.placement.refused = append(j.placement.refused, id)
}

// waitingLocked returns up to maxQueuedTasks of the job's tasks that need a node. The rest follow once these are
// placed.
func (g *Gateway) waitingLocked(j *job, now record.Millis) (tasks []market.Task) {
	past := g.market.historyOf(program{j.signed.By(), j.body.Module.Ref})
	var warm map[record.NodeID]uint64
	for w := range j.state.Todo(now) {
		if len(tasks) == maxQueuedTasks {
			break
		}
		if j.attempts[w.Shard] != nil {
			continue
		}
		if len(tasks) == 0 {
			warm = g.warmBytesLocked(j)
		}
		t := market.Task{
			Job: j.ref, Terms: j.signed.Value, Tenant: j.signed.By(), Shard: w.Shard, Attempt: w.Attempt,
			Since: w.Since, Avoid: w.Avoid, Warm: warm, Nearby: j.body.Nearby,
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
			j.state.Tasks[w.Shard].Preempted < t.Terms.Preemptions
		tasks = append(tasks, t)
	}
	return tasks
}

// placeLocked queues tasks in the market, and solicits the nodes that the tenant owns or has reserved.
func (g *Gateway) placeLocked(j *job, tasks []market.Task, now record.Millis) {
	if j.body.Pool {
		g.assembleLocked(j, tasks, now)
		return
	}
	defer g.market.wake()
	refused := func(id record.NodeID) bool { return slices.Contains(j.placement.refused, id) }
	h := market.Holding{Overflow: j.body.Overflow, Reserved: g.bookings.heldBy(j.signed.By(), now)}
	// Do not send a retried task to a node whose reservation is about to end. The task may have just been preempted
	// from that node for this very reason.
	if len(tasks) > 0 && tasks[0].Attempt > 1 {
		h.Reserved = slices.DeleteFunc(h.Reserved, func(id record.NodeID) bool {
			return g.bookings.heldUntil(id, now)-now <= closingNotice
		})
	}
	var c market.Claim
	g.market.withBook(func(b *market.Book) {
		h.Owned = slices.DeleteFunc(b.Owned(g.market.owners.Account(j.signed.By())), refused)
		if len(h.Owned)+len(h.Reserved)+len(j.placement.own) == 0 && h.Overflow >= 0 {
			b.Enqueue(now, tasks...)
		} else {
			c = b.Claim(now, h, tasks...)
		}
	})
	j.placement.own = c.Fit
	g.bookings.markDemand(j.signed.By(), c.Fit, now)
	for _, s := range c.Steps {
		g.work.Go(func(ctx context.Context) { g.auction(ctx, round{Step: s, own: true}) })
	}
}

// heldOffers returns the tenant's owned or reserved nodes that could start the job now, free of charge.
func (g *Gateway) heldOffers(tenant record.NodeID, t market.Task) (offers []market.Offer) {
	reserved := g.bookings.heldBy(tenant, g.now())
	g.market.withBook(func(b *market.Book) {
		offers = b.HeldOffersFor(g.now(), market.Holding{
			Reserved: reserved, Owned: b.Owned(g.market.owners.Account(tenant)),
		}, t)
	})
	return offers
}

// A program identifies one tenant's use of a module. It is the key of the run history.
type program struct {
	tenant record.NodeID
	module record.Ref
}

// maxPrograms limits the number of programs in the run history.
const maxPrograms = 1 << 16

func (x *exchange) historyOf(p program) market.RunHistory {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.runHistory[p]
}

// recordRun adds a run's duration, from lease to settlement in ledger time, to the run history.
func (x *exchange) recordRun(tenant record.NodeID, took record.Millis, r record.Receipt) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.leaseTime = (7*cmp.Or(x.leaseTime, took) + took) / 8
	if len(x.runHistory) >= maxPrograms {
		clear(x.runHistory)
	}
	p := program{tenant, r.Module}
	if r.Before == nil && (r.End == record.Exited && r.Exit == 0 || r.End == record.TimedOut) {
		x.runHistory[p] = x.runHistory[p].After(took, r.Device.Speed)
	}
}

// markSavable records that a program's tasks can be snapshotted.
func (x *exchange) markSavable(p program) {
	x.mu.Lock()
	defer x.mu.Unlock()
	past := x.runHistory[p]
	past.Saves = true
	x.runHistory[p] = past
}
