package array_test

import (
	"fmt"
	"math"
	"runtime"
	"strings"
	"testing"

	"idlemesh/gpu/array"
)

// The tests in this file cover the rule of docs/array-results.md.

func TestWhatAWrapDoesFollowsTheOriginOfItsIntegers(t *testing.T) {
	const large = 2_000_000_000
	file64 := load(t, npyFile("<i8", "False", "(2,)", []int64{large, 3}))
	file32 := load(t, npyFile("<i4", "False", "(2,)", []int32{large, 3}))
	operations := map[string]func(x *array.Array) *array.Array{
		"Add":       func(x *array.Array) *array.Array { return x.Add(x) },
		"Pow":       func(x *array.Array) *array.Array { return x.Pow(3) },
		"MatMul":    func(x *array.Array) *array.Array { return x.MatMul(x) },
		"AddAt":     func(x *array.Array) *array.Array { return x.AddAt(x, vector(0, 0)) },
		"ShiftLeft": func(x *array.Array) *array.Array { return x.ShiftLeft(1) },
		"Mul": func(x *array.Array) *array.Array { // The origin must survive the other operations.
			moved := array.Where(x.Greater(3), x.Flip(0).Sort(0).Abs(), 0).With(5, 1).Pad(0, 1, 1).CumMax(0)
			return moved.FloorDiv(3).BitOr(1).Maximum(large).Max().Mul(2)
		},
	}
	for name, operation := range operations {
		for origin, c := range map[string]struct {
			x                 *array.Array
			fails, hasANotice bool
		}{
			"int64 file":           {x: file64, fails: true},
			"table":                {x: load(t, []byte("2000000000\n3\n")).Reshape(2), fails: true},
			"int32 and int64 file": {x: file32.Minimum(file64), fails: true},
			"slice of int":         {x: vector(large, 3), hasANotice: true},
			"int32 and int":        {x: file32.Minimum(vector(large)), hasANotice: true},
			"int32 file":           {x: file32},
			"slice of int32":       {x: vector[int32](large, 3)},
			"converted":            {x: file64.AsType(array.Int32)},
		} {
			var err error
			notices := noticesOf(t, func() { err = operation(c.x).Err() })
			fails := strings.Contains(fmt.Sprint(err), name+": the result does not fit in int32")
			if fails != c.fails || !fails && err != nil || strings.Contains(notices, name+": ") != c.hasANotice {
				t.Errorf("%s of %s: the error is %v, and the notices are %q", name, origin, err, notices)
			}
		}
	}
}

func TestOnlyTheFirstWrapGetsANoticeWithItsLine(t *testing.T) {
	var line int
	notices := noticesOf(t, func() {
		x := vector(1<<30, -1<<30)
		x = x.Sub(x).Add(x).Mod(1000).Add(x).FloorDiv(7).Mul(7) // The bounds allow wraps that do not happen.
		_, _, line, _ = runtime.Caller(0)
		x = x.Mul(4)
		x.Mul(1 << 30)
	})
	want := fmt.Sprintf("array: results_test.go:%d: Mul: the result wraps", line+1)
	if !strings.HasPrefix(notices, want) || strings.Count(notices, "\n") != 1 {
		t.Errorf("the notices are %q, want one that begins with %q", notices, want)
	}
}

func TestNotices(t *testing.T) {
	times := load(t, npyFile("<i8", "False", "(2,)", []int64{1_700_000_001, 1_700_000_002}))
	mask := vector(true, false)
	for i, c := range []struct {
		do   func() *array.Array
		want string
	}{
		{func() *array.Array { return times.Sub(times.Mean()) }, "Mean: a file's integers beyond 2^24 are rounded"},
		{func() *array.Array { return times.Sub(times.Min()).Div(60) }, ""},
		{func() *array.Array { return times.AsType(array.Float32).Add(times.Std()) }, ""},
		{func() *array.Array { return load(t, npyFile("<f8", "False", "()", []float64{1e300})) }, "Load: 1e+300 is beyond"},
		{func() *array.Array { return vector(1e-300) }, "the range of float32, and becomes 0"},
		{func() *array.Array { return vector(0, math.Inf(1), math.NaN()) }, ""},
		{func() *array.Array { return vector(must(vector(100).Exp().Item())) }, "Item: an element is infinite"},
		{func() *array.Array { return vector(must(vector(88).Exp().Item())) }, ""},
		{func() *array.Array { return mask.Sub(mask) }, "Sub: NumPy refuses this for booleans"},
		{func() *array.Array { return mask.Sub(1) }, ""},
		{func() *array.Array { return vector(0, -1).OneHot(2) }, "gives a row of zeros"},
		{func() *array.Array { return vector(9, 1).At("1:").OneHot(2) }, ""},
	} {
		var err error
		notices := noticesOf(t, func() { err = c.do().Err() })
		if err != nil || !strings.Contains(notices, c.want) || c.want == "" && notices != "" {
			t.Errorf("case %d: the error is %v, and the notices are %q, want %q", i, err, notices, c.want)
		}
	}
}

func TestResultsThatRoundingWouldSpoil(t *testing.T) {
	times := vector(1, 3, 5, 7).Add(1_700_000_000)
	checkExamples(t, []example{
		{array.Arange(100_001).Add(1_700_000_000).Mean().AsType(array.Int32), "int32 1700050048"},
		{times.Var(), "float32 5"},
		{times.Greater(1_700_000_003.5), "bool [false false true true]"},
		{times.Equal(times.AsType(array.Float32)), "bool [false false false false]"},
		{times.AsType(array.Float32).Less(times), "bool [true true true true]"},
		{vector(2).Less(2.00000001), "bool [true]"},
		{vector(1e10, -7.5, -1).Mod(3), "float32 [1 1.5 2]"},
		{vector(1.0).FloorDiv(0.1), "float32 [9]"},
		{vector(8, 0x1p-100, 0x1p100).Log2(), "float32 [3 -100 100]"},
		{vector(1000, 1e-20, 1e9).Log10(), "float32 [3 -20 9]"},
		{load(t, npyFile("<i8", "False", "()", []int64{math.MinInt32})).FloorDiv(-1), "does not fit in int32"},
		{times.With(3e9, 0), "3e+09 does not fit in int32"},
		{times.With(math.NaN(), 0), "NaN does not fit in int32"},
	})
}

func TestRunningSumsKeepTheirOrder(t *testing.T) {
	const n = 100_000
	rng := array.NewRandom(1)
	weights := rng.Uniform(n).Pow(20).Mul(rng.Uniform(n).Less(0.5))
	for _, terms := range []*array.Array{weights, weights.Mul(rng.Normal(n)), weights.Widen(array.Float64).Pow(2)} {
		x, sums := must(terms.Float64s()), must(terms.CumSum(0).Float64s())
		for i := 1; i < n; i++ {
			if x[i] >= 0 && sums[i] < sums[i-1] || x[i] <= 0 && sums[i] > sums[i-1] {
				t.Fatalf("%v: term %d is %v, but the sum goes from %v to %v", terms.DType(), i, x[i], sums[i-1], sums[i])
			}
		}
	}
}
