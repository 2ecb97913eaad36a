package array

import (
	"math"
	"testing"
)

func TestHalfRoundsToNearestEven(t *testing.T) {
	const infinity = 0x7c00
	if fromHalf(0x3c00) != 1 || fromHalf(1) != 0x1p-24 || fromHalf(0xfbff) != -65504 || toHalf(65520) != infinity {
		t.Fatal("a known value is wrong")
	}
	for h := range uint16(infinity - 1) {
		low, high := fromHalf(h), fromHalf(h+1)
		middle := (low + high) / 2
		have := [...]uint16{toHalf(low), toHalf(math.Nextafter32(middle, 0)), toHalf(middle),
			toHalf(math.Nextafter32(middle, high)), toHalf(-high)}
		if want := [...]uint16{h, h, h + h&1, h + 1, 0x8000 | (h + 1)}; have != want {
			t.Fatalf("between %v and %v: %#x, want %#x", low, high, have, want)
		}
	}
}
