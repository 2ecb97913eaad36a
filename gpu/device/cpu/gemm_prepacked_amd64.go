package cpu

// readsPrepacked reports whether every matmul that isPrepackable runs as directTask.
func (b *Backend) readsPrepacked() bool { return b.simd }

// multiplyPrepacked computes a matmul with prepacked weights. Narrow blocks cost no extra packing, so the threads can
// take their panels from a queue.
func (o *call) multiplyPrepacked() {
	p := &o.p
	o.grid = o.tasks(p.m, p.n, p.k, 1)
	panels := p.n / nr
	o.forQueue(panels*o.grid.rowBlocks, panels, p.blockColumns(o.grid.height)/nr, func(o *call, lo, hi int) {
		panels := o.p.n / nr
		r0, c0 := lo/panels*o.grid.height, lo%panels*nr
		o.computeTask(&o.p, r0, min(o.p.m, r0+o.grid.height), c0, c0+(hi-lo)*nr)
	})
}

// A convolution shares its packed image if it has at most sharedColumns pixels, and the copy at most sharedWords.
const sharedColumns, sharedWords = 16 * nr, 1 << 20

// convolveShared computes a convolution of one small image with many filters, and returns false for any other. Threads
// have to divide the filters between them, so they first pack the image together instead of once each.
func (o *call) convolveShared(l int) bool {
	p := &o.p
	width := ceilDiv(p.n, nr) * nr
	if l > 1 || p.m < cachedRows || width > sharedColumns || p.k*width > sharedWords {
		return false
	}
	panels := o.group.buffer(p.k * width)
	o.forBlocks(ceilDiv(p.k, blockK)*width/nr, (*call).packShared)
	p.b, p.image, p.prepacked = matrix{v: panels, rowStride: width, colStride: 1}, nil, true
	o.grid = grid{height: p.m}
	const rows = 2 * mr // in the shortest range
	n := ceilDiv(p.m, rows)
	o.forQueue(n, n, 2*cachedRows/rows, func(o *call, lo, hi int) {
		o.computeTask(&o.p, lo*rows, min(o.p.m, hi*rows), 0, o.p.n)
	})
	return true
}

// packShared packs one panel of one block of rows into the layout of prepacked weights.
func (o *call) packShared(i int) {
	p, s := &o.p, o.getScratch()
	defer o.scratch.Put(s)
	panels := ceilDiv(p.n, nr)
	k0, c0 := i/panels*blockK, i%panels*nr
	steps := min(blockK, p.k-k0)
	p.packB(o.group.packedA[0][k0*panels*nr+c0*steps:], s, k0, steps, c0, min(p.n, c0+nr))
}
