package marketsim

import (
	"cmp"
	"slices"

	"idlemesh/ledger/record"
)

// A change is a job arrival, or the opening or closing of a node's window.
type change struct {
	at    record.Millis
	work  float64 // arriving work, in ms on the reference GPU
	speed float64 // capacity gained or lost, in reference GPUs
	rank  int     // the node's position when sorted by rate
}

// leastCost returns a lower bound on Outcome.Cost for any schedule that completes the given hours of work by the
// given time. The bound holds even for a schedule that knows the future and can split and migrate tasks for free.
//
// For each k, it computes the most work that the k cheapest nodes could do, assuming that they never idle while work
// is waiting. The bound is the cost of an ideal schedule that achieves all of these maxima at once.
func (s Scenario) leastCost(hours float64, until record.Millis) float64 {
	nodes := slices.SortedFunc(slices.Values(s.nodes), func(x, y machine) int {
		return cmp.Compare(x.rate(), y.rate())
	})
	var changes []change
	for _, j := range s.jobs {
		changes = append(changes, change{at: j.At, work: float64(j.Takes) * float64(j.Tasks)})
	}
	for rank, m := range nodes {
		for _, w := range m.windows {
			if w.From < until {
				changes = append(changes, change{at: w.From, speed: m.speed(), rank: rank},
					change{at: min(w.Until, until), speed: -m.speed(), rank: rank})
			}
		}
	}
	slices.SortFunc(changes, func(x, y change) int { return cmp.Compare(x.at, y.at) })
	cost, before := 0.0, 0.0
	for rank, m := range nodes {
		done := min(mostWork(changes, rank), hours)
		cost, before = cost+m.rate()*(done-before), done
	}
	return cost / hours
}

// mostWork returns the most hours of work that the cheapest nodes can complete. It uses only the nodes whose position
// in price order is at most the given rank.
func mostWork(changes []change, rank int) float64 {
	var waiting, speed, done float64
	last := Epoch
	for _, c := range changes {
		if c.rank <= rank {
			did := min(waiting, speed*float64(c.at-last))
			waiting, speed, done, last = waiting-did+c.work, speed+c.speed, done+did, c.at
		}
	}
	return done / float64(hour)
}

func (m machine) speed() float64 { return float64(m.device.Speed) / 1000 }

// rate returns m's ask in credits per hour of reference-GPU work, without rounding.
func (m machine) rate() float64 { return float64(m.ask) / float64(record.Credit) / m.speed() }
