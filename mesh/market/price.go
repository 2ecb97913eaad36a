package market

import "idlemesh/ledger/record"

// A provider has one ask, per hour of its device. What that means for a task depends on the device's speed for the
// task's class of kernels, and on the task's tier.

// classSpeeds holds a device's speed for each record.Class. A zero stands for the advertised speed.
type classSpeeds [record.ComputeBound + 1]uint32

func speedsOf(a *record.Advert, p record.Params) (speeds classSpeeds) {
	for class := range speeds {
		speeds[class] = a.SpeedFor(record.Class(class), p)
	}
	return speeds
}

// The device method returns c's device with its speed for t.
func (t *Task) device(c *Candidate) record.Device {
	d := c.Advert.Device
	if class := t.Terms.Needs.Class; int(class) < len(c.speeds) {
		d.Speed = max(d.Speed, c.speeds[class])
	}
	return d
}

// The rate method returns what c asks of t per hour of reference-GPU work.
func (t *Task) rate(c *Candidate) record.Amount { return t.markup(t.device(c).Rate(c.Advert.Ask)) }

func (t *Task) markup(rate record.Amount) record.Amount {
	if !t.Tiered {
		return rate
	}
	return t.Terms.Tier.Markup(rate)
}

// discount returns the tier's part of a price ceiling. That part takes the ceiling's place in penalties and as the
// price of an uncontested task, so every term of an auction scales with the tier.
func (t *Task) discount(ceiling record.Amount) record.Amount {
	if !t.Tiered {
		return ceiling
	}
	return t.Terms.Tier.Discount(ceiling)
}

// highestAsk returns the highest price per device-hour that keeps the score of a bid with the given penalty within top.
func (t *Task) highestAsk(d record.Device, top, penalty record.Amount) record.Amount {
	if top < penalty {
		return 0
	}
	rate := top - penalty
	if t.Tiered {
		rate = t.Terms.Tier.HighestAsk(rate)
	}
	return askFor(rate, d.Speed)
}

// fixedReasons exclude a device for as long as its node keeps its settings. The others may pass while a job waits.
const fixedReasons = reasonSet(1<<WrongNode | 1<<WrongRegion | 1<<WrongTier | 1<<WrongModel | 1<<TooSmall |
	1<<Simulated | 1<<NotListed)

// highestRate returns an upper bound for the rate of any lease for t on the given devices, whichever of them bid, and
// however their penalties change. A winner without competitors is paid its tier's share of the ceiling, or its own ask
// if that is higher. The ask is converted to a rate at the advertised speed, because a node need not bid with its speed
// for the task's class. A device that has no benchmark yet counts even if it is too expensive now.
func (t *Task) highestRate(all []Candidate, now record.Millis, p record.Params) record.Amount {
	ceiling := t.ceiling(p.Reserve)
	most := t.discount(ceiling)
	for i := range all {
		c := &all[i]
		if misfits(t, c, now, p)&fixedReasons != 0 {
			continue
		}
		ask := t.markup(c.Advert.Device.Rate(c.Advert.Ask))
		if t.rate(c) <= ceiling || c.Advert.Bench == nil && !c.Advert.Device.Simulated {
			most = max(most, min(ask, ceiling))
		}
	}
	return most
}

// HighestNewRate returns the highest ask, per hour of reference-GPU work, with which a nearby node without a reputation
// can win a Tiered task.
func HighestNewRate(tier record.Tier, ceiling record.Amount) record.Amount {
	return tier.HighestAsk(ceiling - record.Amount(record.MulDiv(uint64(tier.Discount(ceiling)), lossWeight, ppm)))
}

// HighestFloor returns the highest ask, per hour of reference-GPU work, with which a new node can sell in any tier.
// Commands and logs use it, so that they name the same limit.
func HighestFloor(reserve record.Amount) record.Amount { return HighestNewRate(record.Bronze, reserve) }

// advertises reports whether a bid for t agrees with c's advert. The bid may name either the advertised speed or that
// for t's class.
func (c *Candidate) advertises(t *Task, x *Bid) bool {
	return c.ID == x.By && (x.Device == c.Advert.Device || x.Device == t.device(c)) && x.Ask <= c.Advert.Ask
}

// bidding returns the candidate with the device and the ask of its bid, which is all that an audit knows about them.
func (c Candidate) bidding(x *Bid) *Candidate {
	c.Advert.Device, c.Advert.Ask, c.speeds = x.Device, x.Ask, classSpeeds{}
	return &c
}
