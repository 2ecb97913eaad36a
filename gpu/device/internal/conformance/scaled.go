package conformance

import (
	"fmt"
	"math"
	"math/bits"

	"idlemesh/gpu/internal/selftest"
	"idlemesh/gpu/kernel"
)

// scaledCases returns cases of a block-scaled matmul for every layout and type of its operands.
func scaledCases(op kernel.Op) (all []testCase) {
	for flags := range uint16(8) {
		all = append(all, scaledProduct(op, kernel.F32, flags, 5+13*int(flags&1), 19, 70))
	}
	all = append(all, scaledProduct(op, kernel.F32, 0, 1, 1, 1))
	for _, t := range kernel.WeightTypes() {
		size := t.Format().Elements
		all = append(all, scaledProduct(op, t, kernel.TransB, 2, 3, size),
			scaledProduct(op, t, kernel.AddTo, 2, size, 3))
	}
	return all
}

// scaledCommands returns commands whose sizes cross the edges of every tile.
func scaledCommands(op kernel.Op) []kernel.Command {
	strided := selftest.Scaled(op, kernel.Q80, kernel.AddTo, 35, 288, 67)
	strided.Params = [10]uint32{kernel.GemmLeadA: 69, kernel.GemmLeadB: 320, kernel.GemmLeadDst: 291}
	strided.A.Offset, strided.B.Offset, strided.Dst.Offset = 4, 4, 4
	return selftest.InBothVersions(
		strided, selftest.Scaled(op, kernel.F32, kernel.TransB, 131, 130, 323),
		selftest.Scaled(op, kernel.F32, kernel.TransA, 261, 33, 128), selftest.Scaled(op, kernel.Q4K, 0, 19, 512, 65),
		selftest.Scaled(op, kernel.BF16, kernel.TransB, 5, 7, 160),
		selftest.Scaled(op, kernel.F16, kernel.TransB, 5, 7, 160),
	)
}

// coarseLines returns products in which outliers make some rows and some columns coarse. In the first, a term is dead
// although a later column has it.
func coarseLines(op kernel.Op) *selftest.Case {
	const m, n, k = 67, 70, kernel.ChainLength + 70
	c := selftest.NewCase(kernel.Find(op).Name+" coarse lines", selftest.Ordinary)
	a := c.Add(kernel.Command{Op: kernel.Add, M: m, N: k}).Dst
	b := c.Add(kernel.Command{Op: kernel.Add, M: n, N: k}).Dst
	fill := func(o kernel.Operand, first uint64, count uint32, v float32) {
		o.Offset = 4 * first
		c.Add(kernel.Command{Op: kernel.Fill, M: 1, N: count, Dst: o, Params: [10]uint32{math.Float32bits(v)}})
	}
	for _, at := range []uint64{5, 3*k + 400, 40 * k, m*k - 1} {
		fill(a, at, 1, 1e4)
		fill(b, at+n, 1, -9999)
	}
	fill(b, 0, kernel.BalanceColumns+1, 0)
	for _, flags := range []uint16{0, kernel.TransB, kernel.TransA | kernel.AddTo} {
		product := selftest.Scaled(op, kernel.F32, flags, m, n, k)
		product.A, product.B, product.C = a, b, selftest.Present
		c.Add(product)
	}
	for _, t := range []kernel.DType{kernel.BF16, kernel.F16, kernel.Q80} {
		for _, flags := range []uint16{0, kernel.TransB} {
			product := selftest.Scaled(op, t, flags, 5, 96, 96)
			product.A, product.Params[kernel.GemmLeadA] = a, k
			c.Add(product)
		}
	}
	return c
}

// scaledLayers returns a list in which a backend can reuse its quantized copy of A, and places where it must not.
func scaledLayers(op kernel.Op) *selftest.Case {
	const side = 64
	c := selftest.NewCase(kernel.Find(op).Name+" layers", selftest.Ordinary)
	x := c.Add(selftest.Scaled(op, kernel.F32, kernel.Unguarded, side, 5, side)).A
	linear := func(t kernel.DType, flags uint16) {
		cmd := selftest.Scaled(op, t, flags|kernel.Unguarded, side, 32, side)
		cmd.A = x
		c.Add(cmd)
	}
	linear(kernel.Q80, kernel.TransB)
	linear(kernel.F32, kernel.TransA)
	c.Add(kernel.Command{Op: kernel.Add, M: side, N: side, Dst: x, A: x})
	linear(kernel.F32, kernel.TransA)
	return c
}

// scaledResults returns a list in which the kernel that computes A can also quantize it.
func scaledResults(op kernel.Op) *selftest.Case {
	const rows, width = 23, 3 * kernel.RotatedBlock
	c := selftest.NewCase(kernel.Find(op).Name+" results", selftest.Ordinary)
	for _, producer := range []kernel.Command{
		{Op: kernel.RMSNorm, M: rows, N: width, B: selftest.Present},
		{Op: kernel.LayerNorm, M: rows, N: width, B: selftest.Present, C: selftest.Present},
		{Op: kernel.SwiGLU, M: 1, N: rows * width},
		{Op: kernel.Expression, M: 1, N: 1, K: rows, L: width, Flags: kernel.Broadcast(1, 3),
			Params: kernel.Load(0, 0).Mul(kernel.Load(1, 0)).Params()},
	} {
		product := selftest.Scaled(op, kernel.F32, kernel.TransB|kernel.Unguarded, rows, 3, width)
		product.A = c.Add(producer).Dst
		c.Add(product)
	}
	return c
}

// A layout locates the elements of a matrix whose rows may be padded.
type layout struct {
	lead       int
	transposed bool
	len        int
}

func newLayout(rows, columns, padding int, transposed bool) layout {
	if transposed {
		rows, columns = columns, rows
	}
	return layout{columns + padding, transposed, (rows-1)*(columns+padding) + columns}
}

func (l layout) index(row, column int) int {
	if l.transposed {
		return column*l.lead + row
	}
	return row*l.lead + column
}

// scaledProduct returns a case with padded rows. The reference multiplies the integers in float64, without a guard.
func scaledProduct(op kernel.Op, t kernel.DType, flags uint16, m, n, k int) testCase {
	inA := newLayout(m, k, 3, flags&kernel.TransA != 0)
	inB := newLayout(k, n, t.Format().Elements, flags&kernel.TransB != 0)
	inDst := newLayout(m, n, 1, false)
	c := selftest.Scaled(op, t, flags|kernel.Unguarded, uint32(m), uint32(n), uint32(k))
	for i, l := range []layout{inA, inB, inDst} {
		c.Params[kernel.GemmLeadA+i] = uint32(l.lead)
	}
	before, a, b, bias := numbers(211, inDst.len), numbers(212, inA.len), numbers(213, inB.len), numbers(214, n)
	stored := words(b)
	if t != kernel.F32 {
		stored, b = randomWeights(t, inB.len)
	}
	tr := testCase{name: fmt.Sprint(t.Format().Name, []int{m, n, k}, flags), c: c,
		in: [4][]uint32{words(before), words(a), stored, words(bias)}}
	for _, old := range before {
		tr.want = append(tr.want, approx{v: old})
	}
	for j := range n {
		column := rounded(op, k, true, func(e int) float64 { return b[inB.index(e, j)] })
		for i := range m {
			sum := approx{bias[j], math.Abs(bias[j])}
			if flags&kernel.AddTo != 0 {
				old := before[inDst.index(i, j)]
				sum = approx{sum.v + old, sum.size + math.Abs(old)}
			}
			for e, x := range rounded(op, k, false, func(e int) float64 { return a[inA.index(i, e)] }) {
				sum = approx{sum.v + x*column[e], sum.size + math.Abs(x*column[e])}
			}
			tr.want[inDst.index(i, j)] = sum
		}
	}
	return tr
}

// rounded returns the values that k finite elements stand for in a block-scaled matmul.
func rounded(op kernel.Op, k int, isB bool, element func(int) float64) (values []float64) {
	for first := 0; first < k; first += kernel.RotatedBlock {
		v := make([]float32, kernel.RotatedBlock)
		for i := range min(len(v), k-first) {
			v[i] = float32(element(first + i))
		}
		if op == kernel.GemmHalf {
			values = append(values, halfBlock(v)...)
		} else {
			values = append(values, rotatedBlock(v, isB)...)
		}
	}
	return values
}

func rotatedBlock(v []float32, limitsPairs bool) (values []float64) {
	for i := range v {
		v[i] *= float32(1 - 2*(bits.OnesCount(uint((i/8)&(i%8)))%2))
	}
	walshHadamard(v)
	var largest float32
	for i, x := range v {
		magnitude := max(x, -x)
		if limitsPairs {
			magnitude += max(v[i^1], -v[i^1])
		}
		largest = max(largest, magnitude)
	}
	for _, x := range v {
		q := math.RoundToEven(float64(float32(x * (127 / max(largest, 0x1p-100)))))
		values = append(values, q*float64(largest)/127/math.Sqrt(kernel.RotatedBlock))
	}
	return values
}

// halfBlock leaves out the power of two, which changes no rounding at ordinary magnitudes.
func halfBlock(v []float32) (values []float64) {
	var s [4]float32
	for i, x := range v {
		s[i%4] = float32(math.FMA(float64(x), float64(x), float64(s[i%4])))
	}
	length := max(float32(math.Sqrt(float64((s[0]+s[1])+(s[2]+s[3])))), 0x1p-100)
	for _, x := range v {
		q := math.RoundToEven(float64(float32(x * (kernel.HalfLength / length))))
		fraction, exponent := math.Frexp(q)
		const precision = 11 // of binary16
		q = math.Ldexp(math.RoundToEven(fraction*(1<<precision)), exponent-precision)
		values = append(values, q*float64(length)/kernel.HalfLength)
	}
	return values
}

func walshHadamard(v []float32) {
	if len(v) == 1 {
		return
	}
	low, high := v[:len(v)/2], v[len(v)/2:]
	walshHadamard(low)
	walshHadamard(high)
	for i := range low {
		low[i], high[i] = low[i]+high[i], low[i]-high[i]
	}
}
