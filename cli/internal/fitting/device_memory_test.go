package fitting

import (
	"testing"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

func TestARoughEstimateIsReservedWithAMargin(t *testing.T) {
	offers := []wire.NodeOffer{
		{Device: record.Device{Backend: "cuda", VRAM: 22 << 30}},
		{Device: record.Device{Backend: "opencl", VRAM: 7 << 30}},
		{Device: record.Device{Backend: "cpu", VRAM: 64 << 30}},
	}
	for _, c := range []struct {
		name           string
		estimate, want uint64 // GiB
	}{
		{"unknown", 0, 0},
		{"fits in a slot", 2, 0},
		{"least margin", 3, 4},
		{"a quarter more", 8, 10},
		{"nearly fills the largest GPU", 20, 21},
		{"fits only a CPU", 30, 0},
	} {
		if got := ReservationFor(c.estimate<<30, offers); got != c.want<<30 {
			t.Errorf("%s: reserved %d MiB, want %d GiB", c.name, got>>20, c.want)
		}
	}
}

func TestGrowthOfAServiceLeavesRoomForADesktop(t *testing.T) {
	offers := []wire.NodeOffer{{Device: record.Device{Backend: "cuda", VRAM: 24 << 30}}}
	for _, c := range []struct{ estimate, growth, want uint64 }{{1, 0, 0}, {2, 6, 10}, {16, 30, 21}, {22, 6, 23}} {
		if got := ReservationWithGrowth(c.estimate<<30, c.growth<<30, offers); got != c.want<<30 {
			t.Errorf("%+v: reserved %d MiB", c, got>>20)
		}
	}
}
