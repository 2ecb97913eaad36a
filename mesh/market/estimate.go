package market

import "idlemesh/ledger/record"

// An Estimate predicts the price, wait and completion probability of a job.
type Estimate struct {
	Quote
	Wait   record.Millis // time until the first task starts; negative if unknown
	Chance uint32        // probability in ppm that a task finishes on its first node
}

// Estimate predicts a job's price, wait and completion probability from the queue and the nodes' availability
// windows. The lease parameter is the typical duration of recent leases, or zero if that is unknown. If all eligible
// nodes are busy, the price range runs from the best node's ask to the ceiling.
func (b *Book) Estimate(now record.Millis, terms record.Job, lease record.Millis) Estimate {
	return b.EstimateFor(now, Task{Terms: terms}, lease)
}

// EstimateFor is like Estimate for a job whose tasks are like t.
func (b *Book) EstimateFor(now record.Millis, t Task, lease record.Millis) Estimate {
	o := Estimate{Quote: b.QuoteFor(now, t), Wait: -1}
	var best fit
	var slots record.Millis
	for _, c := range t.groups(b.candidates(now), now, b.params) {
		bad := misfits(&t, &c, now, b.params)
		if bad&^transientReasons != 0 || o.Fits > 0 && bad != 0 {
			continue
		}
		if s := score(&t, &c, c.Advert.Ask, o.Ceiling); best.Candidate == nil || s < best.score {
			best = fit{new(c), s}
		}
		if start, _ := earliestStart(&t, &c, now); bad == 0 || start > now {
			o.lowerWait(start - now)
		} else if c.Busy > 0 {
			slots += record.Millis(c.Advert.Slots)
		}
	}
	if best.Candidate == nil {
		return o
	}
	if o.Fits == 0 {
		o.Low = t.rate(best.Candidate)
		o.High = max(o.Low, t.discount(o.Ceiling))
	}
	if slots > 0 && lease > 0 {
		o.lowerWait(record.Millis(b.tasksAhead(t.Terms.Tier)+1) * lease / slots)
	}
	s := best.Standing
	o.Chance = uint32(record.MulDiv(survival(best.Age, t.span(best.Candidate)), s.Good+ppm, s.Good+s.Bad+ppm))
	return o
}

// WithHeld adjusts the estimate for a tenant that owns or has reserved nodes. The argument is how many of those nodes
// could start a task now. They are free of charge, so the lowest price and the wait become zero. If the estimate has
// no completion probability yet, WithHeld uses that of a node that has just come online.
func (o Estimate) WithHeld(nodes int) Estimate {
	o.Fits, o.Low, o.Wait = max(o.Fits, nodes-o.Busy), 0, 0
	if o.Chance == 0 {
		o.Chance = uint32(survival(0, span(DefaultWork, 0, 1000)))
	}
	return o
}

func (o *Estimate) lowerWait(wait record.Millis) {
	if o.Wait < 0 || wait < o.Wait {
		o.Wait = wait
	}
}

// tasksAhead returns how many tasks would be served before the first task of a new job. These are all tasks in higher
// tiers, plus one task for each tenant that is waiting in the same tier.
func (b *Book) tasksAhead(tier record.Tier) (n int) {
	tenants := map[record.NodeID]bool{}
	for _, q := range b.jobs {
		if q.terms.Tier > tier {
			n += len(q.tasks)
		} else if q.terms.Tier == tier && len(q.tasks) > 0 {
			tenants[q.tenant] = true
		}
	}
	return n + len(tenants)
}
