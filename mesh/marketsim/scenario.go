// Package marketsim runs the market's own code in virtual time over traces, beside other
// schedulers.
//
// Equal traces and seeds give equal results. Nodes have one device each and ask what it costs
// them; tasks are of one tenant and tier, and go on from their last snapshot. The network takes no time.
package marketsim

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"

	"idlemesh/ledger/record"
)

const (
	minute record.Millis = 60_000
	hour                 = 60 * minute
	day                  = 24 * hour
	// Epoch is when every scenario begins: a Monday at midnight, UTC.
	Epoch record.Millis = 1_704_067_200_000
	// overtime is how long nodes go on after the last job has come.
	overtime = 14 * day
)

// A Scenario is a trace and what a seed adds to it.
type Scenario struct {
	Until record.Millis // the last job comes

	nodes []machine
	jobs  []arrival
}

type machine struct {
	id       record.NodeID
	device   record.Device
	ask      record.Amount
	windows  []record.Window
	calendar bool // it advertises when its window ends
}

type arrival struct {
	Job
	ref      record.Ref
	estimate record.Work // which is all that schedulers know
}

// Draw makes a scenario of so many nodes. Jobs come so fast that their work is load times what
// the nodes offer meanwhile; zero keeps the trace's own times.
func (t Trace) Draw(seed uint64, nodes int, load float64) (Scenario, error) {
	if len(t.Jobs) < 2 || t.Jobs[len(t.Jobs)-1].At == 0 || len(t.Machines) == 0 {
		return Scenario{}, errors.New("a trace needs a machine, and jobs that come at two times at least")
	}
	r, s := rand.New(rand.NewPCG(seed, 0)), Scenario{}
	for i := range nodes {
		m := machine{id: sha256.Sum256(fmt.Append(nil, "node", i)), calendar: r.IntN(2) == 0,
			device: record.Device{Speed: []uint32{500, 1000, 1000, 2000}[r.IntN(4)]}}
		m.ask = record.Amount(min(200*math.Exp(.35*r.NormFloat64()), 440) * float64(m.device.Speed))
		a := t.Machines[r.IntN(len(t.Machines))]
		m.windows = a.repeat(record.Millis(r.Int64N(int64(a.Length))))
		s.nodes = append(s.nodes, m)
	}
	last, work := t.Jobs[len(t.Jobs)-1].At, 0.0
	for _, j := range t.Jobs {
		work += float64(j.Takes) * float64(j.Tasks)
	}
	length := last
	if load > 0 {
		if length = s.timeToOffer(work / load); length >= longest {
			return s, fmt.Errorf("%d nodes need over %d days for these jobs at load %g: take more nodes or fewer jobs", nodes, longest/day, load)
		}
	}
	for i, j := range t.Jobs {
		j.At = Epoch + record.Millis(record.MulDiv(uint64(j.At), uint64(length), uint64(last)))
		s.jobs = append(s.jobs, arrival{j, sha256.Sum256(fmt.Append(nil, "job", i)), record.Work(float64(j.Takes) * 1e6 * math.Exp(.4*r.NormFloat64()))})
	}
	s.Until = Epoch + length
	return s, nil
}

// longest bounds the time over which jobs come.
const longest = 180 * day

// repeat lays an availability end to end, beginning at offset.
func (a Availability) repeat(offset record.Millis) (all []record.Window) {
	for base := Epoch - offset; base < Epoch+longest+overtime; base += a.Length {
		for _, w := range a.Windows {
			w = record.Window{From: max(base+w.From, Epoch), Until: base + w.Until}
			if w.From < w.Until {
				all = extend(all, w)
			}
		}
	}
	return all
}

// extend adds a later window, joined with the last where they touch.
func extend(all []record.Window, w record.Window) []record.Window {
	if n := len(all); n > 0 && all[n-1].Until == w.From {
		all[n-1].Until = w.Until
		return all
	}
	return append(all, w)
}

// offered is the work that m can do until then, in milliseconds of the reference GPU.
func (m machine) offered(until record.Millis) (work float64) {
	for _, w := range m.windows {
		work += float64(max(min(w.Until, until)-w.From, 0))
	}
	return work * m.speed()
}

func (s Scenario) timeToOffer(work float64) record.Millis {
	low, high := record.Millis(0), longest
	for high-low > 1000 {
		mid, sum := (low+high)/2, 0.0
		for _, m := range s.nodes {
			sum += m.offered(Epoch + mid)
		}
		if sum < work {
			low = mid
		} else {
			high = mid
		}
	}
	return high
}

func byRate(x, y machine) int { return cmp.Compare(x.device.Rate(x.ask), y.device.Rate(y.ask)) }
