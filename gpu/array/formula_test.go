package array_test

import (
	"fmt"
	"math"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	"idlemesh/gpu/array"
	"idlemesh/gpu/array/linalg"
)

// operationsOnSquares returns every operation that gives floats, as a function of two square matrices.
func operationsOnSquares(t *testing.T) (names []string, all []func(a, b *array.Array) *array.Array) {
	type matrix = *array.Array
	side := func(a matrix) matrix { return array.Arange(a.Dim(0)) }
	dominant := func(a matrix) matrix { return a.Tanh().Add(array.Eye(a.Dim(0)).Mul(100.1)) }
	first := func(a, _ matrix, _ error) matrix { return a }
	special := map[string]func(a, b matrix) matrix{
		"At":          func(a, _ matrix) matrix { return a.At(side(a).Flip(0), "::-1") },
		"Take":        func(a, _ matrix) matrix { return a.Take(1, side(a).FloorDiv(2)) },
		"TakeAlong":   func(a, _ matrix) matrix { return a.TakeAlong(1, side(a).BroadcastTo(a.Shape()...)) },
		"With":        func(a, b matrix) matrix { return a.With(b.At(0), 1) },
		"AddAt":       func(a, b matrix) matrix { return a.AddAt(b, side(a).Mod(2)) },
		"Reshape":     func(a, _ matrix) matrix { return a.Reshape(-1).Reshape(a.Shape()...) },
		"BroadcastTo": func(a, _ matrix) matrix { return a.At(0).BroadcastTo(a.Shape()...) },
		"ExpandDims":  func(a, _ matrix) matrix { return a.ExpandDims(0).Squeeze(0) },
		"MoveAxis":    func(a, _ matrix) matrix { return a.MoveAxis(0, 1) },
		"Pad":         func(a, _ matrix) matrix { return a.Pad(0, 1, 0).Slice(0, 0, -1) },
		"Roll":        func(a, _ matrix) matrix { return a.Roll(1, 1) },
		"Clip":        func(a, _ matrix) matrix { return a.Clip(0.1, 0.7) },
		"Scale":       func(a, _ matrix) matrix { return a.Scale(0.1).Pow(3).Div(4) },
		"RFFT":        func(a, _ matrix) matrix { return a.RFFT(1).IRFFT(1, a.Dim(1)) },
		"Convolve":    func(a, b matrix) matrix { return a.Convolve(b.At(":2, :2"), "same") },
		"Conv2D":      func(a, b matrix) matrix { return a.At("None, None").Conv2D(b.At("None, None, :2, :2"), "same") },
		"TopK":        func(a, _ matrix) matrix { values, _ := a.TopK(1, 1); return values },
		"OneHot":      func(a, _ matrix) matrix { return side(a).OneHot(a.Dim(0)).Mul(0.1).Add(a) },
		"Where":       func(a, b matrix) matrix { return array.Where(side(a).Less(2), a, b) },
		"Stack":       func(a, b matrix) matrix { return array.Concat(0, array.Stack(0, a, b).At(1), a).At("::2") },
		"Complex":     func(a, b matrix) matrix { return array.Complex(a, b).Conj().Exp().Mul(0.1i).Imag() },
		"Solve":       func(a, b matrix) matrix { x, _ := linalg.Solve(dominant(a), b); return x },
		"QR":          func(a, _ matrix) matrix { return first(linalg.QR(dominant(a))) },
		"WeightedHistogram": func(a, _ matrix) matrix {
			return side(a).WeightedHistogram(a.At(0), array.Arange(a.Dim(0)+1))
		},
	}
	// The others are covered above, give no rounded floats, or name a type.
	skipped := strings.Fields(`Squeeze Slice IRFFT AsType Widen WeightedBincount Histogram Bincount SearchSorted Factor
		Derive ArgMin ArgMax ArgSort`)
	for method := range reflect.TypeFor[matrix]().Methods() {
		givesArray := method.Type.NumOut() > 0 && method.Type.Out(0) == reflect.TypeFor[matrix]()
		if !givesArray || special[method.Name] != nil || slices.Contains(skipped, method.Name) {
			continue
		}
		call := func(a, b matrix) matrix {
			args := []reflect.Value{reflect.ValueOf(a)}
			switch {
			case method.Type.NumIn() == 1 || method.Type.IsVariadic():
			case method.Type.In(1).Kind() == reflect.Int:
				args = append(args, reflect.ValueOf(1))
			default:
				args = append(args, reflect.ValueOf(b))
			}
			if len(args) < method.Type.NumIn() && !method.Type.IsVariadic() {
				t.Fatalf("add %s to this test", method.Name)
			}
			return method.Func.Call(args)[0].Interface().(matrix)
		}
		x := call(array.Eye(2), array.Eye(2))
		if x.Err() == nil && (x.DType() == array.Float32 || x.DType() == array.Complex64) {
			special[method.Name] = call
		}
	}
	for name := range special {
		names = append(names, name)
	}
	slices.Sort(names)
	for _, name := range names {
		all = append(all, func(a, b matrix) matrix {
			result := special[name](a, b)
			if result.Size() == a.Size() {
				result = result.Reshape(a.Shape()...)
			}
			return result.Real().BroadcastTo(a.Shape()...)
		})
	}
	return names, all
}

// longChain returns 0.1 after too many operations to repeat.
func longChain() *array.Array {
	a := array.Full(0.1, 1)
	for range 2000 {
		a = a.Mul(1)
	}
	return a
}

func identity(x float64) float64 { return x }

// TestUntypedFloatsHaveTheBitsOfEitherType compares programs with those that name a type at their start.
func TestUntypedFloatsHaveTheBitsOfEitherType(t *testing.T) {
	names, operations := operationsOnSquares(t)
	beyondRepeating := longChain()
	endings := []func(*array.Array) *array.Array{
		func(a *array.Array) *array.Array { return a.AsType(array.Float64) },
		func(a *array.Array) *array.Array { return vector(1.0).Mul(a) },
		func(a *array.Array) *array.Array { return array.Map(identity, a) },
	}
	for seed := range 4 * len(operations) {
		var chosen []string
		run := func(name func(*array.Array) *array.Array) *array.Array {
			random, n := rand.New(rand.NewPCG(uint64(seed), 0)), []int{6, 6, 6, 70}[seed/len(operations)]
			all := []*array.Array{name(array.Linspace(0.1, 0.9, n*n).Reshape(n, n)).Sqrt(), name(array.Full(0.3, n, n))}
			a, next := all[0], seed%len(operations)
			chosen = nil
			for range 1 + seed/len(operations) {
				a, chosen = operations[next](a, all[random.IntN(len(all))]), append(chosen, names[next])
				all, next = append(all, a), random.IntN(len(operations))
			}
			return a
		}
		as := func(t array.DType) func(*array.Array) *array.Array {
			return func(a *array.Array) *array.Array { return a.AsType(t) }
		}
		untyped := run(func(a *array.Array) *array.Array { return a })
		lost := run(func(a *array.Array) *array.Array { return array.Where(array.Full(true), a, beyondRepeating) })
		for i, pair := range [][2]*array.Array{
			{lost, untyped},
			{untyped, run(as(array.Float32))}, {endings[seed%len(endings)](untyped), run(as(array.Float64))},
		} {
			have, want := pair[0], pair[1]
			isSame := func(x, y float64) bool {
				isKeptFinite := i == 2 && !math.IsNaN(x-x) && math.IsNaN(y-y)
				return x == y || math.IsNaN(x) && math.IsNaN(y) || isKeptFinite
			}
			if have.DType() != want.DType() || !slices.EqualFunc(must(have.Float64s()), must(want.Float64s()), isSame) {
				t.Errorf("%v gives %v %.60v, want %v %.60v", chosen, have.DType(), have, want.DType(), want)
			}
		}
	}
}

func TestRoundingIsNamedOrRefused(t *testing.T) {
	long, tenth := longChain(), array.Ones(1).Mul(0.1)
	checkExamples(t, []example{
		{tenth.AsType(array.Float32).AsType(array.Float64), "float64 [0.10000000149011612]"},
		{tenth.Mul(vector[float32](1)).Add(vector(0.0)), "float64 [0.10000000149011612]"},
		{tenth.Mul(vector[int32](1)).Add(vector(0.0)), "float64 [0.1]"},
		{tenth.With(vector(0.2), "1:"), "float64 [0.1]"},
		{vector[uint8](2).Sqrt().Add(vector(0.0)), fmt.Sprint("float64 [", math.Sqrt2, "]")},
		{long, "float32 [0.1]"},
		{long.Less(vector(1)), "bool [true]"},
		{long.Add(vector(0.0)), "accept the rounding with AsType(array.Float32)"},
	})
}

func TestOneMaskCountsOnce(t *testing.T) {
	x := array.Linspace(0, 1, 5000).Sqrt()
	mask, same, several := x.Less(0.9), x.Add(0.1), x
	for range 10 {
		same = array.Where(mask, same, 0)
		several = array.Where(several.Less(0.9), several, 0)
	}
	checkExamples(t, []example{
		{same.At(0).AsType(array.Float64), "float64 0.1"},
		{several.AsType(array.Float64), "too many steps"},
	})
}

func TestPositionsAndWeightsComeFromOneType(t *testing.T) {
	table, refusal := array.Arange(51).AsType(array.Float64), "could disagree"
	grid := func() *array.Array { return array.Linspace(0, 1, 491).Mul(49) }
	// In this table, an interpolation gives its argument.
	errorOf := func(u, whole, weights *array.Array) *array.Array {
		return table.At(whole.AsType(array.Int32)).Add(weights).Sub(u).Abs().Max()
	}
	u, v, w, x, y := grid(), grid(), grid(), grid(), array.Linspace(0, 49, 491)
	whole := u.Floor()
	weights := x.Mod(1).AsType(array.Float64)
	checkExamples(t, []example{
		{errorOf(u, whole.Clip(0, 49), u.Sub(whole)), refusal},
		{errorOf(v, v, v.Sub(v.Trunc())), refusal},
		{errorOf(x, x, weights), refusal},
		{errorOf(y, y.Floor(), y.Mod(1)), refusal},
		{errorOf(w, w.Floor(), w.Sub(w.Floor().AsType(array.Int32))), "float64 0"},
		{grid().Mod(1).AsType(array.Float64).At(0), "float64 0"},
	})
}

func TestDisputedMaskLetsScanRecord(t *testing.T) {
	x := array.Linspace(-1, 1, 27)
	r := array.Full(1).Sub(x.Square()).Sub(x.Square().ExpandDims(1))
	root, outer := r.AsType(array.Float64).Sqrt(), r.Greater(0)
	for _, mask := range []func() *array.Array{
		func() *array.Array { return outer }, func() *array.Array { return r.Greater(0) },
	} {
		const steps = 20
		calls, want := 0, array.Zeros(27, 27).AsType(array.Float64)
		step := func(_ *array.Array, u []*array.Array) (_, _ []*array.Array) {
			calls++
			return []*array.Array{array.Where(mask(), u[0].Add(root), 0)}, nil
		}
		final, _ := array.Scan(steps, []*array.Array{want}, step)
		for range steps {
			want = array.Where(mask(), want.Add(root), 0)
		}
		if calls >= steps || !slices.Equal(must(final[0].Float64s()), must(want.Float64s())) {
			t.Errorf("%d calls of the step give the sum %v, want %v", calls, final[0].Sum(), want.Sum())
		}
	}
}

func TestMaskGuardsAFunctionInFloat64(t *testing.T) {
	type matrix = *array.Array
	wide := func(a matrix) matrix { return a.Mul(vector(2.0)) }
	same := func(a matrix) matrix { return a }
	guards := map[string]func(a, mask matrix) matrix{
		"At":        func(a, mask matrix) matrix { return a.At(mask) },
		"With":      func(a, mask matrix) matrix { return a.With(1, mask.Not()) },
		"Where":     func(a, mask matrix) matrix { return array.Where(mask, a, 1) },
		"WhereWide": func(a, mask matrix) matrix { return array.Where(mask, a, vector(1.0)) },
	}
	functions := map[string]func(matrix) matrix{
		"Sqrt": matrix.Sqrt, "Log": matrix.Log, "Log10": matrix.Log10,
		"Pow": func(a matrix) matrix { return a.Pow(0.3) },
		"Div": func(a matrix) matrix { return a.Div(a) },
	}
	for _, n := range []int{27, 53, 75} {
		dome := func() (r, inside matrix) {
			x := array.Linspace(-1, 1, n)
			r = array.Full(1).Sub(x.Square()).Sub(x.Square().ExpandDims(1))
			return r, r.Greater(0)
		}
		for guardName, guard := range guards {
			for name, f := range functions {
				// The floats become float64 before, between or after the guard and the function.
				for i, order := range [][2]func(matrix) matrix{
					{same, f}, {f, same}, {same, func(a matrix) matrix { return f(wide(a)) }},
					{func(a matrix) matrix { return wide(f(a)) }, same},
					{wide, f}, {func(a matrix) matrix { return f(wide(a)) }, same},
				} {
					r, inside := dome()
					result := wide(order[1](guard(order[0](r), inside))).Sum().IsFinite()
					mayRefuse := guardName == "At" && i >= 3 // It then selects from float64.
					got := fmt.Sprint(result)
					if got != "true" && !(mayRefuse && strings.Contains(got, "would exclude")) {
						t.Errorf("%s guarding %s in order %d, at size %d: finite is %s", guardName, name, i, n, got)
					}
				}
			}
		}
		r, inside := dome()
		exact := r.AsType(array.Float64).Maximum(0).Sqrt()
		checkExamples(t, []example{
			{wide(r.Mul(inside)).Sqrt().Sum().IsFinite(), "bool true"},
			{wide(r.Sqrt().Reshape(-1).At(inside.Nonzero())).Sum().IsFinite(), "bool true"},
			{wide(array.Where(inside, r.Sqrt(), 0)).Sub(wide(exact)).Max().Less(1e-15), "bool true"},
			{wide(r.Sqrt()).At(0, 0), "float64 NaN"},
			{wide(r.Add(1)).At(inside).Min().Greater(1), "bool true"},
		})
	}
}
