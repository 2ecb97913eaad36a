package cpu

// directColumns is the width of a packed block of B in directTask. The block stays in the L2 cache, while a strip of
// rows of A stays in L1.
const directColumns = 8 * nr

type directKernel func(k int, a *float32, aStride int, b, from *float32, fromStride int, to *float32, toStride int,
	ahead *float32, aheadStride int)

// directKernels holds the microkernel for each number of rows.
var directKernels = [mr + 1]directKernel{nil, direct1x16, direct2x16, direct3x16, direct4x16, direct5x16, direct6x16}

// A directBlock is the part of a matmul that shares one packed block of B.
type directBlock struct {
	*matmul
	s         *scratch
	sums      matrix // starts at the block's first row and column
	r0, r1    int
	c0, c1    int
	k0, steps int
	next      matrix // the part of B that will be packed next; v is nil if it is not worth prefetching
	nextSteps int
}

// directTask computes rows r0 to r1 and columns c0 to c1 without packing A, whose rows must be contiguous. Packing A
// costs as much as the multiplications themselves if B is narrow, as it is in attention and in deep convolutions.
func (o *call) directTask(p *matmul, s *scratch, sums matrix, r0, r1, c0, c1 int) {
	width := ceilDiv(ceilDiv(c1-c0, ceilDiv(c1-c0, directColumns)), nr) * nr
	s.b = grow(s.b, width*min(p.k, blockK))
	for j := c0; j < c1; j += width {
		for k0 := 0; k0 < p.k && !stopped(o.stop); k0 += blockK {
			b := directBlock{matmul: p, s: s, sums: sums.from(j - c0), r0: r0, r1: r1, c0: j, c1: min(c1, j+width),
				k0: k0, steps: min(blockK, p.k-k0)}
			nextK, nextColumn := k0+blockK, j
			if nextK >= p.k {
				nextK, nextColumn = 0, j+width
			}
			if p.image == nil && p.b.colStride == 1 && nextColumn < c1 {
				b.next, b.nextSteps = p.b.from(nextK*p.b.rowStride+nextColumn), min(blockK, p.k-nextK)
			}
			p.packB(s, k0, b.steps, b.c0, b.c1)
			b.run()
		}
	}
}

func (b *directBlock) run() {
	for r, high := b.r0, 0; r < b.r1; r += high {
		// Fewer than four rows cannot hide the latency of an FMA, so the last two strips share their rows.
		if high = min(mr, b.r1-r); b.r1-r > mr && b.r1-r < mr+4 {
			high = (b.r1 - r + 1) / 2
		}
		b.strip(r, high)
		for i := r; i < r+high && b.k0+b.steps == b.k; i++ {
			b.finishRow(i, b.c0, b.sums.v[(i-b.r0)*b.sums.rowStride:][:b.c1-b.c0])
		}
	}
}

// strip multiplies a few rows of A by the packed block.
func (b *directBlock) strip(r, high int) {
	s, kernel, first := b.s, directKernels[high], b.k0 == 0
	a := b.a.v[r*b.a.rowStride+b.k0:]
	for j := 0; j < b.c1-b.c0; j += nr {
		ahead, aheadStride := b.prefetchTarget(r, high, j/nr)
		to, from, stride := s.tilePointers(b.sums, r-b.r0, j, first)
		panel, w := &s.b[j*b.steps], b.c1-b.c0-j
		if w >= nr {
			kernel(b.steps, &a[0], b.a.rowStride, panel, from, stride, to, b.sums.rowStride, ahead, aheadStride)
			continue
		}
		kernel(b.steps, &a[0], b.a.rowStride, panel, &s.zero[0], 0, &s.edge[0], nr, ahead, aheadStride)
		for i := range high {
			row, part := b.sums.v[(r-b.r0+i)*b.sums.rowStride+j:][:w], s.edge[i*nr:][:w]
			if first {
				copy(row, part)
			} else {
				add(row, row, part)
			}
		}
	}
}

// prefetchTarget returns what a microkernel should prefetch. The first panels of a strip each fetch one row of the next
// strip, and the others fetch the next block of B a column of cache lines at a time.
func (b *directBlock) prefetchTarget(r, high, panel int) (start *float32, stride int) {
	if panel < mr {
		return &b.a.v[min(r+high+panel, b.m-1)*b.a.rowStride+b.k0], 4
	}
	const panels = directColumns / nr
	// Counting from the last strip keeps the lines from being evicted before they are packed.
	turn, lines := (b.r1-r-1)/mr*(panels-mr)+panel-mr, b.steps/4
	if row := turn / panels * lines; row < b.nextSteps {
		return &b.next.v[min(row*b.next.rowStride+turn%panels*nr, len(b.next.v)-1)], b.next.rowStride
	}
	return &b.s.zero[0], 0
}
