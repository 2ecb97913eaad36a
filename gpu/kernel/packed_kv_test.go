package kernel

import (
	"math"
	"testing"
)

func TestToHalfRoundsToNearestEvenAndSaturates(t *testing.T) {
	value := func(h uint16) float32 { return Half([]byte{byte(h), byte(h >> 8)}) }
	for h := range uint16(0x7bff) {
		tie := (value(h) + value(h+1)) / 2
		for v, want := range map[float32]uint16{
			value(h): h, math.Nextafter32(tie, 0): h, tie: (h + 1) &^ 1, math.Nextafter32(tie, 1e9): h + 1,
		} {
			if got, negative := ToHalf(v), ToHalf(-v); got != want || negative != want|0x8000 {
				t.Fatalf("±%v gives %#x and %#x, want %#x", v, got, negative, want)
			}
		}
	}
	for v, want := range map[float64]uint16{65520: 0x7bff, math.Inf(-1): 0xfbff, math.NaN(): 0x7e00} {
		if got := ToHalf(float32(v)); got != want {
			t.Errorf("%v gives %#x, want %#x", v, got, want)
		}
	}
}
