package cpu

import "idlemesh/gpu/kernel"

//go:generate go run -C asm . -out ../vector_amd64.s -stubs ../vector_amd64.go -pkg cpu

const (
	// The GEMM microkernel accumulates a tile of mr rows and nr columns in registers.
	mr = 6
	// cachedRows is a number of rows of A that fit in the L2 cache together with a packed block of B.
	cachedRows = 32 * mr
	// A task covers at most taskColumns columns, so that its packed copy of B stays in the last-level cache.
	taskRows, taskColumns = 8 * cachedRows, 1024
)

// tasks divides a batch of l matmuls into tasks. Each task packs its own parts of A and B, so large, tall tasks are
// the most efficient. There should still be several tasks per thread, because other processes can slow a thread down.
func (o *call) tasks(m, n, k, l int) grid {
	down, across := ceilDiv(m, taskRows), ceilDiv(n, taskColumns)
	if work := float64(m) * float64(n) * float64(k); work > 4*grain {
		want := o.threads
		if work > 1<<27 {
			want *= 2
		}
		narrowest := 256
		if !o.p.hasContiguousRows() { // Each task transposes its rows of A, which costs more than packing B.
			narrowest = max(narrowest, min(m, n)/2)
		}
		for down*across*l < want && (m/down > 2*cachedRows || n/across > 4*nr) {
			if n/across > narrowest || m/down <= cachedRows {
				across *= 2
			} else {
				down *= 2
			}
		}
		if o.threads > 1 && down*across*l%o.threads != 0 && m/down > mr {
			down = ceilDiv(down, o.threads) * o.threads
		}
	}
	g := grid{height: ceilDiv(ceilDiv(m, down), mr) * mr, width: ceilDiv(ceilDiv(n, across), nr) * nr}
	g.rowBlocks, g.colBlocks = ceilDiv(m, g.height), ceilDiv(n, g.width)
	if p := &o.p; p.hasContiguousRows() && p.a.half == nil && p.b.half == nil {
		// A direct task packs narrow blocks anyway. As tasks of their own, they let a fast thread help a slow one.
		g.panels, g.panelWidth = ceilDiv(n, nr), nr
		columns := p.blockColumns(g.height)
		least := g.colBlocks
		g.colBlocks = min(g.panels, least*ceilDiv(g.width, columns))
		if o.avx512 {
			g.useWholeTiles(n, max(least, ceilDiv(n, columns)))
		}
	}
	return g
}

// useWholeTiles divides n columns into blocks that fill the widest microkernel, which is a fifth faster than the next.
// It leaves a matrix alone whose few tiles the threads could not share evenly.
func (g *grid) useWholeTiles(n, blocks int) {
	const width, leastTiles = maxWidePanels * nr, 8
	tiles := ceilDiv(n, width)
	if tiles >= max(blocks, leastTiles) {
		g.colBlocks, g.panels, g.panelWidth = blocks, tiles, width
	}
}

// task computes block i of the grid. It accumulates directly in Dst, unless a nonzero beta needs Dst's old values.
func (o *call) task(i int) {
	p, r0, r1, c0, c1 := o.gridBlock(i)
	o.computeTask(&p, r0, r1, c0, c1)
}

func (o *call) computeTask(p *matmul, r0, r1, c0, c1 int) {
	s := o.getScratch()
	defer o.scratch.Put(s)
	sums := matrix{v: p.dst.v[r0*p.dst.rowStride+c0:], rowStride: p.dst.rowStride, colStride: 1}
	if p.beta != 0 {
		s.sums = grow(s.sums, (r1-r0)*(c1-c0))
		sums = matrix{v: s.sums, rowStride: c1 - c0, colStride: 1}
	}
	if p.hasContiguousRows() {
		o.directTask(p, s, sums, r0, r1, c0, c1)
	} else {
		o.transposedTask(p, s, sums, r0, r1, c0, c1)
	}
}

// finishRow applies the epilogue to sums that a task has accumulated for row i, starting at column j.
func (p *matmul) finishRow(i, j int, sums []float32) {
	if len(p.rowBias) > 0 {
		combineSIMD(kernel.Plus, sums, sums, p.rowBias[i:], 1, 0)
	}
	if !p.noEpilogue() {
		p.storeSIMD(i, j, sums)
	}
}

// noEpilogue reports whether the raw sums are the final result, with no scaling, bias or activation.
func (p *matmul) noEpilogue() bool {
	return p.alpha == 1 && p.beta == 0 && len(p.bias) == 0 && p.act == 0
}

// packColumns packs columns c0 to c1 of b into panels of nr columns, padding the last panel with zeros.
func packColumns(to []float32, b matrix, k0, steps, c0, c1 int) {
	if b.colStride == 1 {
		copyPanels(steps, c1-c0, &b.v[k0*b.rowStride+c0], b.rowStride, &to[0])
		return
	}
	for j := c0; j < c1; j += nr {
		panel := to[(j-c0)*steps:][:nr*steps]
		from, done := b.v[k0*b.rowStride+j*b.colStride:], 0
		switch w := min(nr, c1-j); {
		case w < nr:
			packEdge(panel, from, w, b.rowStride, b.colStride)
			continue
		case steps >= 4:
			done = steps &^ 3
			pack16(done, &from[0], b.colStride, &panel[0])
		}
		if done < steps {
			packEdge(panel[done*nr:], from[done*b.rowStride:], nr, b.rowStride, b.colStride)
		}
	}
}

// transposeSIMD is transposeMatrix with AVX2.
func transposeSIMD(to []float32, toStride int, from []float32, fromStride, rows, columns int) {
	if min(rows, columns) < 8 {
		transposeMatrix(to, toStride, from, fromStride, rows, columns)
		return
	}
	const band = 256 // The cache lines that so many columns write stay in L1 until the next rows complete them.
	for j := 0; j < columns; {
		j = min(j, columns-8) // The last columns and rows may overlap those before them.
		n := min(band, columns-j) &^ 7
		for i := 0; i < rows; i += 8 {
			i = min(i, rows-8)
			transposeRows8(n, &from[i*fromStride+j], fromStride, &to[j*toStride+i], toStride)
		}
		j += n
	}
}

// packEdge packs n columns into a panel, and fills the rest of it with zeros. In the source, lineStride is the distance
// between the columns, and kStride is the distance between their elements.
func packEdge(panel, from []float32, n, kStride, lineStride int) {
	for k := range len(panel) / nr {
		q := panel[k*nr:][:nr]
		for x := range q[:n] {
			q[x] = from[k*kStride+x*lineStride]
		}
		clear(q[n:])
	}
}

// storeSIMD is like store, but handles eight elements at a time.
func (p *matmul) storeSIMD(i, j int, sums []float32) {
	n := len(sums) &^ 7
	if n > 0 {
		dst := p.dst.v[i*p.dst.rowStride+j:]
		if p.alpha != 1 {
			times8(n, &sums[0], p.alpha)
		}
		if p.beta != 0 {
			axpy8(n, &sums[0], &dst[0], p.beta)
		}
		if len(p.bias) != 0 {
			add8(n, &sums[0], &sums[0], &p.bias[j])
		}
		if canonical := len(p.bias) != 0 && &dst[0] == &sums[0]; p.act != 0 || !canonical {
			activations(p.act)(n, &dst[0], &sums[0])
		}
	}
	if n < len(sums) {
		p.store(i, j+n, sums[n:])
	}
}

func activations(act uint16) func(n int, dst, src *float32) {
	switch act {
	case kernel.FlagReLU:
		return relu8
	case kernel.FlagGELU:
		return gelu8
	case kernel.FlagSiLU:
		return silu8
	}
	return canon8
}
