// Package marketsim is a discrete-event simulator that runs package market and baseline schedulers on workload
// traces.
//
// The same trace and seed always give the same result, and simulations share no mutable state. Each node has one
// device and asks its true cost. All tasks have the same tenant. Except in Experiment.CompareTiers, they also have
// the same tier and resume from their last snapshot. Network latency is zero.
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
	// drainTime is how long the simulation continues after the last job arrives.
	drainTime = 14 * day
)

// A Scenario is a trace combined with the nodes and estimates generated from one seed.
type Scenario struct {
	Until record.Millis // arrival time of the last job

	nodes []machine
	jobs  []arrival
}

type machine struct {
	id            record.NodeID
	device        record.Device
	ask           record.Amount
	windows       []record.Window
	advertisesEnd bool // the node advertises when its window will end
}

type arrival struct {
	Job
	ref      record.Ref
	estimate record.Work // noisy estimate; schedulers do not see the true work
}

// Draw generates a scenario with the given number of nodes. The load parameter is the ratio of the jobs' work to the
// nodes' capacity, and Draw scales the arrival times to reach it. A load of zero keeps the trace's original times.
func (t Trace) Draw(seed uint64, nodes int, load float64) (Scenario, error) {
	if len(t.Jobs) < 2 || t.Jobs[len(t.Jobs)-1].At == 0 || len(t.Machines) == 0 {
		return Scenario{},
			errors.New("a trace needs at least one machine, and at least two jobs that arrive at different times")
	}
	r, s := rand.New(rand.NewPCG(seed, 0)), Scenario{}
	for i := range nodes {
		m := machine{id: sha256.Sum256(fmt.Append(nil, "node", i)), advertisesEnd: r.IntN(2) == 0,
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
		if length = s.timeToOffer(work / load); length >= maxArrivalSpan {
			return s, fmt.Errorf("%d nodes would need over %d simulated days for these jobs at load %g; "+
				"use more nodes or fewer jobs",
				nodes, maxArrivalSpan/day, load)
		}
	}
	for i, j := range t.Jobs {
		j.At = Epoch + record.Millis(record.MulDiv(uint64(j.At), uint64(length), uint64(last)))
		s.jobs = append(s.jobs, arrival{
			j, sha256.Sum256(fmt.Append(nil, "job", i)),
			record.Work(float64(j.Takes) * 1e6 * math.Exp(.4*r.NormFloat64())),
		})
	}
	s.Until = Epoch + length
	return s, nil
}

// maxArrivalSpan limits the period over which jobs arrive.
const maxArrivalSpan = 180 * day

// The repeat method repeats the availability pattern until the simulation ends. It starts at the given offset into
// the pattern.
func (a Availability) repeat(offset record.Millis) (all []record.Window) {
	for base := Epoch - offset; base < Epoch+maxArrivalSpan+drainTime; base += a.Length {
		for _, w := range a.Windows {
			w = record.Window{From: max(base+w.From, Epoch), Until: base + w.Until}
			if w.From < w.Until {
				all = extend(all, w)
			}
		}
	}
	return all
}

// extend appends a later window, merging it with the last one if they are adjacent.
func extend(all []record.Window, w record.Window) []record.Window {
	if n := len(all); n > 0 && all[n-1].Until == w.From {
		all[n-1].Until = w.Until
		return all
	}
	return append(all, w)
}

// The offered method returns how much work the machine can do before the given time. Work is measured in milliseconds
// on the reference GPU.
func (m machine) offered(until record.Millis) (work float64) {
	for _, w := range m.windows {
		work += float64(max(min(w.Until, until)-w.From, 0))
	}
	return work * m.speed()
}

func (s Scenario) timeToOffer(work float64) record.Millis {
	low, high := record.Millis(0), maxArrivalSpan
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
