package market

import "idlemesh/ledger/record"

// An Outlook is an estimate of how a job would fare.
type Outlook struct {
	Quote
	Wait   record.Millis // until its first task starts; negative where nothing tells
	Chance uint32        // ppm that a task ends on the node that it starts on
}

// Outlook estimates from the queue, the windows, and how long a lease has lately taken (zero is
// unknown). Where all that fit are busy, the prices are their asks and the ceiling.
func (b *Book) Outlook(now record.Millis, terms record.Job, lease record.Millis) Outlook {
	t, o := Task{Terms: terms}, Outlook{Quote: b.Quote(now, terms, 0), Wait: -1}
	var best fit
	var slots record.Millis
	for _, c := range b.candidates(now) {
		bad := misfits(&t, &c, now, b.params)
		if bad&^passing != 0 || o.Fits > 0 && bad != 0 {
			continue
		}
		if s := score(&t, &c, c.Advert.Ask, o.Ceiling); best.Candidate == nil || s < best.score {
			best = fit{new(c), s}
		}
		if start, _ := earliest(&t, &c, now); bad == 0 || start > now {
			o.sooner(start - now)
		} else if c.Busy > 0 {
			slots += record.Millis(c.Advert.Slots)
		}
	}
	if best.Candidate == nil {
		return o
	}
	if o.Fits == 0 {
		o.Low, o.High = best.Advert.Device.Rate(best.Advert.Ask), o.Ceiling
	}
	if slots > 0 && lease > 0 {
		o.sooner(record.Millis(b.ahead(terms.Tier)+1) * lease / slots)
	}
	s := best.Standing
	o.Chance = uint32(record.MulDiv(survival(best.Age, t.span(best.Candidate)), s.Good+ppm, s.Good+s.Bad+ppm))
	return o
}

// WithHeld returns the outlook of a tenant for whom so many nodes would start now at no price.
// Where no other node fits, their chance is taken to be a newcomer's.
func (o Outlook) WithHeld(nodes int) Outlook {
	o.Fits, o.Low, o.Wait = max(o.Fits, nodes-o.Busy), 0, 0
	if o.Chance == 0 {
		o.Chance = uint32(survival(0, span(DefaultWork, 0, 1000)))
	}
	return o
}

func (o *Outlook) sooner(wait record.Millis) {
	if o.Wait < 0 || wait < o.Wait {
		o.Wait = wait
	}
}

// ahead counts the tasks that are served before a newcomer's first: all of better tiers, and
// one of each tenant in its own.
func (b *Book) ahead(tier record.Tier) (n int) {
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
