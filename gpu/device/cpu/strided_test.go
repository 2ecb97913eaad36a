package cpu

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"idlemesh/gpu/kernel"
)

// expectBits runs a command with and without vectors, and compares each result with the definition.
func expectBits(t *testing.T, c kernel.Command, in [4][]float32, definition func(i int) float32) {
	t.Helper()
	for _, set := range []int{plainGo, avx2} {
		for i, have := range compute(t, c, in, set) {
			if want := math.Float32bits(canon(definition(i))); have != want {
				t.Fatalf("%+v, instruction set %d: word %d is %#x, want %#x", c, set, i, have, want)
			}
		}
	}
}

func TestBinaryReadsEveryLayout(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for range 150 {
		n := []int{1 + r.IntN(2), 1 + r.IntN(9), 1 + r.IntN(40), 1 + r.IntN(1+r.IntN(200))}
		r.Shuffle(len(n), func(i, j int) { n[i], n[j] = n[j], n[i] })
		c := kernel.Command{Op: kernel.Binary, M: uint32(n[0]), N: uint32(n[1]), K: uint32(n[2]), L: uint32(n[3])}
		c.Params[kernel.BinaryFunction] = kernel.Minus
		in := [4][]float32{make([]float32, n[0]*n[1]*n[2]*n[3])}
		strides := [...][]uint32{1: c.Params[kernel.BinaryStridesA:], 2: c.Params[kernel.BinaryStridesB:]}
		for operand := 1; operand <= 2; operand++ {
			size := 1
			for _, axis := range r.Perm(4)[r.IntN(1+r.IntN(5)):] { // The other axes are broadcast.
				strides[operand][axis] = uint32(size)
				size *= n[axis] + r.IntN(2)
			}
			in[operand] = numbers(r, size, true)
		}
		element := func(operand, i int) float32 {
			at := 0
			for axis, length := range slices.Backward(n) {
				at, i = at+i%length*int(strides[operand][axis]), i/length
			}
			return in[operand][at]
		}
		expectBits(t, c, in, func(i int) float32 { return element(1, i) - element(2, i) })
	}
}

func TestReductionsOfEveryShapeKeepTheirOrder(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 4))
	for range 300 {
		m, n, k := 1+r.IntN(40), 1+r.IntN(1+r.IntN(100)), max(1, r.IntN(20)-8)
		f := kernel.ReduceSum + r.Uint32N(5)
		a := numbers(r, m*n*k, true)
		if r.IntN(4) == 0 {
			for i := range a {
				a[i] = float32(math.Copysign(0, r.Float64()-0.9))
			}
		}
		c := kernel.Command{Op: kernel.Reduce, M: uint32(m), N: uint32(n), K: uint32(k), Params: [10]uint32{f}}
		expectBits(t, c, [4][]float32{make([]float32, m*k), a}, func(i int) float32 {
			return reduceStrided(f, a[i/k*n*k+i%k:], n, k)
		})
	}
}

func TestElementaryVectorsMakeTheSameBits(t *testing.T) {
	r := rand.New(rand.NewPCG(5, 6))
	a := append([]float32{0, 0.5, 1, 1.5, 2.5, 1 << 20, 1<<20 + 0.125, 0x1p-126, 0x1p-149}, numbers(r, 5000, true)...)
	for range 5000 {
		a = append(a, math.Float32frombits(r.Uint32()))
	}
	for _, x := range a {
		a = append(a, -x)
	}
	for _, f := range []kernel.Function{kernel.Abs, kernel.Sqrt, kernel.Reciprocal, kernel.Log, kernel.Sin, kernel.Cos,
		kernel.Floor, kernel.Ceil, kernel.Round, kernel.Sign} {
		c := kernel.Command{Op: kernel.Unary, M: 1, N: uint32(len(a)), Params: [10]uint32{f}}
		expectBits(t, c, [4][]float32{a, a}, func(i int) float32 { return apply(f, a[i], 0, 0) })
	}
	c := kernel.Command{Op: kernel.Random, M: 1, N: uint32(len(a)), Params: [10]uint32{1, 2, 1<<32 - 9, 0, kernel.Normal}}
	if in := [4][]float32{a}; !slices.Equal(compute(t, c, in, avx2), compute(t, c, in, plainGo)) {
		t.Error("the normal numbers differ from those of plain Go")
	}
}

func TestRankingSortsAsRankDoes(t *testing.T) {
	r := rand.New(rand.NewPCG(7, 8))
	a := numbers(r, 20_000, true)
	var have ranking
	for _, i := range r.Perm(len(a)) {
		if i%2 == 0 { // Half of the elements have many equals.
			a[i] = float32(math.Round(float64(a[i])))
		}
		have.keys, have.positions = append(have.keys, sortKey(a[i])), append(have.positions, uint32(i))
	}
	want := slices.SortedFunc(slices.Values(ints(have.positions)), func(x, y int32) int { return rank(a, x, y) })
	have.sort()
	if !slices.Equal(ints(have.positions), want) {
		t.Error("the order differs")
	}
}
