package gguf

import (
	"errors"
	"math"
	"testing"
)

func TestMXFP4KeepsItsWeightsAtEveryScale(t *testing.T) {
	block := []byte("?\xf0\xe1\xd2\xc3\xb4\xa5\x96\x87\x78\x69\x5a\x4b\x3c\x2d\x1e\x0f")
	e2m1 := []float64{0, 0.5, 1, 1.5, 2, 3, 4, 6, 0, -0.5, -1, -1.5, -2, -3, -4, -6}
	for exponent := range 256 {
		block[0] = byte(exponent)
		converted, err := appendMXFP4AsQ50(nil, block)
		if errors.Is(err, ErrFormat) != (exponent > 143) {
			t.Fatalf("exponent %d: %v", exponent, err)
		}
		decoded := MXFP4.floats(nil, block)
		for i, got := range Q50.floats(nil, converted) {
			want := math.Ldexp(e2m1[min(i, 31-i)], exponent-127)
			if float64(decoded[i]) != want || math.Abs(float64(got)-want) >= 0x1p-24 {
				t.Fatalf("exponent %d: weight %d is %v and then %v, want %v", exponent, i, decoded[i], got, want)
			}
		}
	}
}
