package marketsim

import (
	"cmp"
	"slices"

	"idlemesh/ledger/record"
)

// A change is a job that comes, or a window that opens or closes.
type change struct {
	at    record.Millis
	work  float64 // ms of the reference GPU
	speed float64 // gained or lost, in reference GPUs
	rank  int     // of the node, by rate
}

// leastCost is a lower bound on Outcome.Cost for every schedule that does so many hours of work
// until then, even one that knows the future, and splits and moves tasks for nothing.
//
// No schedule has more done by the k cheapest nodes than they do by never idling while any work has
// come. So none is cheaper than one that reaches this for every k at once.
func (s Scenario) leastCost(hours float64, until record.Millis) float64 {
	nodes := slices.SortedFunc(slices.Values(s.nodes), func(x, y machine) int { return cmp.Compare(x.rate(), y.rate()) })
	var changes []change
	for _, j := range s.jobs {
		changes = append(changes, change{at: j.At, work: float64(j.Takes) * float64(j.Tasks)})
	}
	for rank, m := range nodes {
		for _, w := range m.windows {
			if w.From < until {
				changes = append(changes, change{at: w.From, speed: m.speed(), rank: rank}, change{at: min(w.Until, until), speed: -m.speed(), rank: rank})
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

// mostWork is the hours of work that the nodes up to a rank can do.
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

// rate is m's ask in credits for an hour of work, not rounded.
func (m machine) rate() float64 { return float64(m.ask) / float64(record.Credit) / m.speed() }
