package cpu

import (
	"errors"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"idlemesh/gpu/internal/selftest"
	"idlemesh/gpu/kernel"
)

// hardBlock returns a block of any magnitude, in which a few elements or all of them may be equally large.
func hardBlock(r *rand.Rand) (v [kernel.RotatedBlock]float32) {
	large, noise, exponent := 1+r.IntN(1<<r.IntN(7)), math.Ldexp(1, -r.IntN(16)), r.IntN(220)-100
	for i := range v {
		x := noise * r.NormFloat64()
		if i < large {
			x += float64(2*r.IntN(2) - 1)
		}
		v[i] = float32(math.Ldexp(x, exponent))
	}
	r.Shuffle(len(v), func(i, j int) { v[i], v[j] = v[j], v[i] })
	return v
}

func timesTransposed(t *testing.T, a, b []float32, k, set int, flags uint16) []float32 {
	m, n := len(a)/k, len(b)/k
	c := kernel.Command{Op: kernel.GemmHalf, Flags: kernel.TransB | flags, M: uint32(m), N: uint32(n), K: uint32(k)}
	return floats(compute(t, c, [4][]float32{make([]float32, m*n), a, b}, set))
}

// By the Cauchy-Schwarz inequality, no partial sum of two blocks exceeds the larger of their sums of squares.
func TestHalfIntegersFitBinary16AndTheirSquaresFitBinary32(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for range 20_000 {
		v := hardBlock(r)
		_, factor := halfScale(&v)
		squares := 0
		for _, x := range v {
			q := int(halfInteger(x * factor))
			if max(q, -q) > 2048 && q%2 != 0 {
				t.Fatalf("%v has the integer %d", v, q)
			}
			squares += q * q
		}
		if squares >= 1<<24 {
			t.Fatalf("the squares of %v add up to %d", v, squares)
		}
	}
}

func TestHalfProductsOfHardBlocksAreCloseAndEqualOnEveryInstructionSet(t *testing.T) {
	const lines, k = 200, kernel.RotatedBlock
	r := rand.New(rand.NewPCG(3, 4))
	var a []float32
	for range lines {
		v := hardBlock(r)
		a = append(a, v[:]...)
	}
	dot := func(i, j int) (sum float64) {
		for e := range k {
			sum += float64(a[i*k+e]) * float64(a[j*k+e])
		}
		return sum
	}
	want := timesTransposed(t, a, a, k, plainGo, kernel.Unguarded)
	for i, got := range want {
		row, column := i/lines, i%lines
		lengths := math.Sqrt(dot(row, row) * dot(column, column))
		if lengths < math.MaxFloat32/2 && !(math.Abs(float64(got)-dot(row, column)) <= 0x1p-9*lengths+0x1p-125) {
			t.Fatalf("rows %d and %d give %v, want %v", row, column, got, dot(row, column))
		}
	}
	for set := avx2; set <= vnni; set++ {
		if !slices.Equal(bitsOf(timesTransposed(t, a, a, k, set, kernel.Unguarded)), bitsOf(want)) {
			t.Errorf("instruction set %d differs from plain Go", set)
		}
	}
}

func TestHalfProductOfARowDependsOnNoOtherRow(t *testing.T) {
	const m, n, k = 19, 35, 130
	r := rand.New(rand.NewPCG(5, 6))
	a, b := numbers(r, m*k, false), numbers(r, n*k, false)
	for set := plainGo; set <= vnni; set++ {
		want := timesTransposed(t, a[:(m-1)*k], b, k, set, 0)
		for _, last := range []float64{1e30, math.Inf(1), math.Inf(-1), math.NaN()} {
			a[len(a)-1] = float32(last)
			got := timesTransposed(t, a, b, k, set, 0)
			if !slices.Equal(got[:len(want)], want) {
				t.Errorf("instruction set %d: %v has changed another row", set, last)
			}
			for _, x := range got[len(want):] {
				if isFinite := x-x == 0; isFinite != (last-last == 0) {
					t.Fatalf("instruction set %d: %v gives %v", set, last, x)
				}
			}
		}
	}
}

func TestHalfMathGivesNearlyTheResultsOfTheMatmulsThatItReplaces(t *testing.T) {
	const m, n, k = 130, 160, 192
	strided := kernel.Command{Op: kernel.Gemm, Flags: kernel.TransA, M: m, N: n, K: k, C: selftest.Present}
	strided.Params = [10]uint32{m + 1, n + 2, n + 3, kernel.GemmBeta: math.Float32bits(1)}
	back := selftest.LinearBack(kernel.Q4K, kernel.Accumulate, m, 256, k)
	back.Params[kernel.GemmLeadA] = k + 5
	d := New(0)
	defer d.Close()
	for _, c := range []kernel.Command{strided, back, selftest.Linear(kernel.BF16, kernel.Chain, m, n, k)} {
		half := kernel.HalfMath.Relax([]kernel.Command{c})[0]
		want, errPlain := selftest.NewCase("", selftest.Ordinary, c).Run(d)
		got, errHalf := selftest.NewCase("", selftest.Ordinary, half).Run(d)
		if err := errors.Join(errPlain, errHalf, selftest.Compare(got, want, 0x1p-9)); err != nil || half.Op == c.Op {
			t.Errorf("%s as %s: %v", selftest.Describe(c), selftest.Describe(half), err)
		}
	}
}
