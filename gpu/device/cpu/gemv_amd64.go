package cpu

// gemvSIMD computes columns c0 to c1 of a single-row matmul. It returns false if there are too few columns for SIMD.
func (o *call) gemvSIMD(p *matmul, c0, c1 int) bool {
	s := o.getScratch()
	defer o.scratch.Put(s)
	switch {
	case p.b.rowStride == 1 && p.n >= 8:
		o.gemvColumnMajor(p, s, c0, c1)
	case p.b.colStride == 1 && p.n >= 8:
		if c0 += p.gemvRowMajorWide(o.stop, s, c0, c1); c0 < c1 {
			p.gemvRowMajor(o.stop, s, c0, c1)
		}
	default:
		return false
	}
	return true
}

// gemvColumnMajor computes a GEMV in which each column of B is contiguous in memory. The columns are split into
// groups of eight, which are assigned round-robin to four read cursors.
func (o *call) gemvColumnMajor(p *matmul, s *scratch, c0, c1 int) {
	n, groups := c1-c0, ceilDiv(c1-c0, 32)*4
	s.sums = grow(s.sums, 8*(groups+5)) // Some cursors run past the end while the others finish.
	clear(s.sums)
	w, x := newGEMVScan(p, c0, c1, len(s.sums)-8), p.paddedRow(s, 0, p.k)
	for w.cursors[3].group < groups && !stopped(o.stop) {
		steps := w.step()
		if o.avx512 {
			gemvT32AVX512(steps, &w.args[0].row, &x[0], &p.b.v[0], p.b.colStride, &w.partialSums[0][0], &s.sums[0])
		} else {
			gemvT32(steps, &w.args[0].row, &x[0], &p.b.v[0], p.b.colStride, &w.partialSums[0][0], &s.sums[0])
		}
	}
	p.storeSIMD(0, c0, s.sums[:n&^7])
	if last := ceilDiv(n, 8) * 8; n < last {
		p.storeSIMD(0, c1-n%8, s.sums[last-n%8:last])
	}
}

// gemvRowMajorWide computes most columns of a wide GEMV whose B has contiguous rows. It returns the number of columns
// computed, and gemvRowMajor does the rest. Rows can be pages apart and sequential reads are fastest, so it sweeps
// all columns of a few rows before moving on.
func (p *matmul) gemvRowMajorWide(stop <-chan struct{}, s *scratch, c0, c1 int) int {
	n := (c1 - c0) &^ 15
	if n < 256 {
		return 0
	}
	s.sums = grow(s.sums, 2*n)
	sums, part := s.sums[:n], s.sums[n:2*n]
	clear(sums)
	for k0 := 0; k0 < p.k && !stopped(stop); k0 += blockK {
		steps := min(blockK, p.k-k0)
		x := p.paddedRow(s, k0, steps)
		clear(part)
		b, k := p.b.v[k0*p.b.rowStride+c0:], 0
		for ; k+8 <= steps; k += 8 {
			axpyRows8(n, &x[k], &b[k*p.b.rowStride], p.b.rowStride, &part[0])
		}
		for ; k < steps; k++ {
			axpy8(n, &part[0], &b[k*p.b.rowStride], x[k])
		}
		add8(n, &sums[0], &sums[0], &part[0])
	}
	p.storeSIMD(0, c0, sums)
	return n
}

func (p *matmul) gemvRowMajor(stop <-chan struct{}, s *scratch, c0, c1 int) {
	n := (c1 - c0) &^ 7
	s.sums = grow(s.sums, n+8) // The last group of eight columns overlaps the previous group.
	clear(s.sums)
	for k0 := 0; k0 < p.k && !stopped(stop); k0 += blockK {
		steps := min(blockK, p.k-k0)
		x := p.paddedRow(s, k0, steps)
		b := p.b.v[k0*p.b.rowStride:]
		accumulateColumns(steps, &x[0], b[c0:], p.b.rowStride, s.sums[:n])
		if c0+n < c1 {
			gemvCols8(steps, &x[0], &b[c1-8], p.b.rowStride, &s.sums[n])
		}
	}
	p.storeSIMD(0, c0, s.sums[:n])
	if c0+n < c1 {
		p.storeSIMD(0, c0+n, s.sums[n+8-(c1-c0-n):])
	}
}

// paddedRow returns the elements [k0, k0+steps) of A as a contiguous slice, padded with zeros to a multiple of 16.
func (p *matmul) paddedRow(s *scratch, k0, steps int) []float32 {
	from, n := p.a.v[k0*p.a.colStride:], ceilDiv(steps, 16)*16
	if p.a.colStride == 1 && steps == n {
		return from[:n]
	}
	s.a = grow(s.a, n)
	for k := range steps {
		s.a[k] = from[k*p.a.colStride]
	}
	clear(s.a[steps:])
	return s.a
}
