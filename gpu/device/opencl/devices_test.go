package opencl

import (
	"testing"
	"time"
)

func TestDeviceIsNamedAfterItsBoard(t *testing.T) {
	for board, want := range map[string]string{
		"Radeon RX 7900 XTX\x00": "Radeon RX 7900 XTX", "\x00": "gfx1100", "": "gfx1100",
	} {
		properties := map[uintptr]string{deviceName: "gfx1100\x00", deviceBoardNameAMD: board}
		d := describe("test", func(property uintptr) []byte { return []byte(properties[property]) })
		if d.Name != want {
			t.Errorf("with the board name %q, the device is called %q, want %q", board, d.Name, want)
		}
	}
}

func TestAppleSiliconProfilesInClockTicks(t *testing.T) {
	const ticks = 24_000_000
	for system, want := range map[[2]string]time.Duration{
		{"darwin", "arm64"}: time.Second, {"darwin", "amd64"}: ticks, {"linux", "arm64"}: ticks,
	} {
		if got := profiledTime(ticks, system[0], system[1]); got != want {
			t.Errorf("on %v, %d ticks are %v, want %v", system, ticks, got, want)
		}
	}
}
