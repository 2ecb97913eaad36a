package gateway

import (
	"cmp"
	"context"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/market"
	"idlemesh/mesh/pool"
)

// placing is how far a job's waiting tasks are from having nodes.
type placing struct {
	own          []record.NodeID // that its tenant owns or has reserved, and that fit
	refused      []record.NodeID // a claim, or a place in its pool
	recordedWait bool            // since its last award
	hub          *pool.Hub       // of a pool that has begun
}

func (j *job) refusedBy(id record.NodeID) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.placing.refused = append(j.placing.refused, id)
}

// waitingLocked returns the first tasks that want a node; the others follow when these have theirs.
func (g *Gateway) waitingLocked(j *job, now record.Millis) (tasks []market.Task) {
	past := g.market.pastOf(program{j.signed.By(), j.body.Module.Ref})
	for w := range j.state.Todo(now) {
		if len(tasks) == window {
			break
		}
		if j.attempts[w.Shard] != nil {
			continue
		}
		t := market.Task{Job: j.ref, Terms: j.signed.Value, Tenant: j.signed.By(), Shard: w.Shard, Attempt: w.Attempt, Since: w.Since, Avoid: w.Avoid}
		if w.Attempt == 1 && !j.body.Service { // a task that was cut off may be longer than its module's others
			t.Past = past
		}
		t.Past.Saves = (t.Past.Saves || j.tasks[w.Shard].snapshot != nil) && j.state.Tasks[w.Shard].Preempted < t.Terms.Preemptions
		tasks = append(tasks, t)
	}
	return tasks
}

// placeLocked hands tasks to the market, and asks the nodes that their tenant holds.
func (g *Gateway) placeLocked(j *job, tasks []market.Task, now record.Millis) {
	if j.body.Pool {
		g.assembleLocked(j, tasks, now)
		return
	}
	defer g.market.wake()
	refused := func(id record.NodeID) bool { return slices.Contains(j.placing.refused, id) }
	h := market.Holding{Overflow: j.body.Overflow, Reserved: g.bookings.heldBy(j.signed.By(), now)}
	if len(tasks) > 0 && tasks[0].Attempt > 1 { // it may just have left because the window closes
		h.Reserved = slices.DeleteFunc(h.Reserved, func(id record.NodeID) bool { return g.bookings.heldUntil(id, now)-now <= closingNotice })
	}
	var c market.Claim
	g.market.use(func(b *market.Book) {
		h.Owned = slices.DeleteFunc(b.Owned(g.market.owners.Account(j.signed.By())), refused)
		if len(h.Owned)+len(h.Reserved)+len(j.placing.own) == 0 && h.Overflow >= 0 {
			b.Want(now, tasks...)
		} else {
			c = b.Claim(now, h, tasks...)
		}
	})
	j.placing.own = c.Fit
	g.bookings.wanted(j.signed.By(), c.Fit, now)
	for _, s := range c.Steps {
		g.work.Go(func(ctx context.Context) { g.auction(ctx, round{Step: s, own: true}) })
	}
}

// heldOffers are the nodes that would start a tenant's job now at no price.
func (g *Gateway) heldOffers(tenant record.NodeID, terms record.Job) (offers []market.Offer) {
	reserved := g.bookings.heldBy(tenant, g.now())
	g.market.use(func(b *market.Book) {
		offers = b.HeldOffers(g.now(), market.Holding{Reserved: reserved, Owned: b.Owned(g.market.owners.Account(tenant))}, terms)
	})
	return offers
}

// A program is a module as one tenant runs it.
type program struct {
	tenant record.NodeID
	module record.Ref
}

// maxPrograms is how many programs' run times are remembered.
const maxPrograms = 1 << 16

func (x *exchange) pastOf(p program) market.Past {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.past[p]
}

// learn notes how long a run took, from its lease to its settlement by the ledger's clock.
func (x *exchange) learn(tenant record.NodeID, took record.Millis, r record.Receipt) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.leaseTime = (7*cmp.Or(x.leaseTime, took) + took) / 8
	if len(x.past) >= maxPrograms {
		clear(x.past)
	}
	p := program{tenant, r.Module}
	if r.Before == nil && (r.End == record.Exited && r.Exit == 0 || r.End == record.TimedOut) {
		x.past[p] = x.past[p].After(took, r.Device.Speed)
	}
}

// learnSaves notes that a program's tasks can be saved.
func (x *exchange) learnSaves(p program) {
	x.mu.Lock()
	defer x.mu.Unlock()
	past := x.past[p]
	past.Saves = true
	x.past[p] = past
}
