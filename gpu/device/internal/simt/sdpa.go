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
			return more > 0 && p.sdpaScratch(first, uint64(more)+1) > scratchBudget
		}))
		if shared := uint64(c.N / c.L); shared < tiles && tiles < left {
			tiles -= (first + tiles) % shared // Keep the query heads of one KV head in one launch.
		}
		p.needScratch(p.sdpaScratch(first, tiles))
		if p.fast != "" {
			p.sdpaTiledPart(first, tiles)
		} else {
			p.sdpaPart(first, tiles)
		}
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

func (p *Plan) sdpaScratch(first, tiles uint64) uint64 {
	c := &p.c
	rows := mostSDPARows(c, first, tiles)
	ofToken := sdpaMatrices(c) * ceilDiv(rows, 4) * 4
	if p.fast != "" && rows > chainLength {
		ofToken += ceilDiv(rows, chainLength) * uint64(c.K)
	}
	return 4 * kernel.SDPABlock * tiles * ofToken
}

// sdpaGradients returns the number of gradients of keys or values that some tiles add to, once for each block of
// tokens.
func sdpaGradients(c *kernel.Command, first, tiles uint64) uint64 {
	if c.Op != kernel.SDPABack {
		return 0
	}
	shared := uint64(c.N / c.L)
	return 2 * ((first+tiles-1)/shared - first/shared + 1)
}

// sdpaPart plans the three launches that compute a range of tiles without a fast kernel: the scores, their softmax, and
// the weighted sums.
func (p *Plan) sdpaPart(first, tiles uint64) {
	const lanes = 16
	c := &p.c
	rows, tokens := mostSDPARows(c, first, tiles), min(uint64(c.M), kernel.SDPABlock)
	patches := func(lines, columns uint64) uint64 { return p.tiles(ceilDiv(lines, 2), columns) }
	ofTokens := tiles * patches(tokens, uint64(c.K))
	ofKeys := sdpaGradients(c, first, tiles) * patches(rows, uint64(c.K))
	q := [...]uint32{uint32(first), uint32(tiles), uint32(rows), uint32(ofTokens)}
	scores := "sdpa_scores"
	if c.Flags&kernel.HalfScores != 0 {
		scores = "sdpa_half_scores"
	}
	p.run(scores, sdpaMatrices(c)*tiles*patches(rows, tokens), q[:]...)
	p.run("sdpa_softmax", tiles*ceilDiv(tokens, uint64(p.GroupSize/lanes)), q[:]...)
	p.run("sdpa_sums", ofTokens+ofKeys, q[:]...)
}

// heldScores is the most scores that a thread of the fast softmax holds. See kernels/fast_sdpa_softmax.cl.
const heldScores = 20

// sdpaTiledPart is sdpaPart for the kernels in kernels/fast_sdpa.cl.
func (p *Plan) sdpaTiledPart(first, tiles uint64) {
	const lanes, narrowHead = 16, 64
	c := &p.c
	rows, tokens := ceilDiv(mostSDPARows(c, first, tiles), 4)*4, min(uint64(c.M), kernel.SDPABlock)
	softmax, sums := "sdpa_tiled_softmax", "sdpa_tiled_sums__128"
	if c.Op == kernel.SDPABack {
		softmax = "sdpa_tiled_softmax_back"
	}
	if c.K <= narrowHead {
		sums = "sdpa_tiled_sums__64"
	}
	across, chains := ceilDiv(uint64(c.K), wideTile), ceilDiv(rows, chainLength)
	ofKeys := sdpaGradients(c, first, tiles) * ceilDiv(rows, wideTile) * across
	threadsOfToken := max(lanes, groupColumns(uint32(ceilDiv(rows, heldScores)), LargeGroup))
	q := [...]uint32{uint32(first), uint32(tiles), uint32(rows), uint32(ofKeys), threadsOfToken}
	p.run(p.fast, sdpaMatrices(c)*tiles*ceilDiv(rows, wideTile), q[:]...)
	p.run(softmax, tiles*ceilDiv(tokens, uint64(LargeGroup/threadsOfToken)), q[:]...)
	p.run(sums, ofKeys+tiles*chains*across, q[:]...)
	if chains > 1 {
		p.threads("sdpa_tiled_result", tiles*kernel.SDPABlock*uint64(c.K)/4, q[:]...)
	}
}

// sdpaDepth covers the kernels of sdpaPart and sdpaTiledPart.
func (p *Plan) sdpaDepth(name string) (depth, bool) {
	c, q := &p.c, &p.next.Args.Q
	tiles, rows := uint64(q[1]), uint64(q[2])
	switch name {
	case "sdpa_tiled_softmax", "sdpa_tiled_softmax_back":
		return unsliced(2*heldScores + rows/128), true
	case "sdpa_tiled_result":
		return unsliced(rows / chainLength), true
	case "sdpa_scores", "sdpa_half_scores", sdpaTiled:
		return unsliced(uint64(c.K)), true
	case "sdpa_softmax":
		return unsliced(setupSteps + rows/2), true
	case "sdpa_sums", "sdpa_tiled_sums":
		if name == "sdpa_tiled_sums" {
			rows = min(rows, chainLength)
		}
		var chains uint64
		if c.Op == kernel.SDPABack {
			blocks := min(ceilDiv(tiles, uint64(c.N)), ceilDiv(uint64(c.M), kernel.SDPABlock))
			chains = min(tiles, blocks*uint64(c.N/c.L))
		}
		return unsliced(max(rows, chains*kernel.SDPABlock)), true
	}
	return depth{}, false
}
