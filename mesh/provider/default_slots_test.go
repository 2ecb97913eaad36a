package provider

import (
	"runtime"
	"testing"

	"idlemesh/ledger/record"
)

func TestDefaultSlotsFollowGPUMemory(t *testing.T) {
	threads := uint32(runtime.NumCPU())
	for _, tc := range []struct {
		device record.Device
		want   uint32
	}{
		{record.Device{Backend: "cuda", VRAM: 2 << 30}, 1},
		{record.Device{Backend: "opencl", VRAM: 7 << 30}, 1},
		{record.Device{Backend: "cuda", VRAM: 22 << 30}, min(threads, 5)},
		{record.Device{Backend: "cpu", VRAM: 2 << 30}, threads},
		{record.Device{Backend: "simulated", VRAM: 2 << 30, Simulated: true}, threads},
	} {
		if got := defaultSlots(tc.device); got != tc.want {
			t.Errorf("%+v has %d slots, want %d", tc.device, got, tc.want)
		}
	}
}
