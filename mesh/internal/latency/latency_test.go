package latency_test

import (
	"math"
	"slices"
	"testing"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/internal/latency"
)

// plane places hosts on a plane whose unit is a millisecond of round trip. The first four are gateways.
var plane = [][2]float64{{0, 0}, {100, 0}, {0, 100}, {100, 100}, {10, 10}, {90, 20}, {50, 50}, {20, 85}}

func distance(a, b [2]float64) time.Duration {
	return time.Duration(math.Hypot(a[0]-b[0], a[1]-b[1]) * float64(time.Millisecond))
}

func planeSamples() map[record.NodeID]latency.Samples {
	all := map[record.NodeID]latency.Samples{}
	for g := range 4 {
		all[idOf(g)] = latency.Samples{}
		for host, at := range plane {
			all[idOf(g)][idOf(host)] = distance(plane[g], at)
		}
	}
	return all
}

func TestRankOrdersByDistanceFromUser(t *testing.T) {
	m, user := new(latency.Map).Update(planeSamples()), latency.Samples{}
	for g := range 4 {
		user[idOf(g)] = distance(plane[g], [2]float64{80, 10})
	}
	var got []int
	for _, e := range m.Rank(user, []record.NodeID{idOf(99), idOf(4), idOf(5), idOf(6), idOf(7)}) {
		got = append(got, hostOf(e.Node))
	}
	if want := []int{5, 6, 4, 7, 99}; !slices.Equal(got, want) {
		t.Errorf("the order is %v, want %v", got, want)
	}
}

func TestEstimateReplacesMissingSample(t *testing.T) {
	samples := planeSamples()
	delete(samples[idOf(0)], idOf(5))
	got, ok := new(latency.Map).Update(samples).Between(idOf(0), idOf(5))
	if want := distance(plane[0], plane[5]); !ok || (got-want).Abs() > want/5 {
		t.Errorf("the estimate is %v, %v; want about %v", got, ok, want)
	}
}

func TestProviderMovesOnlyItself(t *testing.T) {
	before, samples := new(latency.Map).Update(planeSamples()), planeSamples()
	for g, lie := range []time.Duration{1, latency.MaxRTT, -5, math.MaxInt64} {
		samples[idOf(g)][idOf(4)] = lie
	}
	for _, after := range []*latency.Map{before.Update(samples), new(latency.Map).Update(samples)} {
		for host := 1; host < len(plane); host++ {
			was, _ := before.Between(idOf(0), idOf(host))
			if is, ok := after.Between(idOf(0), idOf(host)); !ok || is < 0 || (is != was) != (host == 4) {
				t.Errorf("the estimate for host %d went from %v to %v", host, was, is)
			}
		}
	}
}

func TestNoSamplesGiveNoEstimates(t *testing.T) {
	for _, m := range []*latency.Map{{}, new(latency.Map).Update(nil), new(latency.Map).Update(planeSamples())} {
		got := m.Rank(latency.Samples{idOf(0): -1, idOf(99): 1}, []record.NodeID{idOf(5), idOf(4)})
		if !slices.Equal(got, []latency.Estimate{{Node: idOf(5)}, {Node: idOf(4)}}) {
			t.Errorf("Rank = %v", got)
		}
	}
}

func BenchmarkUpdate(b *testing.B) {
	samples := map[record.NodeID]latency.Samples{}
	at := func(host int) [2]float64 { return [2]float64{float64(host * 37 % 211), float64(host * 59 % 199)} }
	for g := range 10 {
		samples[idOf(g)] = latency.Samples{}
		for host := range 5010 {
			samples[idOf(g)][idOf(host)] = distance(at(g), at(host))
		}
	}
	for name, m := range map[string]*latency.Map{"first": {}, "unchanged": new(latency.Map).Update(samples)} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				m.Update(samples)
			}
		})
	}
}
