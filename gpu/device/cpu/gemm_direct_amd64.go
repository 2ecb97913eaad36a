package cpu

import "idlemesh/gpu/kernel"

// directColumns is the width of a packed block of B in directTask. The block stays in the L2 cache, while a strip of
// rows of A stays in L1.
const directColumns = 8 * nr

// A directKernel multiplies a strip of rows of A by n packed columns of depth k, and stores the result at to. Strides
// are in elements, and residual has that of to. For each panel it prefetches two rows from nextA, and k/8 cache lines
// that are nextBStride apart from nextB.
type directKernel func(k, n int, a *float32, aStride int, b, to *float32, toStride, flags int, alpha float32,
	rowBias, columnBias, residual, nextA, nextB *float32, nextBStride int)

// directKernels holds the microkernels for each number of rows: one for whole panels, and one for up to 8 columns.
var directKernels = [mr + 1]struct{ panels, edge directKernel }{
	{}, {direct1x16, direct1x8}, {direct2x16, direct2x8}, {direct3x16, direct3x8}, {direct4x16, direct4x8},
	{direct5x16, direct5x8}, {direct6x16, direct6x8},
}

// wideKernels holds the AVX-512 microkernels by their numbers of rows and panels. Each computes a single tile.
var wideKernels = [mr + 1][maxWidePanels + 1]directKernel{
	4: {2: direct4x32, direct4x48, direct4x64},
	5: {2: direct5x32, direct5x48, direct5x64},
	6: {2: direct6x32, direct6x48, direct6x64},
}

const maxWidePanels = 4

// These flags select the steps of a directKernel's epilogue, in their order.
const (
	addSums   = 1 << iota // add the sums of the earlier blocks, which are at to
	lastBlock             // apply the other flags, and make NaNs canonical
	timesAlpha
	addRowBias
	addColumnBias
	addResidual
	rectify
)

// epilogueFlags returns the flags for the last block of k, or zero if the epilogue needs finishRow.
func (p *matmul) epilogueFlags() int {
	if p.beta != 0 || p.act != 0 && (p.act != kernel.FlagReLU || p.alpha != 1) {
		return 0
	}
	return lastBlock | pick(p.alpha != 1, timesAlpha, 0) | pick(len(p.rowBias) > 0, addRowBias, 0) |
		pick(len(p.bias) > 0, addColumnBias, 0) | pick(len(p.residual) > 0, addResidual, 0) |
		pick(p.act != 0, rectify, 0)
}

// A directBlock is the part of a matmul that shares one packed block of B.
type directBlock struct {
	*matmul
	rows      matrix   // the part of A from r0 and k0 on
	nextRows  *float32 // where the next block starts in A
	packed    []float32
	sums      matrix // starts at the block's first row and column
	r0, r1    int
	c0, c1    int
	k0, steps int
	flags     int
	nextK     int    // k0 of the next block
	next      matrix // the part of B that will be packed next
	nextSteps int    // its number of rows, or zero if it is not worth prefetching
}

// hasContiguousRows reports whether the microkernels can read A where it is.
func (p *matmul) hasContiguousRows() bool { return p.a.colStride == 1 }

// isRowMajor reports whether the kernels can prefetch B.
func (p *matmul) isRowMajor() bool { return p.image == nil && p.b.colStride == 1 }

// blockColumns returns the largest width of a packed block for a task with the given number of rows.
func (p *matmul) blockColumns(rows int) int {
	if p.isRowMajor() && p.k >= blockK && rows <= cachedRows { // With narrow blocks, A stays in the L2 cache too.
		return directColumns / 2
	}
	if p.k <= blockK/6 { // Shallow products are bound by their stores, which prefer long rows.
		return 2 * directColumns
	}
	return directColumns
}

// directTask computes rows r0 to r1 and columns c0 to c1 without packing A, whose rows must be contiguous. Packing A
// costs as much as the multiplications themselves if B is narrow, as it is in attention and in deep convolutions.
func (o *call) directTask(p *matmul, s *scratch, sums matrix, r0, r1, c0, c1 int) {
	width := ceilDiv(ceilDiv(c1-c0, ceilDiv(c1-c0, p.blockColumns(o.grid.height))), nr) * nr
	if !p.prepacked {
		s.b = grow(s.b, width*min(p.k, blockK))
	}
	for j := c0; j < c1; j += width {
		for k0 := 0; k0 < p.k && !stopped(o.stop); k0 += blockK {
			b := p.newBlock(s, sums.from(j-c0), r0, r1, j, min(c1, j+width), k0)
			b.rows, b.nextRows = p.a.from(r0*p.a.rowStride+k0), &p.a.v[r0*p.a.rowStride+b.nextK]
			if p.isRowMajor() {
				b.predictNext(&o.upcoming, c1-c0 == p.n && p.prepacked)
			}
			switch {
			case p.prepacked:
				b.packed = p.b.v[k0*p.b.rowStride+j*b.steps:]
			case o.avx512 && p.image == nil:
				packWideColumns(s.b, p.b, k0, b.steps, b.c0, b.c1)
			default:
				p.packB(s.b, s, k0, b.steps, b.c0, b.c1)
			}
			b.run(o.avx512)
		}
	}
}

// transposedTask is directTask for a column-major A. It transposes each block of k once for all columns.
func (o *call) transposedTask(p *matmul, s *scratch, sums matrix, r0, r1, c0, c1 int) {
	depth := min(p.k, blockK)
	stride := (ceilDiv(depth, nr) | 1) * nr // An odd number of cache lines spreads the rows over all cache sets.
	s.a, s.b = grow(s.a, (r1-r0)*stride), grow(s.b, directColumns*depth)
	for k0 := 0; k0 < p.k && !stopped(o.stop); k0 += blockK {
		transposeSIMD(s.a, stride, p.a.v[k0*p.a.colStride+r0:], p.a.colStride, min(blockK, p.k-k0), r1-r0)
		for j := c0; j < c1 && !stopped(o.stop); j += directColumns {
			b := p.newBlock(s, sums.from(j-c0), r0, r1, j, min(c1, j+directColumns), k0)
			b.rows, b.nextRows = matrix{v: s.a, rowStride: stride, colStride: 1}, &s.a[0]
			if p.isRowMajor() && b.c1 < c1 {
				b.next, b.nextSteps = p.b.from(k0*p.b.rowStride+b.c1), b.steps
			}
			p.packB(s.b, s, k0, b.steps, b.c0, b.c1)
			b.run(o.avx512)
		}
	}
}

func (p *matmul) newBlock(s *scratch, sums matrix, r0, r1, c0, c1, k0 int) directBlock {
	b := directBlock{matmul: p, packed: s.b, sums: sums, r0: r0, r1: r1, c0: c0, c1: c1, k0: k0,
		steps: min(blockK, p.k-k0), flags: pick(k0 > 0, addSums, 0), nextK: k0 + blockK}
	if b.nextK >= p.k {
		b.nextK, b.flags = 0, b.flags|p.epilogueFlags()
	}
	return b
}

// predictNext guesses which block of B this thread will pack next. Threads take blocks from both ends, and go on to the
// same end of the upcoming matmul when they meet in the middle. Tasks that cover whole rows start over instead.
func (b *directBlock) predictNext(u *upcoming, wholeRows bool) {
	width, left := b.c1-b.c0, b.c0+b.c1 <= b.n
	own := upcoming{b.b, b.k, b.n, b.prepacked}
	switch {
	case b.nextK > 0:
		b.next, b.nextSteps = own.block(b.nextK, b.c0, width)
	case wholeRows:
		b.next, b.nextSteps = own.block(0, b.c1%b.n, width)
	case left && 2*b.c1 < b.n:
		b.next, b.nextSteps = own.block(0, b.c1, width)
	case !left && 2*b.c0 > b.n:
		b.next, b.nextSteps = own.block(0, max(0, b.c0-width), width)
	case u.k > 0:
		b.next, b.nextSteps = u.block(0, pick(left, 0, max(0, u.n-width)), width)
	}
}

// block returns the memory of the block of weights at row k0 and column c0 as a matrix, and its number of rows.
func (u *upcoming) block(k0, c0, width int) (matrix, int) {
	steps := min(blockK, u.k-k0)
	if u.prepacked {
		return matrix{v: u.b.v[k0*u.b.rowStride+c0*steps:], rowStride: width, colStride: 1}, steps
	}
	return u.b.from(k0*u.b.rowStride + c0), steps
}

func (b *directBlock) run(avx512 bool) {
	for r, high := b.r0, 0; r < b.r1; r += high {
		// Fewer than four rows cannot hide the latency of an FMA, so the last two strips share their rows.
		high = min(mr, b.r1-r)
		if b.r1-r > mr && b.r1-r < mr+4 {
			high = (b.r1 - r + 1) / 2
		}
		n := b.c1 - b.c0
		if panels := n / nr; avx512 && panels > 1 && high >= 4 {
			for j, tiles := 0, ceilDiv(panels, maxWidePanels); tiles > 0; tiles-- {
				wide := int(uint32(panels-j) / uint32(tiles)) // Older CPUs divide 64 bits several times as slowly.
				b.strip(wideKernels[high][wide], r, high, j*nr, wide*nr)
				j += wide
			}
		} else if panels == 1 && high == mr { // A single panel has to prefetch all rows of the next strip.
			b.strip(directNarrow6x16, r, high, 0, nr)
		} else if n >= nr {
			b.strip(directKernels[high].panels, r, high, 0, n/nr*nr)
		}
		for j := n / nr * nr; j < n; j += nr / 2 {
			b.strip(directKernels[high].edge, r, high, j, min(nr/2, n-j))
		}
		for i := r; i < r+high && b.nextK == 0 && b.flags&lastBlock == 0; i++ {
			b.finishRow(i, b.c0, b.sums.v[(i-b.r0)*b.sums.rowStride:][:n])
		}
	}
}

// strip multiplies a few rows of A by n columns of the packed block, starting at its column j.
func (b *directBlock) strip(multiply directKernel, r, high, j, n int) {
	var rowBias, columnBias, residual *float32
	if b.flags&addRowBias != 0 {
		rowBias = &b.rowBias[r]
	}
	if b.flags&addColumnBias != 0 {
		columnBias = &b.bias[b.c0+j]
	}
	if b.flags&addResidual != 0 {
		residual = &b.residual[r*b.sums.rowStride+b.c0+j]
	}
	nextA := b.nextRows
	if r+high < b.r1 {
		nextA = &b.rows.v[(min(r+high+j/nr*2, b.r1-1)-b.r0)*b.rows.rowStride]
	}
	// Only the last strips prefetch B, which keeps its lines from being evicted before they are packed.
	nextB, nextBStride := &b.packed[0], 0
	if row := (b.r1 - r - 1) / mr * (b.steps / 8); row < b.nextSteps {
		nextB, nextBStride = &b.next.v[min(row*b.next.rowStride+j, len(b.next.v)-1)], b.next.rowStride
	}
	multiply(b.steps, n, &b.rows.v[(r-b.r0)*b.rows.rowStride], b.rows.rowStride, &b.packed[j/nr*nr*b.steps+j%nr],
		&b.sums.v[(r-b.r0)*b.sums.rowStride+j], b.sums.rowStride, b.flags, b.alpha,
		rowBias, columnBias, residual, nextA, nextB, nextBStride)
}
