package cpu

import (
	"math"

	"idlemesh/gpu/kernel"
)

// rowsPerPass is the number of rows of A that are quantized and packed at a time.
const rowsPerPass = 264

// gemmWeights multiplies A by GGUF weights in their stored block format. It converts A to the layout that the kernel
// needs, in p.a, and then splits the columns among threads.
func (o *call) gemmWeights() {
	c := o.c
	m, n, k := int(c.M), int(c.N), int(c.K)
	a := o.a
	for r := 0; r < m && (r == 0 || !stopped(o.stop)); r += rowsPerPass {
		o.p = matmul{m: min(rowsPerPass, m-r), n: n, k: k, alpha: 1, beta: o.param(kernel.QuantizedGemmBeta),
			act: c.Flags &^ (kernel.Lanes | kernel.Chain), bias: floats(o.d),
			dst: matrix{v: floats(o.dst)[r*n:], rowStride: n, colStride: 1}}
		o.a = a[r*k:]
		o.grid = grid{width: o.columnsPerTask(n, k, 2*grain)}
		if o.gemmWeightsSIMD() {
			continue
		}
		if c.B.Type.Format().Group > 0 {
			o.p.a.v = o.group.buffer(o.p.m * k / kernel.Block * kernel.Q8.BlockWords())
			o.toQ8(o.p.a.v, o.a[:o.p.m*k])
		}
		o.forBlocks(ceilDiv(n, o.grid.width), (*call).weightColumns)
	}
}

// toQ8 quantizes float32 values to Q8 blocks and writes them to dst. The result is identical to the Quantize
// kernel's.
func (o *call) toQ8(dst []float32, a []uint32) {
	q := call{c: &kernel.Command{Dst: kernel.Operand{Type: kernel.Q8}}, dst: bitsOf(dst), a: a, features: o.features}
	q.quantize(0, len(a)/kernel.Block)
}

// weightColumns computes the i-th range of output columns in plain Go.
func (o *call) weightColumns(i int) {
	p, t := &o.p, o.c.B.Type
	f, few := t.Format(), o.c.InLanes()
	s := o.getScratch()
	defer o.scratch.Put(s)
	width := pick(few, 32, 1)
	s.sums = grow(s.sums, p.m*width)
	var u kernel.Unpacked
	var numbers [kernel.Block]float32
	for j := i * o.grid.width; j < min(p.n, (i+1)*o.grid.width) && !stopped(o.stop); j++ {
		clear(s.sums)
		for at := 0; at < p.k; at += f.Elements {
			b := asBytes(o.b)[f.Size(j*p.k+at):]
			if f.Group == 0 {
				t.Expand(numbers[:], b)
			} else {
				u.Unpack(t, b)
			}
			for r := range p.m {
				lane := s.sums[r*width:][:width]
				if f.Group > 0 {
					addBlock(lane, at/4, bitsOf(p.a.v)[(r*p.k+at)/kernel.Block*kernel.Q8.BlockWords():], &u, &f)
					continue
				}
				for e, a := range floats(o.a)[r*p.k+at:][:kernel.Block] {
					lane[e&(width-1)] = fma(a, numbers[e], lane[e&(width-1)])
				}
			}
		}
		for r := range p.m {
			lane := s.sums[r*width:][:width]
			for w := width / 2; w > 0; w /= 2 {
				add(lane[:w], lane[:w], lane[w:2*w])
			}
			p.store(r, j, lane[:1])
		}
	}
}

// addBlock computes the dot product of one weight block and the matching Q8 blocks of A, and adds it to the given
// partial sums. If there is only one partial sum, it receives one term per quantization group. Otherwise every four
// elements form a term, and the terms go to successive partial sums, starting at the given index.
func addBlock(lane []float32, next int, a []uint32, u *kernel.Unpacked, f *kernel.Format) {
	step := pick(len(lane) == 1, f.Group, 4)
	for g := range f.Elements / f.Group {
		block := a[g*f.Group/kernel.Block*kernel.Q8.BlockWords():]
		scale, x, w := math.Float32frombits(block[0]), asBytes(block[1:])[g*f.Group%kernel.Block:][:f.Group],
			u.Ints[g*f.Group:]
		for ; len(x) > 0; x, w, next = x[step:], w[step:], next+1 {
			var d, sum int32
			for e, v := range x[:step] {
				d, sum = d+int32(int8(v))*int32(w[e]), sum+int32(int8(v))
			}
			v := float32(u.Scales[g] * float32(d))
			if f.Zero == 0 {
				v = fma(u.Mins[g], float32(-sum), v)
			}
			l := &lane[next&(len(lane)-1)]
			*l = fma(scale, v, *l)
		}
	}
}
