package array_test

import (
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"

	"idlemesh/gpu/array"
)

// forceCollection adds so much pending work that the next read looks for unreachable arrays. The work never runs.
func forceCollection() { array.Zeros(1 << 20).Add(1) }

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func vector[T array.Element](elements ...T) *array.Array { return array.FromSlice(elements) }

func TestOperations(t *testing.T) {
	m, nan := array.Arange(6).Reshape(2, 3), math.NaN()
	cases := []struct {
		have *array.Array
		want string
	}{
		{m.Add(vector(10, 20).At(":, None")), "[[10 11 12] [23 24 25]]"},
		{m.T().At("::-1"), "[[2 5] [1 4] [0 3]]"},
		{m.At(vector(1, 0), vector(-1, 1)), "[5 1]"},
		{m.At(m.Mod(2).Equal(1)), "[1 3 5]"},
		{m.With(9, ":", array.Range(1, array.End)), "[[0 9 9] [3 9 9]]"},
		{m.With(vector(7, 8), 0, vector(1, 1)), "[[0 8 2] [3 4 5]]"},
		{m, "[[0 1 2] [3 4 5]]"},
		{array.Full(0, 3).AddAt(1, vector(2, 0, 2)), "[1 0 2]"},
		{m.MatMul(m.T()), "[[5 14] [14 50]]"},
		{m.CumSum(-1).Roll(1, 1), "[[3 0 1] [12 3 7]]"},
		{vector(1<<30, 1, 1<<30-2).CumSum(0), "[1073741824 1073741825 2147483647]"},
		{vector(3, 1, 4, nan, 5).CumMax(0), "[3 3 4 NaN NaN]"},
		{array.Arange(40).Sub(20).Abs().CumMin(0).At("18::7"), "[2 0 0 0]"},
		{m.Mean(0), "[1.5 2.5 3.5]"},
		{m.Slice(0, 2, 2).Sum(0), "[0 0 0]"},
		{vector(2, nan, -1).Sort(0), "[-1 2 NaN]"},
		{vector(2, nan, -1).ArgMin(0), "1"},
		{vector(1, 2, 3).Convolve(vector(0, 1, 0.5), "same"), "[1 2.5 4]"},
		{vector(1, 2, 3, 4).RFFT(0), "[(10+0i) (-2+2i) (-2+0i)]"},
		{array.Linspace(-3, 7, 11), "[-3 -2 -1 0 1 2 3 4 5 6 7]"},
		{array.Full(2.0).Pow(vector(-2, 15, 19)), "[0.25 32768 524288]"},
		{array.Full(3).Pow(vector(0, 19)), "[1 1162261467]"},
		{array.Eye(2).Greater(0), "[[true false] [false true]]"},
		{array.Arange(10000), "[0 1 2 ... 9997 9998 9999]"},
	}
	forceCollection()
	for i, c := range cases {
		if have := strings.ReplaceAll(c.have.String(), "\n", ""); have != c.want {
			t.Errorf("case %d is %s, want %s", i, have, c.want)
		}
	}
}

func TestErrorNamesBothShapesAndTheLine(t *testing.T) {
	_, _, line, _ := runtime.Caller(0)
	failed := array.Zeros(2, 3).Clip(array.Zeros(4), 1)
	_, err := array.Ones(3).Add(failed.Exp()).Sum().Item()
	want := fmt.Sprintf("array_test.go:%d: Clip: shapes [2 3] and [4] do not broadcast", line+1)
	if located := new(*array.Error); !errors.As(err, located) || err.Error() != want {
		t.Errorf("the error is %v, want %s", err, want)
	}
}

func TestRefusals(t *testing.T) {
	m := array.Zeros(2, 3)
	var unset *array.Array
	for want, a := range map[string]*array.Array{
		"MatMul: cannot multiply shapes [2 3] and [2 3]": m.MatMul(m),
		"Reshape: cannot reshape [2 3] to [4 -1]":        m.Reshape(4, -1),
		"Sum: axis -3 is out of range for shape [2 3]":   m.Sum(-3),
		"At: index 2 is out of range":                    m.At(vector(0, 2)),
		"At: positions must be integers, not float32":    m.At(m),
		"pass a variable as its own argument":            m.At("i, :"),
		"ArgMax: axis 0 of shape [0] is empty":           array.Zeros(0).ArgMax(0),
		"Add: an operand is an *array.Array or a number": m.Add([]float32{1}),
		"Mul: the array has not been assigned":           unset.Mul(m),
		"Zeros: shape [65536 65536] has more than":       array.Zeros(1<<16, 1<<16),
		"Sort: the array is complex":                     m.FFT(0).Sort(0),
	} {
		if err := a.Err(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("the error is %v, want %q", err, want)
		}
	}
}

func TestIntegersAreExactAndWrap(t *testing.T) {
	floorDiv := func(x, y int32) int32 {
		if y == 0 {
			return 0
		}
		return int32(int64(math.Floor(float64(x) / float64(y))))
	}
	rng := rand.New(rand.NewPCG(1, 1))
	for _, shift := range []int{0, 7, 8, 9, 19} { // The middle ones are around the limit of float32.
		edges := []int32{0, 1, -1, math.MinInt32 >> shift, math.MaxInt32 >> shift}
		var xs, ys []int32
		for i := range len(edges) * len(edges) {
			xs, ys = append(xs, edges[i/len(edges)]), append(ys, edges[i%len(edges)])
		}
		for range 5000 {
			xs, ys = append(xs, int32(rng.Uint32())>>shift), append(ys, int32(rng.Uint32())>>(shift+rng.IntN(32-shift)))
		}
		a, b := vector(xs...), vector(ys...)
		for name, c := range map[string]struct {
			have *array.Array
			want func(x, y int32) int32
		}{
			"Sub":      {a.Sub(b), func(x, y int32) int32 { return x - y }},
			"Mul":      {a.Mul(b), func(x, y int32) int32 { return x * y }},
			"Minimum":  {a.Minimum(b), func(x, y int32) int32 { return min(x, y) }},
			"FloorDiv": {a.FloorDiv(b), floorDiv},
		} {
			for i, have := range must(c.have.Int32s()) {
				if want := c.want(xs[i], ys[i]); have != want {
					t.Fatalf("%s of %d and %d is %d, want %d", name, xs[i], ys[i], have, want)
				}
			}
		}
	}
}

func TestLongSumsAreAccurate(t *testing.T) {
	if mean := must(array.Full(0.1, 1<<24).Mean().Item()); math.Abs(mean-0.1) > 1e-7 {
		t.Errorf("the mean of copies of 0.1 is %v", mean)
	}
}

func TestSymmetricProductEqualsTheGeneralOne(t *testing.T) {
	for _, dtype := range []array.DType{array.Float32, array.Float64} {
		x := array.NewRandom(1).As(dtype).Normal(300, 601)
		for _, a := range []*array.Array{x, x.T(), x.At("3:, 5:")} {
			differences := a.MatMul(a.T()).NotEqual(a.MatMul(a.Mul(1).T())).Sum()
			if n := must(differences.Item()); n != 0 {
				t.Errorf("%v %v: %v elements differ", dtype, a.Shape(), n)
			}
		}
	}
}

func TestRandom(t *testing.T) {
	const n = 100_000
	rng := array.NewRandom(7)
	for name, c := range map[string]struct {
		x              *array.Array
		mean, variance float64
	}{
		"uniform":        {rng.Uniform(n), 0.5, 1.0 / 12},
		"two normals":    {rng.Normal(n).Sub(rng.Normal(n)), 0, 2},
		"dice":           {rng.Integers(1, 7, n), 3.5, 35.0 / 12},
		"large integers": {rng.Integers(-1e9, 1e9, n), 0, 4e18 / 12},
		"their last bit": {rng.Integers(0, 1<<30, n).Mod(2), 0.5, 0.25},
	} {
		mean, variance := must(c.x.Mean().Item()), must(c.x.Var().Item())
		if math.Abs(mean-c.mean) > 4*math.Sqrt(c.variance/n) || math.Abs(variance/c.variance-1) > 0.02 {
			t.Errorf("%s: the mean is %g and the variance %g, want %g and %g", name, mean, variance, c.mean, c.variance)
		}
	}
	draw := func(seed int) []int32 { return must(array.NewRandom(seed).Permutation(50).Int32s()) }
	sorted := slices.Sorted(slices.Values(draw(1)))
	if !slices.Equal(draw(1), draw(1)) || slices.Equal(draw(1), draw(2)) || len(slices.Compact(sorted)) != 50 {
		t.Errorf("seed 1 gives %v, and seed 2 gives %v", draw(1), draw(2))
	}
}

func TestConcurrentUse(t *testing.T) {
	shared := array.Arange(100).Scale(1)
	var group sync.WaitGroup
	for range 4 {
		group.Go(func() {
			x := shared
			for range 999 {
				x = x.Add(shared)
			}
			if total, err := x.Sum().Item(); total != 4950_000 {
				t.Errorf("the sum is %v, %v", total, err)
			}
		})
	}
	group.Wait()
}

func TestStartOfASortEqualsThatOfTheWhole(t *testing.T) {
	x := array.Arange(3*200).Mul(7919).Mod(61).Reshape(3, 200)
	for _, index := range []string{":, :10", "1, 3:40:7", "..., 0", "::2, 5:5", ":, 9::-1", ":, -3:", "1"} {
		for _, sort := range []func(int) *array.Array{x.Sort, x.ArgSort} {
			whole := sort(1)
			must(0, array.Eval(whole))
			if have, want := sort(1).At(index), whole.At(index); have.String() != want.String() {
				t.Errorf("at %s: %v, want %v", index, have, want)
			}
		}
	}
}
