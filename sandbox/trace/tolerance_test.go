package trace

import (
	"encoding/binary"
	"math"
	"testing"
)

func encode[T int32 | float32](values ...T) []byte {
	b, _ := binary.Append(nil, binary.LittleEndian, values) // Both element types have a fixed size.
	return b
}

func TestFloatsAreComparedByReadSize(t *testing.T) {
	for name, tc := range map[string]struct {
		weights []byte
		within  bool
	}{
		"close":     {encode[float32](1.0001, 2), true},
		"far":       {encode[float32](1.001, 2), false},
		"NaN":       {encode(float32(math.NaN()), 2), false},
		"truncated": {encode[float32](1), false},
	} {
		c := Comparison{}
		c.NoteRounding(0x1p-16)
		for step := range uint64(1000) {
			c.AddRead(step, encode[float32](5), encode[float32](5))
		}
		c.AddRead(1000, tc.weights, encode[float32](1, 2))
		if c.Excess(nil) <= 1 != tc.within {
			t.Errorf("%s: the excess is %v", name, c.Excess(nil))
		}
	}
}

func TestTokensMayDifferAsInTheControlRun(t *testing.T) {
	const tokens = 10_000
	for _, tc := range []struct {
		wrong, wrongInControl int32
		within                bool
	}{{5, 0, true}, {10, 0, false}, {1000, 1000, true}, {3500, 1000, false}} {
		c, control := Comparison{}, Comparison{}
		for i := range int32(tokens) {
			token := func(wrong int32) []byte {
				if i < wrong {
					return encode(i + 1)
				}
				return encode(i)
			}
			c.AddRead(uint64(i), token(tc.wrong), token(0))
			control.AddRead(uint64(i), token(tc.wrong), token(tc.wrongInControl))
		}
		if excess := c.Excess(control); excess <= 1 != tc.within {
			t.Errorf("%+v: the excess is %v", tc, excess)
		}
	}
}
