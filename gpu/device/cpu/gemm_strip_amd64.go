package cpu

import (
	"encoding/binary"

	"idlemesh/gpu/kernel"
)

// The strip kernels multiply a few rows of A by quantized weights without unpacking them first, for single or batched
// decoding. A strip is one weight column per SIMD lane. The results are bit-identical to those of the tile kernels.
const (
	stripRows    = 24      // with more rows, unpacking the weights for the tile kernels is faster
	stripColumns = 32      // columns that a thread claims at a time
	stripScratch = 64 * nr // scratch words for one block of each column
	streamLength = 63      // most columns that one lane reads in a row, if A has a single row
)

// A stripKernel accumulates into sums the products of packed rows of A and weight columns. Its stride parameter is
// the distance between columns, and its ahead parameter is the prefetch distance for the weights. Both are in bytes.
// For a single row, it overwrites sums and ignores ahead.
type stripKernel func(rows, k int, a *uint32, b *byte, stride, ahead int, sums, scratch *float32)

var stripKernels = [...]struct{ narrow, wide, vnni, avxVNNI stripKernel }{
	kernel.Q40:   {stripQ40, stripWideQ40, stripVNNIQ40, stripAVXVNNIQ40},
	kernel.Q41:   {stripQ41, stripWideQ41, stripVNNIQ41, stripAVXVNNIQ41},
	kernel.Q50:   {stripQ50, stripWideQ50, stripVNNIQ50, stripAVXVNNIQ50},
	kernel.Q51:   {stripQ51, stripWideQ51, stripVNNIQ51, stripAVXVNNIQ51},
	kernel.Q80:   {stripQ80, stripWideQ80, stripVNNIQ80, stripAVXVNNIQ80},
	kernel.IQ4NL: {stripIQ4NL, stripWideIQ4NL, stripVNNIIQ4NL, stripAVXVNNIIQ4NL},
	kernel.Q2K:   {stripQ2K, stripWideQ2K, stripVNNIQ2K, stripAVXVNNIQ2K},
	kernel.Q3K:   {stripQ3K, stripWideQ3K, stripVNNIQ3K, stripAVXVNNIQ3K},
	kernel.Q4K:   {stripQ4K, stripWideQ4K, stripVNNIQ4K, stripAVXVNNIQ4K},
	kernel.Q5K:   {stripQ5K, stripWideQ5K, stripVNNIQ5K, stripAVXVNNIQ5K},
	kernel.Q6K:   {stripQ6K, stripWideQ6K, stripVNNIQ6K, stripAVXVNNIQ6K},
	kernel.IQ4XS: {stripIQ4XS, stripWideIQ4XS, stripVNNIIQ4XS, stripAVXVNNIIQ4XS},
	kernel.MXFP4: {stripMXFP4, stripWideMXFP4, stripVNNIMXFP4, stripAVXVNNIMXFP4},
}

// usesSignMagnitude reports whether A must be packed with packSignMagnitude.
func (o *call) usesSignMagnitude() bool {
	return o.c.B.Type.Format().Zero == 128 && !o.vnni && !o.avxVNNI
}

func (o *call) multiplyStrips() {
	p := &o.p
	groups, words := groupsOf(o.c.B.Type.Format(), p.k)
	words = pick(o.usesSignMagnitude(), signWords, words)
	p.a = matrix{v: o.group.buffer(groups * p.m * words), rowStride: words, colStride: p.m * words}
	o.size = pick(p.m == 1, p.k, 512)
	o.prepare(ceilDiv(p.k, o.size), (*call).packStripRows)
	o.nextColumn.Store(0)
	multiply := (*call).weightStrips
	if p.m == 1 {
		multiply = (*call).weightStreams
	}
	o.forBlocks(min(o.threads, ceilDiv(p.n, o.grid.width)), multiply)
}

// chooseStripKernel returns the fastest kernel for the weights on this CPU, and its number of SIMD lanes.
func (o *call) chooseStripKernel() (strip stripKernel, lanes int) {
	use := stripKernels[o.c.B.Type]
	switch {
	case o.vnni:
		return use.vnni, nr
	case o.avx512:
		return use.wide, nr
	case o.avxVNNI:
		return use.avxVNNI, nr / 2
	}
	return use.narrow, nr / 2
}

// packStripRows quantizes the i-th range of k of every row of A, and interleaves the rows group by group.
func (o *call) packStripRows(i int) {
	p, f := &o.p, o.c.B.Type.Format()
	lo, hi := i*o.size, min(p.k, (i+1)*o.size)
	s := o.getScratch()
	defer o.scratch.Put(s)
	s.a = grow(s.a, (hi-lo)/kernel.Block*kernel.Q8.BlockWords())
	for r := range p.m {
		o.toQ8(s.a, row(o.a, r, p.k)[lo:hi])
		to := bitsOf(p.a.v)[lo/f.Group*p.a.colStride+r*p.a.rowStride:]
		if o.usesSignMagnitude() {
			packSignMagnitude(to, p.a.colStride, bitsOf(s.a))
		} else {
			packGroups(to, p.a.colStride, bitsOf(s.a), f)
		}
	}
}

const signWords = 18

// packSignMagnitude writes Q8 blocks as magnitudes, scale, bias and sign masks. Without VNNI, this is the only way
// that products with full 8-bit weights fit in 16-bit sums. For negative a, a·w = |a|·(w xor 255) + |a|, and the bias
// is the sum of those |a| terms.
func packSignMagnitude(to []uint32, stride int, q []uint32) {
	const lowest, even, ones = 0x0101010101010101, 0x00ff00ff00ff00ff, 0x0001000100010001
	for le, at := binary.LittleEndian, 0; len(q) > 0; at, q = at+stride, q[9:] {
		src, dst, sums := asBytes(q[1:9]), asBytes(to[at:][:signWords]), uint64(0)
		for i := 0; i < kernel.Block; i += 8 {
			x := le.Uint64(src[i:])
			signs := x >> 7 & lowest * 255
			x = (x ^ signs) + signs&lowest
			le.PutUint64(dst[i:], x)
			le.PutUint64(dst[40+i:], signs)
			sums += x&signs&even + x&signs>>8&even
		}
		to[at+8], to[at+9] = q[0], uint32(sums*ones>>48)
	}
}

// weightStrips takes output columns from a shared counter and computes them until none are left. Each thread takes
// only a few columns at a time, so that all threads finish together. A thread takes its next columns before it
// finishes the current ones, so that it can prefetch their weights.
func (o *call) weightStrips(int) {
	p, stride := &o.p, o.c.B.Type.Format().Size(o.p.k)
	strip, lanes := o.chooseStripKernel()
	s := o.getScratch()
	defer o.scratch.Put(s)
	s.sums = grow(s.sums, stripScratch+p.m*stripColumns+15)
	free := aligned(s.sums)
	sums := free[stripScratch:]
	take := func() int { return int(o.nextColumn.Add(stripColumns)) - stripColumns }
	for lo, next := take(), 0; lo < p.n && !stopped(o.stop); lo = next {
		first := min(lo, p.n-stripColumns) // The last range of columns overlaps the previous one.
		clear(sums)
		for j := first; j < first+stripColumns; j += lanes {
			if next = j + lanes; next == first+stripColumns {
				next = take()
			}
			strip(p.m, p.k, &bitsOf(p.a.v)[0], &asBytes(o.b)[j*stride], stride, (next-j)*stride,
				&sums[j-first], &free[0])
		}
		for r := range p.m {
			p.storeSIMD(r, lo, sums[r*stripColumns:][lo-first:stripColumns])
		}
	}
}

// weightStreams is like weightStrips for a single row, whose speed is limited by memory. A core reads memory fastest
// from several long sequential streams. Each SIMD lane therefore gets its own run of consecutive columns, and the
// columns of one strip lie a run apart.
func (o *call) weightStreams(int) {
	p, stride := &o.p, o.c.B.Type.Format().Size(o.p.k)
	strip, lanes := o.chooseStripKernel()
	s := o.getScratch()
	defer o.scratch.Put(s)
	s.sums = grow(s.sums, stripScratch+lanes+streamLength*lanes+15)
	free := aligned(s.sums)
	byLane, byColumn := free[stripScratch:][:lanes], free[stripScratch+lanes:]
	for !stopped(o.stop) {
		lo, run := o.takeRuns(lanes)
		if lo >= p.n {
			return
		}
		first := min(lo, p.n-run*lanes) // The last range of columns overlaps the previous one.
		for j := range run {
			strip(1, p.k, &bitsOf(p.a.v)[0], &asBytes(o.b)[(first+j)*stride], run*stride, 0, &byLane[0], &free[0])
			for lane, sum := range byLane {
				byColumn[lane*run+j] = sum
			}
		}
		p.storeSIMD(0, lo, byColumn[lo-first:run*lanes])
	}
}

// takeRuns claims a run of columns for each lane, and returns the first column and the length of a run. Runs get
// shorter as the columns run out, so that all threads finish together. Their length is odd, so that the lanes'
// addresses do not fall into the same cache set.
func (o *call) takeRuns(lanes int) (lo, run int) {
	left := o.p.n - int(o.nextColumn.Load())
	run = max(1, min(streamLength, left/lanes/(o.threads+1)))
	if run%2 == 0 {
		run--
	}
	return int(o.nextColumn.Add(int64(run*lanes))) - run*lanes, run
}
