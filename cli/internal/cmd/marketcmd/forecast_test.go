package marketcmd

import (
	"testing"

	"idlemesh/mesh/market"
	"idlemesh/mesh/wire"
)

func TestDurationCoversTheNodesThatFit(t *testing.T) {
	work := &Work{Kernels: 120e9, Fuel: 4e9} // The kernels take two minutes on the reference GPU.
	offers := []wire.NodeOffer{
		{Time: 30_000},
		{Time: 600_000, Why: []string{market.Busy.Explain()}},
		{Time: 1_000, Why: []string{market.TooSmall.Explain()}},
	}
	for shards, want := range map[uint32][2]float64{0: {64, 1204}, 2: {32, 602}, 4: {32, 602}} {
		if got := work.duration(offers, shards); got == nil || *got != want {
			t.Errorf("%d shards take %v, want %v", shards, got, want)
		}
	}
	if work.duration(offers[2:], 1) != nil || (*Work)(nil).duration(offers, 1) != nil {
		t.Error("a job without a node or without known work has a duration")
	}
}
