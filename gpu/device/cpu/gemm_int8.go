package cpu

import (
	"math"

	"idlemesh/gpu/kernel"
)

// gemmQuantized computes a GEMM of Q8, Q4 or I8 operands, splitting the output columns among threads.
func (o *call) gemmQuantized() {
	c := o.c
	m, n, k := int(c.M), int(c.N), int(c.K)
	p := matmul{
		m: m, n: n, k: k, alpha: 1, beta: o.param(kernel.QuantizedGemmBeta),
		act: c.Flags & (kernel.FlagReLU | kernel.FlagGELU), bias: floats(o.d),
	}
	p.dst = matrix{v: floats(o.dst), rowStride: n, colStride: 1}
	o.p = p
	width := o.columnsPerTask(n, k, 2*grain) // Each word holds several elements, so use a larger minimum task size.
	o.grid = grid{colBlocks: ceilDiv(n, width), width: width, rowBlocks: 1, height: m}
	o.forBlocks(o.grid.colBlocks, (*call).quantizedColumns)
}

// quantizedColumns computes the i-th range of output columns for every row of A.
func (o *call) quantizedColumns(i int) {
	lo := i * o.grid.width
	hi := min(o.p.n, lo+o.grid.width)
	if o.c.Op == kernel.GemmI8 {
		for r := 0; r < o.p.m && !stopped(o.stop); r++ {
			o.intRow(r, lo, hi)
		}
		return
	}
	s := o.getScratch()
	defer o.scratch.Put(s)
	t := o.c.B.Type
	words := o.p.k / kernel.Block * t.BlockWords()
	s.sums = grow(s.sums, hi-lo)
	for r := 0; r < o.p.m && !stopped(o.stop); r++ {
		a := row(o.a, r, o.p.k/kernel.Block*kernel.Q8.BlockWords())
		o.blockRow(s.sums, a, o.b[lo*words:hi*words], t)
		o.storeRow(&o.p, r, lo, s.sums)
	}
}

// blockRow computes one output row. It sets sums[j] to the dot product of a Q8 input row and row j of the matrix b.
// The element type of b is t.
func blockRow(sums []float32, a, b []uint32, t kernel.DType) {
	const wa = 9
	wb := t.BlockWords()
	blocks := len(a) / wa
	for j := range sums {
		var lane [8]float32
		for k := range blocks {
			x, y := a[k*wa:][:wa], b[(j*blocks+k)*wb:][:wb]
			d := blockDot(x[1:], y[1:], t)
			scale := float32(math.Float32frombits(x[0]) * math.Float32frombits(y[0]))
			for l := range lane {
				lane[l] = fma(scale, float32(d[l]), lane[l])
			}
		}
		for w := 4; w > 0; w /= 2 {
			for l := range w {
				lane[l] += lane[l+w]
			}
		}
		sums[j] = lane[0]
	}
}

func blockDot(a, b []uint32, t kernel.DType) (d [8]int32) {
	x := asBytes(a)
	y := asBytes(b)
	for e := range kernel.Block {
		v := int32(int8(y[e%len(y)]))
		if t == kernel.Q4 {
			v = int32(y[e%16]>>(e/16*4)&15) - 8
		}
		d[e%16/2] += int32(int8(x[e])) * v
	}
	return d
}

// intRow computes columns lo to hi of row r of an int8 GEMM.
func (o *call) intRow(r, lo, hi int) {
	k := o.p.k
	o.intDots(ints(o.dst)[r*o.p.n:][lo:hi], asBytes(o.a)[r*k:][:k], asBytes(o.b)[lo*k:hi*k])
}

// intDots sets dst to the dot products of the signed bytes of a with each row of b.
func (o *call) intDots(dst []int32, a, b []byte) {
	k, done := len(a), o.intColumns(a, b, dst)
	for j := range dst {
		sum := int32(0)
		if done > 0 {
			sum = dst[j]
		}
		for e, v := range b[j*k:][done:k] {
			sum += int32(int8(a[done+e])) * int32(int8(v))
		}
		dst[j] = sum
	}
}

// dequantizeQ8 decodes Q8 blocks into dst.
func dequantizeQ8(dst []float32, blocks []uint32) {
	for len(dst) > 0 {
		scale := math.Float32frombits(blocks[0])
		for e, v := range asBytes(blocks[1:9]) {
			dst[e] = canon(float32(scale * float32(int8(v))))
		}
		dst, blocks = dst[kernel.Block:], blocks[9:]
	}
}

// quantize quantizes blocks lo to hi of A into Dst.
func (o *call) quantize(lo, hi int) {
	for lo < hi {
		if lo += o.quantizeSIMD(lo, hi); lo < hi {
			o.quantizeBlock(lo)
			lo++
		}
	}
}

func (o *call) quantizeBlock(i int) {
	t, most := o.c.Dst.Type, float32(127)
	if t == kernel.Q4 {
		most = 7
	}
	v, dst := frow(o.a, i, kernel.Block), row(o.dst, i, t.BlockWords())
	clear(dst)
	q := asBytes(dst[1:])
	m := float32(0)
	for _, x := range v {
		if a := float32(math.Abs(float64(x))); a > m || a != a {
			m = a
		}
		if m != m {
			break
		}
	}
	scale := m / most
	if scale > 0 && !math.IsInf(float64(m), 0) {
		for e, x := range v {
			r := math.RoundToEven(float64(x / scale))
			n := int8(min(max(r, -float64(most)), float64(most)))
			if t == kernel.Q4 {
				q[e%16] |= byte(n+8) << (e / 16 * 4)
			} else {
				q[e] = byte(n)
			}
		}
	} else {
		if t == kernel.Q4 {
			for e := range q {
				q[e] = 0x88
			}
		}
		if scale != 0 {
			scale = math.Float32frombits(0x7fc00000)
		}
	}
	dst[0] = math.Float32bits(scale)
}
