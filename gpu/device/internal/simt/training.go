package simt

import "idlemesh/gpu/kernel"

// maxChain limits the terms that one thread adds to a chain in one launch, so that the launch stays short. The next
// launch continues the chain.
const maxChain = 1 << 16

// gemmWeightsBack launches one work-group for each tile of Dst, in which a thread has 8 × 8 elements.
func (p *Plan) gemmWeightsBack() {
	c := &p.c
	p.run("gemm_gguf_back", p.tiles(ceilDiv(uint64(c.M), 2), ceilDiv(uint64(c.N), 2)), uint32(c.B.Type.Format().Bytes))
}

// maxSortedRows limits the rows that gemm_experts_sort sorts at a time, because its work is quadratic in their number.
const maxSortedRows = 1 << 14

// gemmExperts sorts the rows into tiles with one matrix each, and launches a work-group for each part of a tile.
func (p *Plan) gemmExperts() {
	c := &p.c
	m, side := uint64(c.M), p.tileSide()
	blockBytes, singleSum := uint32(c.B.Type.Format().Bytes), uint32(0)
	if hasSingleSum(c) {
		singleSum = 1
	}
	p.needScratch(8 * min(m, maxSortedRows)) // See sorted_row in experts.cl.
	for from := uint64(0); from < m; from += maxSortedRows {
		rows := min(maxSortedRows, m-from)
		tiles := min(rows, ceilDiv(rows, side)+uint64(c.L)-1)
		q := [...]uint32{blockBytes, uint32(from), uint32(rows), singleSum}
		p.threads("gemm_experts_sort", rows, q[:]...)
		p.run("gemm_experts", tiles*ceilDiv(uint64(c.N), 2*side), q[:]...)
	}
}

// hasSingleSum reports whether a GemmExperts sums like GemmGGUF, in one chain of unlimited length.
func hasSingleSum(c *kernel.Command) bool {
	return c.Flags&kernel.TransB != 0 && c.B.Type != kernel.F32
}

func (p *Plan) normBack() {
	m := uint64(p.c.M)
	batch := min(m, maxChain)
	p.needScratch(8 * batch)
	for from := uint64(0); from < m; from += batch {
		rows := min(batch, m-from)
		p.run("norm_back", rows, uint32(from), uint32(rows))
		if p.c.Op != kernel.RMSNormBackData {
			p.threads("norm_back_weights", uint64(p.c.N), uint32(from), uint32(rows))
		}
	}
}

// attentionBack processes the (head, token) pairs in batches whose softmax weights fit in scratch memory.
func (p *Plan) attentionBack() {
	c := &p.c
	rows, pairs := visibleRows(c), uint64(c.M)*uint64(c.N)
	if rows < uint64(c.Params[kernel.AttentionRows]) { // The keys and values that no token sees have a gradient of zero.
		next := p.next
		p.next.Addrs[0] += 4 * pairs * uint64(c.K)
		p.next.Args = Args{Op: uint32(kernel.Fill), M: 2 * c.Params[kernel.AttentionRows], N: c.L * c.K}
		p.threads("fill", 2*uint64(c.Params[kernel.AttentionRows])*uint64(c.L*c.K))
		p.next = next
	}
	if p.fast != "" {
		p.attentionBackTiled()
		return
	}
	perKVHead := pairs / uint64(c.L)
	batch := min(batchSize(pairs, 8*rows), maxChain)
	p.needScratch(8 * rows * batch)
	for from := uint64(0); from < pairs; from += batch {
		n := min(batch, pairs-from)
		first, last := from/perKVHead, (from+n-1)/perKVHead
		q := [...]uint32{uint32(from), uint32(from >> 32), uint32(n), uint32(first), uint32(last - first + 1),
			uint32(rows)}
		p.run("attention_back", n, q[:]...)
		p.threads("attention_back_cache", (last-first+1)*rows*uint64(c.K), q[:]...)
	}
}
