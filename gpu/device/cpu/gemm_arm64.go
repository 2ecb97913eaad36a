package cpu

import (
	"golang.org/x/sys/cpu"

	"idlemesh/gpu/kernel"
)

// supportedSets returns NEON if this CPU has the dot product instructions of Armv8.2, which its kernels need.
func supportedSets() []instructionSet {
	if !cpu.ARM64.HasASIMDDP {
		return nil
	}
	return []instructionSet{{"NEON", "NEON with dot products", features{simd: true}}}
}

// tileRows is the number of rows that tilePanel computes.
const tileRows = 6

// tasks divides a batch of l matmuls into several tasks per thread. Each packs its own panels of B, so they are tall.
func (o *call) tasks(m, n, _, l int) grid {
	g := grid{height: min(m, 64*tileRows)}
	g.rowBlocks = ceilDiv(m, g.height)
	g.width = nr * min(16, ceilDiv(n*l*g.rowBlocks, 4*o.threads*nr))
	g.colBlocks = ceilDiv(n, g.width)
	return g
}

// task computes block i of the grid.
func (o *call) task(i int) {
	p, r0, r1, c0, c1 := o.gridBlock(i)
	o.multiplyPanels(&p, r0, r1, c0, c1)
}

// multiplyPanels computes rows r0 to r1 and columns c0 to c1, one panel of B at a time.
func (o *call) multiplyPanels(p *matmul, r0, r1, c0, c1 int) {
	s := o.getScratch()
	defer o.scratch.Put(s)
	s.b, s.sums = grow(s.b, nr*blockK), grow(s.sums, nr*(r1-r0))
	for j := c0; j < c1 && !stopped(o.stop); j += nr {
		clear(s.sums)
		width := min(nr, c1-j)
		for k0 := 0; k0 < p.k; k0 += blockK {
			steps := min(blockK, p.k-k0)
			packPanel(s.b, p.b.from(k0*p.b.rowStride+j*p.b.colStride), steps, width)
			for r := r0; r < r1; r += tileRows {
				rows := min(tileRows, r1-r)
				tilePanel(rows, steps, &p.a.v[r*p.a.rowStride+k0*p.a.colStride], p.a.rowStride, p.a.colStride,
					&s.b[0], &s.edge[0])
				sums := &s.sums[nr*(r-r0)]
				add4(nr*rows, sums, sums, &s.edge[0])
			}
		}
		for r := r0; r < r1; r++ {
			p.store(r, j, s.sums[nr*(r-r0):][:width])
		}
	}
}

// packPanel copies the first rows and columns of b to a panel of nr columns. The panel's other columns are unspecified.
func packPanel(panel []float32, b matrix, rows, columns int) {
	done := 0
	if b.colStride != 1 && rows >= 4 {
		done = rows &^ 3
		packTransposed(int(kernel.F32), columns, done, &asBytes(bitsOf(b.v))[0], b.colStride, &panel[0])
	}
	for k := done; k < rows; k++ {
		to, from := panel[k*nr:][:columns], b.v[k*b.rowStride:]
		if b.colStride == 1 {
			copy(to, from)
			continue
		}
		for j := range to {
			to[j] = from[j*b.colStride]
		}
	}
}

// gemvSIMD computes columns lo to hi of a single-row matmul.
func (o *call) gemvSIMD(p *matmul, lo, hi int) bool {
	if p.b.colStride != 1 || p.a.colStride != 1 {
		o.multiplyPanels(p, 0, 1, lo, hi)
		return true
	}
	s := o.getScratch()
	defer o.scratch.Put(s)
	s.sums = grow(s.sums, hi-lo)
	o.weightedSum(s.sums, p.a.v[:p.k], p.b.v[lo:], p.b.rowStride)
	p.store(0, lo, s.sums)
	return true
}

func (o *call) blockRow(sums []float32, a, b []uint32, t kernel.DType) {
	if !o.simd {
		blockRow(sums, a, b, t)
		return
	}
	dotBlocks(int(t), len(sums), len(a)/kernel.Q8.BlockWords(), &a[0], &b[0], &sums[0])
}

// intColumns computes the dot products of the vector a with each row of b, over a prefix of the elements. It returns
// the length of that prefix.
func (o *call) intColumns(a, b []byte, dst []int32) int {
	n := pick(o.simd, len(a)&^15, 0)
	if n > 0 {
		dotBytes(len(dst), n, &a[0], &b[0], len(a), &dst[0])
	}
	return n
}

// quantizeSIMD quantizes blocks starting at lo and returns how many it did. It stops at the first block that needs
// the scalar path, such as one with a non-finite value.
func (o *call) quantizeSIMD(lo, hi int) int {
	left := hi - lo
	if o.simd && o.c.Dst.Type == kernel.Q8 {
		quantizeQ8(&left, &floats(o.a)[lo*kernel.Block], &o.dst[lo*kernel.Q8.BlockWords()])
	}
	return hi - lo - left
}
