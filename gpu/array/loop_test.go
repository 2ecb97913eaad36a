package array_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"idlemesh/gpu/array"
)

func blend(x *float32, i int32, all []float32) { *x = *x/2 + all[(int(i)+1)%len(all)]/4 }

// drawStep returns a step whose results are random operations on its state, including views of it and the state itself.
func drawStep(seed uint64, n int) array.StepFunc {
	source, matrix := array.Linspace(0, 1, 400).AsType(array.Float32), array.Eye(n).Mul(0.5).Add(0.01)
	return func(t *array.Array, state []*array.Array) (next, kept []*array.Array) {
		random, all := rand.New(rand.NewPCG(seed, 0)), slices.Clone(state)
		pick := func() *array.Array { return all[random.IntN(len(all))] }
		operations := []func() *array.Array{
			func() *array.Array { return pick().Add(pick()).Mul(0.5) },
			func() *array.Array { return pick().Sub(source.At(t)).Tanh() },
			func() *array.Array { return pick().At("::-1") },
			func() *array.Array { return pick().With(pick().At(0), -1) },
			func() *array.Array { return matrix.MatMul(pick()).Tanh() },
			func() *array.Array { return pick().Mean().BroadcastTo(n) },
			func() *array.Array { return array.Map(blend, pick(), array.Iota(n), pick()) },
			func() *array.Array { return array.Map(blend, pick(), t, []float32{1, 2, 3}) },
			func() *array.Array { return array.Ones(n) },
		}
		for range random.IntN(8) {
			all = append(all, operations[random.IntN(len(operations))]())
		}
		for range state {
			next = append(next, pick())
		}
		return next, []*array.Array{pick().At(0), pick().Greater(0.1), t}[:random.IntN(4)]
	}
}

func TestScanEqualsItsLoop(t *testing.T) {
	for seed := range uint64(150) {
		random := rand.New(rand.NewPCG(seed, 1))
		n, steps := 1+random.IntN(9), 1+random.IntN(150)
		step, start := drawStep(seed, n), []*array.Array{}
		for i := range 1 + random.IntN(3) {
			start = append(start, array.Linspace(float64(i), -1, n))
		}
		final, kept := array.Scan(steps, start, step)
		state, rows := slices.Clone(start), make([][]*array.Array, len(kept))
		for i, a := range state {
			state[i] = a.AsType(array.Float32)
		}
		for i := range steps {
			var results []*array.Array
			state, results = step(array.Full(i).AsType(array.Int32), state)
			for j, a := range results {
				rows[j] = append(rows[j], a)
			}
			for j, a := range state {
				state[j] = a.AsType(array.Float32)
			}
		}
		for _, list := range rows {
			state = append(state, array.Stack(0, list...))
		}
		for i, have := range append(final, kept...) {
			want := state[i]
			if !slices.Equal(must(have.Float64s()), must(want.Float64s())) || !slices.Equal(have.Shape(), want.Shape()) {
				t.Fatalf("seed %d: array %d is %v, want %v", seed, i, have, want)
			}
		}
	}
}

func TestScanRefusesWhatOneCallCannotRecord(t *testing.T) {
	var leaked *array.Array
	sums := array.NewSums(3)
	scan := func(step func(x *array.Array) *array.Array) *array.Array {
		final, _ := array.Scan(100, []*array.Array{array.Zeros(3)},
			func(_ *array.Array, state []*array.Array) (next, _ []*array.Array) {
				leaked = state[0].Add(1)
				return []*array.Array{step(state[0])}, nil
			})
		return final[0]
	}
	scan(func(x *array.Array) *array.Array { return x })
	other := leaked
	for want, have := range map[string]*array.Array{
		"a step can neither read":          scan(func(x *array.Array) *array.Array { return x.At(x.Greater(0)) }),
		"float32 [3] before a step":        scan(func(x *array.Array) *array.Array { return x.At("1:") }),
		"float64 [3] after it":             scan(func(x *array.Array) *array.Array { return x.AsType(array.Float64) }),
		"must return what is needed later": leaked.Sum(),
		"an array of another Scan's step":  scan(func(x *array.Array) *array.Array { return x.Add(other) }),
		"pass it to Scan after the step": scan(func(*array.Array) *array.Array {
			return array.Map(countAndFail, array.Iota(3), sums)
		}),
		"would get the same numbers": scan(func(x *array.Array) *array.Array { return x.Add(array.NewRandom(1).Normal(3)) }),
	} {
		if err := array.Eval(have); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("the error is %v, want %s", err, want)
		}
	}
}
