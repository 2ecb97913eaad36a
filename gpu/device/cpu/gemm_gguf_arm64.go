package cpu

import "idlemesh/gpu/kernel"

// These constants must match asm/neon/kernels/weights.c.
const (
	blockWords     = 12 // words of A for 32 elements
	groupWords     = 48 // words of a panel for 32 weights of four columns
	weightTileRows = 8
)

// gemmWeightsSIMD computes o.p with NEON kernels. It returns false if there are none for the command, which is the
// case for quantized weights that are summed in lanes.
func (o *call) gemmWeightsSIMD() bool {
	p, quantized := &o.p, o.c.B.Type.Format().Group > 0
	if !o.simd || quantized && o.c.InLanes() {
		return false
	}
	do := (*call).halfColumns
	p.a = matrix{v: floats(o.a), rowStride: p.k}
	if quantized {
		blocks := p.m * p.k / kernel.Block
		both := o.group.buffer(blocks * (blockWords + kernel.Q8.BlockWords()))
		o.toQ8(both[blocks*blockWords:], o.a[:p.m*p.k])
		addSums(blocks, &both[blocks*blockWords], &both[0])
		p.a, do = matrix{v: both, rowStride: p.k / kernel.Block * blockWords}, (*call).quantizedWeightColumns
	}
	o.forBlocks(ceilDiv(p.n, o.grid.width), do)
	return true
}

// quantizedWeightColumns computes the i-th range of output columns, four at a time. For more than two rows of A, it
// pays to decode the weights into a panel first.
func (o *call) quantizedWeightColumns(i int) {
	p, t, blocks := &o.p, o.c.B.Type, o.p.k/kernel.Block
	lo, size := i*o.grid.width, t.Format().Size(p.k)
	n := min(o.grid.width, p.n-lo)
	stride := (n + 3) &^ 3
	s := o.getScratch()
	defer o.scratch.Put(s)
	s.b, s.sums = grow(s.b, blocks*groupWords), grow(s.sums, (p.m+weightTileRows)*stride)
	for j := 0; j < n && !stopped(o.stop); j += 4 {
		b := &asBytes(o.b)[(lo+j)*size]
		if p.m <= 2 {
			for r := range p.m {
				dotColumns(int(t), n-j, blocks, &p.a.v[r*p.a.rowStride], b, &s.sums[r*stride+j])
			}
			continue
		}
		unpackColumns(int(t), n-j, blocks, b, &s.b[0])
		for r := 0; r < p.m; r += weightTileRows {
			tileColumns(int(t), p.m-r, blocks, &p.a.v[r*p.a.rowStride], &s.b[0], &s.sums[r*stride+j], stride)
		}
	}
	for r := 0; r < p.m && !stopped(o.stop); r++ {
		p.store(r, lo, s.sums[r*stride:][:n])
	}
}

// halfColumns computes the i-th range of output columns for F16 or BF16 weights.
func (o *call) halfColumns(i int) {
	p, t := &o.p, int(o.c.B.Type)
	s := o.getScratch()
	defer o.scratch.Put(s)
	for j, end := i*o.grid.width, min(p.n, (i+1)*o.grid.width); j < end && !stopped(o.stop); j += nr {
		b, n := &asBytes(o.b)[2*j*p.k], min(nr, end-j)
		if o.c.InLanes() {
			for r := range p.m {
				dotHalves(t, n, p.k, &p.a.v[r*p.k], b, &s.edge[0])
				p.store(r, j, s.edge[:n])
			}
			continue
		}
		s.b = grow(s.b, nr*p.k)
		packTransposed(t, n, p.k, b, p.k, &s.b[0])
		for r := range p.m {
			if r%tileRows == 0 {
				tilePanel(min(tileRows, p.m-r), p.k, &p.a.v[r*p.k], p.k, 1, &s.b[0], &s.edge[0])
			}
			p.store(r, j, s.edge[r%tileRows*nr:][:n])
		}
	}
}
