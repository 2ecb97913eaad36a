package record_test

import (
	"testing"

	"idlemesh/ledger/record"
)

func TestSpeedForAClass(t *testing.T) {
	for name, tc := range map[string]struct {
		flops, bandwidth          uint64
		speed, memory, arithmetic uint32
	}{
		"RTX 4090":              {60e12, 1000e9, 2000, 2000, 3000},
		"A100":                  {20e12, 1900e9, 1000, 3800, 1000},
		"slowed by a challenge": {20e12, 1900e9, 500, 1900, 500},
		"a forged bandwidth":    {20e12, 1e18, 1000, 4000, 1000},
	} {
		a, p := record.Advert{Device: record.Device{Speed: tc.speed}}, record.DefaultParams()
		if got := a.SpeedFor(record.MemoryBound, p); got != tc.speed {
			t.Errorf("%s: %d without a benchmark", name, got)
		}
		a.Bench = &record.Signed[record.Bench]{Value: record.Bench{FLOPS: tc.flops, Bandwidth: tc.bandwidth}}
		got := [...]uint32{a.SpeedFor(0, p), a.SpeedFor(record.MemoryBound, p), a.SpeedFor(record.ComputeBound, p)}
		if want := [...]uint32{tc.speed, tc.memory, tc.arithmetic}; got != want {
			t.Errorf("%s: got %v, want %v", name, got, want)
		}
	}
}
