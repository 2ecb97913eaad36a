package market

import (
	"cmp"
	"math"
	"slices"

	"idlemesh/ledger/record"
)

const (
	// DefaultOverflow is how long tasks wait for their tenant's own nodes before they go to auction.
	DefaultOverflow record.Millis = 30_000
	claimHold       record.Millis = 1_000 // how long a node is withheld from other jobs after its tenant claims it
)

// SetOwner records which account owns a node; zero means none. Nodes of one owner do not set each other's price.
func (b *Book) SetOwner(id, owner record.NodeID) {
	n := b.nodes[id]
	if n == nil || n.owner == owner {
		return
	}
	b.owned[n.owner] = slices.DeleteFunc(b.owned[n.owner], func(x record.NodeID) bool { return x == id })
	if n.owner = owner; owner != (record.NodeID{}) && !slices.Contains(b.owned[owner], id) {
		b.owned[owner] = append(b.owned[owner], id)
	}
}

// Owned lists the nodes of an account.
func (b *Book) Owned(owner record.NodeID) []record.NodeID { return slices.Clone(b.owned[owner]) }

// A Holding lists the nodes that a tenant has reserved or owns. They run its tasks at a rate of 0.
type Holding struct {
	Reserved, Owned []record.NodeID
	Overflow        record.Millis // how long tasks wait for these nodes; see record.Body
}

// A Claim is the result of matching a job's tasks against a Holding.
type Claim struct {
	// Steps has one step per node to ask. The slots stay held until Release is called or the lease is observed.
	Steps []Step
	// Fit lists the nodes of the holding that can run the job, now or once they are free.
	Fit []record.NodeID
}

// Claim is like Enqueue, but for a job whose tenant owns or has reserved nodes. It assigns tasks to reserved nodes
// first, then to owned nodes. Tasks that have waited for h.Overflow go to auction. If another node is cheaper than an
// owned node's asking price, the tasks go to auction immediately, because the owned node could earn more by selling
// its time.
func (b *Book) Claim(now record.Millis, h Holding, tasks ...Task) (c Claim) {
	if len(tasks) == 0 {
		return c
	}
	held, cost := b.held(now, h, tasks[0])
	cheap := tasks[0]
	tasks = b.withdraw(tasks)
	cheap.Terms.MaxPrice = min(cheap.Terms.MaxPrice, max(cost, 1)-1)
	// A cheaper node is preferred over the tenant's own nodes only for a short time, because it may never bid.
	if len(held) > 0 && cost > 0 && h.Overflow >= 0 && now-cheap.Since < claimHold {
		n := min(len(tasks), b.census(now, cheap, b.candidates(now), nil).freeSlots())
		for ; n > 0; n, tasks = n-1, tasks[1:] {
			tasks[0].Terms = cheap.Terms
			b.Enqueue(now, tasks[0])
		}
	}
	for _, x := range held {
		c.Fit = append(c.Fit, x.ID)
		s := Step{Tasks: tasks[:min(len(tasks), int(x.free()))], Ask: []record.NodeID{x.ID}}
		for _, t := range s.Tasks {
			b.holdSlot(taskKey{t.Job, t.Shard}, x.ID, now+slotHoldTimeout)
		}
		if tasks = tasks[len(s.Tasks):]; len(s.Tasks) > 0 {
			c.Steps = append(c.Steps, s)
		}
		if len(tasks) > 0 {
			b.node(x.ID).claimedUntil = now + claimHold
		}
	}
	for _, t := range tasks {
		if h.Overflow >= 0 && (len(held) == 0 || now-t.Since >= cmp.Or(h.Overflow, DefaultOverflow)) {
			b.Enqueue(now, t)
		}
	}
	return c
}

// withdraw removes the tasks from their queue and returns those that are not already part of a step.
func (b *Book) withdraw(tasks []Task) []Task {
	q := b.jobs[tasks[0].Job]
	if q != nil {
		q.drain(nil)
	}
	return slices.DeleteFunc(slices.Clone(tasks), func(t Task) bool {
		_, placed := b.holds[taskKey{t.Job, t.Shard}]
		return placed || q != nil && q.asked[t.Shard]
	})
}

// The held method returns the tenant's owned or reserved nodes that can run t. It also returns their lowest
// opportunity cost, which is the rate that such a node could earn on the market.
func (b *Book) held(now record.Millis, h Holding, t Task) (list []Candidate, cost record.Amount) {
	cost = math.MaxUint64
	for i, id := range slices.Concat(h.Reserved, h.Owned) {
		n := b.nodes[id]
		if n == nil || n.suspendedUntil > now || i >= len(h.Reserved) && slices.Contains(h.Reserved, id) {
			continue
		}
		c := b.Candidate(now, id)
		if n.backoffUntil <= now {
			c.Busy = n.busy // ignore claim and pool holds: the node is being held for this tenant
		}
		waived, rate := reasonSet(1<<TooExpensive|1<<WrongTier|1<<Avoided|1<<Busy), c.Advert.Device.Rate(c.Advert.Ask)
		if i < len(h.Reserved) {
			waived, rate = waived|1<<NoWindow|1<<Later, 0 // the advert's windows exclude the reserved time
		}
		if misfits(&t, &c, now, b.params)&^waived == 0 {
			list, cost = append(list, c), min(cost, rate)
		}
	}
	return list, cost
}

// Assign pairs tasks with zero-price bids in order, at a rate of 0 and without an auction.
func Assign(tasks []Task, bids []Bid) (res Result) {
	for _, x := range bids {
		if x.Ask == 0 && len(tasks) > 0 {
			res.Awards, tasks = append(res.Awards, Award{Task: tasks[0], Bid: x}), tasks[1:]
		}
	}
	res.Unplaced = tasks
	return res
}

// Assign completes a step returned by Claim. A node that did not take all of the step's tasks counts as busy for a
// second.
func (b *Book) Assign(now record.Millis, s Step, bids []Bid) Result {
	res := Assign(s.Tasks, bids)
	for _, t := range res.Unplaced {
		b.Release(t)
		b.node(s.Ask[0]).backoffUntil = now + noBidBackoff
	}
	return res
}

// Advertises reports whether the node is not suspended and currently advertises d's model with at least d's memory.
func (b *Book) Advertises(now record.Millis, id record.NodeID, d record.Device) bool {
	n := b.nodes[id]
	return n != nil && n.suspendedUntil <= now && n.advert.Expires > now && n.advert.Device.Model == d.Model &&
		n.advert.Device.VRAM >= d.VRAM
}

// HeldOffers returns the nodes of the holding that could start the job now.
func (b *Book) HeldOffers(now record.Millis, h Holding, terms record.Job) (offers []Offer) {
	held, _ := b.held(now, h, Task{Terms: terms})
	for _, c := range held {
		if c.free() > 0 {
			offers = append(offers, Offer{Node: c.ID, Device: c.Advert.Device, Time: Span(Task{}, c)})
		}
	}
	return offers
}
