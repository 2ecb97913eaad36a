package market

import (
	"cmp"
	"math"
	"slices"

	"idlemesh/ledger/record"
)

const (
	// DefaultOverflow is how long a task waits for a node that its tenant owns or has reserved. After that, the task
	// is auctioned on the open market.
	DefaultOverflow record.Millis = 30_000
	// claimHold is how long a node is kept from other jobs while its own tenant has tasks waiting for it.
	claimHold record.Millis = 1_000
)

// SetOwner records which account owns a node. A zero owner means none. Auctions need this, because bids from the
// winner's own owner are ignored when the VCG price is computed.
func (b *Book) SetOwner(id, owner record.NodeID) {
	n := b.nodes[id]
	if n == nil || n.owner == owner {
		return
	}
	b.owned[n.owner] = slices.DeleteFunc(b.owned[n.owner], func(x record.NodeID) bool { return x == id })
	n.owner = owner
	if owner != (record.NodeID{}) && !slices.Contains(b.owned[owner], id) {
		b.owned[owner] = append(b.owned[owner], id)
	}
}

// Owned lists the nodes of an account.
func (b *Book) Owned(owner record.NodeID) []record.NodeID { return slices.Clone(b.owned[owner]) }

// A Holding lists the nodes that a tenant owns or has reserved. These nodes run the tenant's tasks free of charge.
type Holding struct {
	Reserved, Owned []record.NodeID
	Overflow        record.Millis // how long tasks wait for these nodes; see record.Body
}

// A Claim is the result of matching a job's tasks to the nodes that its tenant owns or has reserved.
type Claim struct {
	// Steps has one Step for each node that should be asked to take tasks. The node's slots stay set aside until the
	// caller calls Release or the book observes the lease.
	Steps []Step
	// Fit lists the tenant's nodes that can run the job, including those that are busy now.
	Fit []record.NodeID
}

// Claim is like Enqueue, but for a job whose tenant owns or has reserved nodes. It assigns tasks to reserved nodes
// first, then to owned nodes. A task that has waited for h.Overflow is auctioned on the open market.
//
// Tasks are auctioned immediately if the market has a node that is cheaper than the owned nodes. The tenant then
// gains by buying the cheaper time and selling the time of its own nodes.
func (b *Book) Claim(now record.Millis, h Holding, tasks ...Task) (c Claim) {
	if len(tasks) == 0 {
		return c
	}
	held, cost := b.held(now, h, tasks[0])
	cheap := tasks[0]
	tasks = b.withdraw(tasks)
	cheap.Terms.MaxPrice = min(cheap.Terms.MaxPrice, max(cost, 1)-1)
	// If the market has nodes that are cheaper than the tenant's own, try those first. Do so only briefly, because
	// they may never bid.
	if len(held) > 0 && cost > 0 && h.Overflow >= 0 && now-cheap.Since < claimHold {
		n := min(len(tasks), b.census(now, cheap, b.candidates(now), nil).freeSlots())
		for ; n > 0; n, tasks = n-1, tasks[1:] {
			tasks[0].Terms = cheap.Terms
			b.Enqueue(now, tasks[0])
		}
	}
	shares := spread(held, len(tasks))
	for i, x := range held {
		if !slices.Contains(c.Fit, x.ID) {
			c.Fit = append(c.Fit, x.ID)
		}
		s := Step{Tasks: tasks[:shares[i]], Ask: []record.NodeID{x.ID}}
		b.setDevices(&s, []fit{{Candidate: &x}})
		for _, t := range s.Tasks {
			b.holdSlot(&t, x.ID, x.devices(), now+slotHoldTimeout)
		}
		tasks = tasks[len(s.Tasks):]
		if len(s.Tasks) > 0 {
			c.Steps = append(c.Steps, s)
		}
		if len(tasks) > 0 && shares[i] == int(x.free()) {
			for d := range b.node(x.ID).each(x.devices()) {
				d.claimedUntil = now + claimHold
			}
		}
	}
	b.noteOwnerWait(now, cheap.Job, tasks, held)
	for _, t := range tasks {
		if h.Overflow >= 0 && (len(held) == 0 || now-t.Since >= cmp.Or(h.Overflow, DefaultOverflow)) {
			b.Enqueue(now, t)
		}
	}
	return c
}

// spread returns how many of n tasks each candidate gets. It fills one node after another, and gives each task to the
// node's least busy device.
func spread(held []Candidate, n int) (shares []int) {
	for devices := range byNode(held) {
		got := make([]int, len(devices))
		for ; n > 0; n-- {
			best := -1
			for i := range devices {
				if d := &devices[i]; got[i] < int(d.free()) &&
					(best < 0 || int(d.Busy)+got[i] < int(devices[best].Busy)+got[best]) {
					best = i
				}
			}
			if best < 0 {
				break
			}
			got[best]++
		}
		shares = append(shares, got...)
	}
	return shares
}

// The withdraw method takes the tasks out of their job's queue. It returns the tasks that are still unassigned,
// leaving out those already offered to a node.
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

// The held method returns the devices of the tenant's owned or reserved nodes that can run t. It also returns their
// lowest opportunity cost, which is the rate that such a device could earn on the market.
func (b *Book) held(now record.Millis, h Holding, t Task) (list []Candidate, cost record.Amount) {
	cost = math.MaxUint64
	for i, id := range slices.Concat(h.Reserved, h.Owned) {
		n, reserved := b.nodes[id], i < len(h.Reserved)
		if n == nil || n.isBarred(now) || !reserved && slices.Contains(h.Reserved, id) {
			continue
		}
		devices, waived := n.devices, reasonSet(1<<TooExpensive|1<<WrongTier|1<<Avoided|1<<Busy)
		if reserved { // A reservation books the first device, whose advert does not list reserved time as available.
			devices, waived = devices[:1], waived|1<<NoWindow|1<<Later
		} else {
			waived |= evidenceReasons | 1<<KernelsClosed
		}
		var all []Candidate
		for _, d := range devices {
			c := d.candidate(now)
			if d.backoffUntil <= now {
				// Count only real use; the holds that keep other jobs off this node do not apply to its tenant.
				c.Busy = d.busy
			}
			if misfits(&t, &c, now, b.params)&^waived == 0 {
				all = append(all, c)
			}
		}
		if len(all) < t.Terms.Needs.DeviceCount() {
			continue
		}
		for _, c := range t.groups(all, now, b.params) {
			list, cost = append(list, c), min(cost, t.device(&c).Rate(c.Advert.Ask))
			if reserved {
				cost = 0
			}
		}
	}
	return list, cost
}

// Assign awards the tasks, in order, to the bids that ask a price of zero. There is no auction and no payment.
func Assign(tasks []Task, bids []Bid) (res Result) {
	for _, x := range bids {
		if x.Ask == 0 && len(tasks) > 0 {
			res.Awards, tasks = append(res.Awards, Award{Task: tasks[0], Bid: x}), tasks[1:]
		}
	}
	res.Unplaced = tasks
	return res
}

// Assign awards the tasks of a Step that Claim returned. If the node did not take all of the tasks, it is treated as
// busy for the next second.
func (b *Book) Assign(now record.Millis, s Step, bids []Bid) Result {
	res := Assign(s.Tasks, bids)
	for _, t := range res.Unplaced {
		b.Release(t)
		b.backOff(s.Ask[0], s.asked(s.Ask[0])[0], now+noBidBackoff)
	}
	return res
}

// Advertises reports whether the node's first device is of the same model as d, with at least as much memory.
// It returns false for a suspended node.
func (b *Book) Advertises(now record.Millis, id record.NodeID, d record.Device) bool {
	n := b.nodes[id]
	if n == nil || n.isBarred(now) {
		return false
	}
	a := &n.devices[0].advert
	return a.Expires > now && a.Device.Model == d.Model && a.Device.VRAM >= d.VRAM
}

// HeldOffers returns an offer for each of the tenant's owned or reserved nodes that could start the job now.
func (b *Book) HeldOffers(now record.Millis, h Holding, terms record.Job) []Offer {
	return b.HeldOffersFor(now, h, Task{Terms: terms})
}

// HeldOffersFor is like HeldOffers for a job whose tasks are like t.
func (b *Book) HeldOffersFor(now record.Millis, h Holding, t Task) (offers []Offer) {
	held, _ := b.held(now, h, t)
	for _, c := range held {
		if c.free() > 0 {
			offers = append(offers, t.offer(&c))
			offers[len(offers)-1].Rate = 0
		}
	}
	return offers
}
