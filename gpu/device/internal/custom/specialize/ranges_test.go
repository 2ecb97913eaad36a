package specialize

import (
	"math"
	"math/rand/v2"
	"testing"

	"idlemesh/gpu/device/internal/custom/ir"
)

// sample returns a span whose ends are mostly near the edges of the types, and a value in it.
func sample(random *rand.Rand, t ir.Type) (span, uint64) {
	edges := []int64{0, 0, 0, 31, 63, 1000, -1000, 1 << 16, 1 << 30, 1 << 31, -1 << 31, 1 << 32, 1 << 62, math.MinInt64}
	number := func() int64 { return t.Signed(uint64(edges[random.IntN(len(edges))] + random.Int64N(7) - 3)) }
	value := number()
	s := span{value, value}
	for range random.IntN(3) {
		other := number()
		s = s.union(span{other, other})
	}
	return s, t.Wrap(uint64(value))
}

func (s span) has(t ir.Type, bits uint64) bool { return span{t.Signed(bits), t.Signed(bits)}.within(s) }

func TestSpansHoldEveryResult(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 1))
	for i := range 100_000 {
		typ := ir.I64 + ir.Type(i%2)
		x, a := sample(random, typ)
		y, b := sample(random, typ)
		for op := ir.Add; op <= ir.Popcnt; op++ {
			if op >= ir.Div && op <= ir.RemU && b == 0 {
				continue
			}
			result := ir.Evaluate(op, typ, typ, a, b)
			if got := spanOf(op, typ, x, y); !got.has(typ, result) {
				t.Fatalf("operation %d of %v on %v and %v: %v lacks %#x", op, typ, x, y, got, result)
			}
		}
		for test := ir.Equal; test <= ir.AtMostU; test++ {
			if left, right := given(test, ir.Holds(test, typ, a, b), x, y); !left.has(typ, a) || !right.has(typ, b) {
				t.Fatalf("test %d of %#x in %v and %#x in %v leaves %v and %v", test, a, x, b, y, left, right)
			}
		}
	}
}
