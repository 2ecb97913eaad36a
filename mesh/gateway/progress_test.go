package gateway

import (
	"testing"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

func TestOnlyLargeKernelsFarBelowTheAdvertAreSlow(t *testing.T) {
	const s, minute = 1e9, uint64(time.Minute)
	for name, tc := range map[string]struct {
		did  wire.Activity
		want bool
	}{
		"at its speed":        {wire.Activity{Work: 30 * s, Busy: minute}, false},
		"a fifth of it":       {wire.Activity{Work: 6 * s, Busy: minute}, false},
		"a fiftieth of it":    {wire.Activity{Work: 0.6 * s, Busy: minute, Fuel: 1e6}, true},
		"too early to tell":   {wire.Activity{Work: 1, Busy: minute / 4}, false},
		"shared by eight":     {wire.Activity{Work: 0.6 * s, Busy: minute, Sharing: 8}, false},
		"sleeps or waits":     {wire.Activity{Ticks: minute}, false},
		"spins":               {wire.Activity{Fuel: 60 * s}, false},
		"40 µs for each call": {wire.Activity{Work: 1.5e6, Busy: minute, Fuel: 1.5e6 * 100}, false},
	} {
		if got := isSlow(tc.did, record.Device{Speed: 500}); got != tc.want {
			t.Errorf("%s: slow is %v", name, got)
		}
	}
}

func TestSlowRunIsProvenOnlyByTheSameWorkOnALikeDevice(t *testing.T) {
	gpu := record.Device{Backend: "cuda", Speed: 500}
	larger := gpu
	larger.VRAM++
	first := slowRun{device: gpu, did: wire.Activity{Work: 1e9, Busy: 100e9}}
	for name, tc := range map[string]struct {
		did    wire.Activity
		device record.Device
		want   bool
	}{
		"much faster":     {wire.Activity{Work: 1e9, Busy: 2e9}, gpu, true},
		"as slow":         {wire.Activity{Work: 1e9, Busy: 50e9}, gpu, false},
		"less work":       {wire.Activity{Work: 1e8, Busy: 2e8}, gpu, false},
		"a faster advert": {wire.Activity{Work: 1e9, Busy: 10e9}, record.Device{Backend: "cuda", Speed: 5000}, false},
		"another backend": {wire.Activity{Work: 1e9, Busy: 2e9}, record.Device{Backend: "cpu", Speed: 500}, false},
		"more memory":     {wire.Activity{Work: 1e9, Busy: 2e9}, larger, false},
	} {
		if got := first.provenBy(tc.did, tc.device); got != tc.want {
			t.Errorf("%s: proven is %v", name, got)
		}
	}
}

func TestPatienceGrowsWithInputsAndSharing(t *testing.T) {
	var a attempt
	a.Body.Module.Size = 60 * minTransferRate
	for want, did := range map[time.Duration]wire.Activity{
		0:                            {},
		stagingLimit + 3*time.Minute: {Stage: wire.Staging},
		2 * stallLimit:               {Stage: wire.Running, Sharing: 2},
	} {
		if got := a.patience(did, 3); got != want {
			t.Errorf("%+v may last for %v, want %v", did, got, want)
		}
	}
}
