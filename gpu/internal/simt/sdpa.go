package simt

import (
	"sort"

	"idlemesh/gpu/kernel"
)

// maxSDPAPart limits the tiles that one launch adds to the gradient of a KV head, so that it stays short.
const maxSDPAPart = 1 << 10

// sdpa plans as many tiles at a time as have room for their scores in scratch memory. See kernels/sdpa.cl.
func (p *Plan) sdpa() {
	c := &p.c
	first := uint64(c.Params[kernel.SDPAFirstTile])
	for left := uint64(c.Params[kernel.SDPATiles]); left > 0; {
		tiles := uint64(sort.Search(int(min(left, maxSDPAPart)), func(more int) bool {
			return more > 0 && sdpaScratch(c, first, uint64(more)+1) > scratchBudget
		}))
		p.sdpaPart(first, tiles)
		first, left = first+tiles, left-tiles
	}
}

func sdpaMatrices(c *kernel.Command) uint64 {
	if c.Op == kernel.SDPABack {
		return 2
	}
	return 1
}

// mostSDPARows returns the largest number of rows among some tiles. That number grows until a sequence ends.
func mostSDPARows(c *kernel.Command, first, tiles uint64) uint64 {
	last := c.SDPATile(first + tiles - 1)
	if last.Sequence != c.SDPATile(first).Sequence {
		last = c.SDPATile(c.SDPATileCount() - 1)
	}
	return last.Rows
}

func sdpaScratch(c *kernel.Command, first, tiles uint64) uint64 {
	return 4 * kernel.SDPABlock * sdpaMatrices(c) * tiles * mostSDPARows(c, first, tiles)
}

func (p *Plan) sdpaPart(first, tiles uint64) {
	const lanes = 16
	c := &p.c
	rows, tokens := mostSDPARows(c, first, tiles), min(uint64(c.M), kernel.SDPABlock)
	patches := func(lines, columns uint64) uint64 { return p.tiles(ceilDiv(lines, 2), columns) }
	ofTokens := tiles * patches(tokens, uint64(c.K))
	var ofKeys uint64
	if c.Op == kernel.SDPABack {
		shared := uint64(c.N / c.L)
		runs := (first+tiles-1)/shared - first/shared + 1
		ofKeys = 2 * runs * patches(rows, uint64(c.K))
	}
	q := [...]uint32{uint32(first), uint32(tiles), uint32(rows), uint32(ofTokens)}
	p.needScratch(sdpaScratch(c, first, tiles))
	p.run("sdpa_scores", sdpaMatrices(c)*tiles*patches(rows, tokens), q[:]...)
	p.run("sdpa_softmax", tiles*ceilDiv(tokens, uint64(p.GroupSize/lanes)), q[:]...)
	p.run("sdpa_sums", ofTokens+ofKeys, q[:]...)
}

// sdpaDepth covers the three kernels of sdpaPart.
func (p *Plan) sdpaDepth(name string) (depth, bool) {
	c, q := &p.c, &p.next.Args.Q
	tiles, rows := uint64(q[1]), uint64(q[2])
	switch name {
	case "sdpa_scores":
		return unsliced(uint64(c.K)), true
	case "sdpa_softmax":
		return unsliced(setupSteps + rows/2), true
	case "sdpa_sums":
		var chains uint64
		if c.Op == kernel.SDPABack {
			blocks := min(ceilDiv(tiles, uint64(c.N)), ceilDiv(uint64(c.M), kernel.SDPABlock))
			chains = min(tiles, blocks*uint64(c.N/c.L))
		}
		return unsliced(max(rows, chains*kernel.SDPABlock)), true
	}
	return depth{}, false
}
