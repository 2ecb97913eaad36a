package cpu

import (
	"math"
	"unsafe"
)

// This file multiplies large float32 matrices with AVX-512. Each block of k is one parallel pass. A thread keeps some
// packed columns of B in its L2 cache, and multiplies them by one strip of A after another.

const (
	tileColumns = maxWidePanels * nr
	// A unit of work has at most unitRows rows, which are whole strips and whole cache lines, and unitTiles tiles.
	unitRows, unitTiles = 8 * mr, 4
	// stripStride is the distance between copied rows of A. In place, they often share a few sets of the L1 cache.
	stripStride = blockK + nr
	// maxTiledSums limits the elements of the partial sums that cannot be kept in Dst.
	maxTiledSums = 8 << 20
)

// A tiledKernel multiplies mr rows of A by four panels of depth k. It stores the first rows, and the columns in a bit
// mask. With the flag addResidual, it adds beta times what it overwrites. Strides are in elements.
//
// For every 8 steps after the first 48, it prefetches ahead and what is aheadApart from it, and moves on by aheadStep.
type tiledKernel func(k int, a *float32, aStride int, b *float32, rows int, columns uint64, sums *float32,
	sumsStride int, to *float32, toStride, flags int, alpha, beta float32, bias *float32,
	ahead uintptr, aheadApart, aheadStep int)

// A tiledPass is what the threads share while they work on one block of k.
type tiledPass struct {
	k0    int
	sums  []float32 // partial sums, block after block; empty if they are kept in Dst
	queue *stealingQueue
}

// suitsTiles reports whether multiplyTiled supports a matmul, and is the fastest way to compute it.
func (p *matmul) suitsTiles() bool {
	isPlain := p.image == nil && len(p.rowBias) == 0 && len(p.residual) == 0 && p.act == 0 &&
		p.a.half == nil && p.b.half == nil
	// With few rows and a large B, directTask wins because it prefetches B.
	reusesB := p.m > cachedRows || p.m >= unitRows && min(p.n, p.k) <= 2*tileColumns
	fillsTiles := 8*p.n >= 7*ceilDiv(p.n, tileColumns)*tileColumns
	return isPlain && reusesB && fillsTiles
}

// multiplyTiled computes a batch of l matmuls, or returns false if they are better left to tasks.
func (o *call) multiplyTiled(l int) bool {
	p, t := &o.p, &o.tiled
	ownSums := pick(p.beta != 0 && p.k > blockK, p.m*p.n*l, 0)
	if !o.simd || !o.avx512 || o.group.collecting || !p.suitsTiles() || ownSums > maxTiledSums {
		return false
	}
	s := o.getScratch()
	defer o.scratch.Put(s)
	s.sums = grow(s.sums, ownSums)
	t.sums = s.sums

	tiles := ceilDiv(p.n, tileColumns)
	o.grid = grid{rowBlocks: ceilDiv(p.m, unitRows), colBlocks: ceilDiv(tiles, unitTiles), panels: tiles}
	units := o.grid.rowBlocks * o.grid.colBlocks * l
	threads := min(o.threads, units)
	t.queue = &s.queue
	for t.k0 = 0; t.k0 < p.k && !stopped(o.stop); t.k0 += blockK {
		t.queue.reset(units, threads)
		o.forBlocks(threads, (*call).tiledThread)
	}
	*t = tiledPass{}
	return true
}

// A tiledBlock is the part of a pass that shares one packed block of B.
type tiledBlock struct {
	matmul          // a starts at the pass's k0, and k, n and bias are the block's
	sums, to matrix // the sums of earlier passes, and where this pass stores its own
	flags    int
	packed   []float32
	strips   []float32 // copied rows of A
}

// tiledThread computes units until none is left. Consecutive units have the same columns.
func (o *call) tiledThread(thread int) {
	s := o.getScratch()
	defer o.scratch.Put(s)
	s.a, s.b = grow(s.a, unitRows*stripStride+nr), grow(s.b, unitTiles*tileColumns*blockK+nr)
	b := tiledBlock{strips: cacheAligned(s.a), packed: cacheAligned(s.b)}
	for current := -1; !stopped(o.stop); {
		unit, ok := o.tiled.queue.take(thread)
		if !ok {
			return
		}
		if block := unit / o.grid.rowBlocks; block != current {
			current = block
			o.packTiledBlock(&b, block)
		}
		b.multiplyUnit(unit % o.grid.rowBlocks * unitRows)
	}
}

// packTiledBlock makes b the i-th block of the current pass.
func (o *call) packTiledBlock(b *tiledBlock, i int) {
	p, g, k0 := o.p, &o.grid, o.tiled.k0
	batch, j := i/g.colBlocks, i%g.colBlocks
	if batch > 0 {
		p = p.batch(o.c, batch)
	}
	c0 := j * g.panels / g.colBlocks * tileColumns
	c1 := min(p.n, (j+1)*g.panels/g.colBlocks*tileColumns)
	b.matmul = p
	b.a, b.n, b.k = p.a.from(k0*p.a.colStride), c1-c0, min(blockK, p.k-k0)
	b.sums = p.dst.from(c0)
	if len(o.tiled.sums) > 0 {
		b.sums = rowMajor(o.tiled.sums[(batch*p.n+c0)*p.m:], b.n)
	}
	b.to, b.flags = b.sums, pick(k0 > 0, addSums, 0)
	if k0+blockK >= p.k {
		b.to = p.dst.from(c0)
		b.flags |= lastBlock | pick(p.alpha != 1, timesAlpha, 0) | pick(p.beta != 0, addResidual, 0)
		if len(p.bias) > 0 {
			b.bias = p.bias[c0:]
			b.flags |= addColumnBias
		}
	}
	// The last tile is padded with zeros, because subnormal leftovers are slow.
	clear(b.packed[b.n/nr*nr*b.k : ceilDiv(b.n, tileColumns)*tileColumns*b.k])
	packWideColumns(b.packed, p.b, k0, b.k, c0, c1)
}

// packWideColumns is packColumns for AVX-512. It prefetches the next panel of a column-major B.
func packWideColumns(to []float32, b matrix, k0, steps, c0, c1 int) {
	for ; b.colStride != 1 && steps%nr == 0 && c0+nr <= c1; c0 += nr {
		transposeRows16(steps, &b.v[k0+c0*b.colStride], b.colStride, &to[0], nr, nr*b.colStride)
		to = to[nr*steps:]
	}
	if c0 < c1 {
		packColumns(to, b, k0, steps, c0, c1)
	}
}

// multiplyUnit computes the unit that starts at row r0. A microkernel always reads mr rows, so a shorter strip is never
// read in place.
func (b *tiledBlock) multiplyUnit(r0 int) {
	r1 := min(b.m, r0+unitRows)
	isReused := b.n > tileColumns // A single tile does not repay a copy of A.
	isTransposed := !b.hasContiguousRows() && (isReused || (r1-r0)%mr != 0)
	if isTransposed {
		b.transposeRows(r0, r1-r0)
	}
	for r := r0; r < r1; r += mr {
		rows := min(mr, r1-r)
		switch {
		case isTransposed:
			b.multiplyStrip(tiledRowMajor, &b.strips[(r-r0)*stripStride], stripStride, r, rows)
		case !b.hasContiguousRows():
			b.multiplyStrip(tiledColumnMajor, &b.a.v[r], b.a.colStride, r, rows)
		case !isReused && rows == mr:
			b.multiplyStrip(tiledRowMajor, &b.a.v[r*b.a.rowStride], b.a.rowStride, r, rows)
		default:
			for i := range rows {
				copy(b.strips[i*stripStride:][:b.k], b.a.v[(r+i)*b.a.rowStride:])
			}
			b.multiplyStrip(tiledRowMajor, &b.strips[0], stripStride, r, rows)
		}
	}
}

// transposeRows copies rows of a column-major A to the strips.
func (b *tiledBlock) transposeRows(r0, rows int) {
	from, stride := b.a.v[r0:], b.a.colStride
	if rows%nr != 0 || b.k < nr {
		transposeSIMD(b.strips, stripStride, from, stride, b.k, rows)
		return
	}
	for k := 0; k < b.k; k += nr {
		k = min(k, b.k-nr) // The last columns may overlap those before them.
		transposeRows16(rows, &from[k*stride], stride, &b.strips[k], stripStride, nr*stride)
	}
}

// multiplyStrip computes the tiles of the strip at row r. The first three also prefetch A: two rows of the next strip
// each, or a cache line of the next unit in an eighth of its columns.
func (b *tiledBlock) multiplyStrip(multiply tiledKernel, a *float32, aStride, r, rows int) {
	const prefetchingTiles = 3
	const rowStep = 10 // This covers blockK elements in the passes that prefetch.
	ahead, perTile, apart, step := (r+mr)*b.a.rowStride, 2*b.a.rowStride, b.a.rowStride, rowStep
	if !b.hasContiguousRows() {
		ahead = (r/unitRows+1)*unitRows + r%unitRows*b.k/unitRows*b.a.colStride
		perTile, apart, step = nr, mr*b.a.colStride, b.a.colStride
	}
	start := uintptr(unsafe.Pointer(&b.a.v[0]))
	sums, to := b.sums.v[r*b.sums.rowStride:], b.to.v[r*b.to.rowStride:]
	for j := 0; j < b.n; j += tileColumns {
		var bias *float32
		if b.flags&addColumnBias != 0 {
			bias = &b.bias[j]
		}
		columns := uint64(math.MaxUint64) >> max(0, j+tileColumns-b.n)
		next := start + 4*uintptr(ahead+min(j/tileColumns, prefetchingTiles-1)*perTile)
		multiply(b.k, a, aStride, &b.packed[j*b.k], rows, columns, &sums[j], b.sums.rowStride, &to[j], b.to.rowStride,
			b.flags, b.alpha, b.beta, bias, next, apart, step)
	}
}
