package simt

import "idlemesh/gpu/kernel"

// These constants must match fast_attention.cl.
const (
	maxTiledHead  = 256
	bundleQueries = 8
	scoreRows     = 64
)

// sharedHeads must match SHARED in packed_kv.cl.
const sharedHeads = 4

// usedRows returns the number of KV cache rows up to the last one that a token of an attention command sees.
func usedRows(c *kernel.Command) uint64 {
	if c.Flags&kernel.Causal != 0 {
		return uint64(c.Params[kernel.AttentionPosition] + c.M)
	}
	return uint64(c.Params[kernel.AttentionRows])
}

// visibleRows returns the largest number of KV cache rows that one token sees. A command's cost counts no other rows,
// so they must not add to its scratch memory or its launches.
func visibleRows(c *kernel.Command) uint64 {
	if window := c.Params[kernel.AttentionWindow]; window != 0 {
		return min(usedRows(c), uint64(window))
	}
	return usedRows(c)
}

func (p *Plan) attention() {
	c := &p.c
	rows, heads := visibleRows(c), uint64(c.M)*uint64(c.N)
	switch p.fast {
	case "":
		for from, most := uint64(0), batchSize(heads, 4*rows); from < heads; from += most {
			groups := min(most, heads-from)
			p.batched(4*rows*groups, [6]uint32{groupColumns(c.K, p.GroupSize), uint32(from), uint32(rows)},
				stage{kernel: "attention", groups: groups})
		}
	case attentionTiled:
		p.attentionTiled()
	case attentionWide:
		p.attentionWide()
	}
}

// bundleShape returns how many tokens, and how many heads of one KV head, share their keys and values.
func bundleShape(c *kernel.Command) (tokens, heads uint32) {
	group := c.N / c.L
	for heads = min(group, bundleQueries); group%heads != 0; {
		heads--
	}
	// With a sliding window, each token starts its chains at a different row.
	if window := c.Params[kernel.AttentionWindow]; window != 0 && window < c.Params[kernel.AttentionRows] {
		return 1, heads
	}
	return bundleQueries / heads, heads
}

func (p *Plan) attentionTiled() {
	c := &p.c
	tokens, heads := bundleShape(c)
	rows := visibleRows(c)
	tiles, chains, dim := ceilDiv(rows, scoreRows), ceilDiv(rows, chainLength), uint64(c.K)
	bundles := ceilDiv(uint64(c.M), uint64(tokens)) * uint64(c.N/heads)
	size := 4 * bundleQueries * (tiles*scoreRows + chains*dim + 4)
	batch := batchSize(bundles, size)
	for from := uint64(0); from < bundles; from += batch {
		n := min(batch, bundles-from)
		p.batched(n*size, [6]uint32{uint32(from), uint32(n), tokens, heads, uint32(tiles * scoreRows), uint32(chains)},
			stage{kernel: attentionTiled, groups: n * tiles, grows: true},
			stage{kernel: "attention_tiled_softmax", groups: n * bundleQueries},
			stage{kernel: "attention_tiled_values", groups: ceilDiv(n*chains*dim, LargeGroup), grows: true},
			stage{kernel: "attention_tiled_result", groups: n * bundleQueries})
	}
}

// quantizeAttention fuses the quantization of the current matmul's input into the attention launches before it, which
// saves a launch. Fusing is possible if the open batch runs attention_tiled, and the outputs of its members, one after
// the other, are exactly the operand A. The quantized rows take size bytes of scratch memory. If quantizeAttention
// returns false, the plan is unchanged and the caller must quantize A.
func (p *Plan) quantizeAttention(size uint64) bool {
	c, b := &p.c, p.openBatch()
	if b == nil || b.stages[0].kernel != attentionTiled || b.buffers[0] != c.A.Buffer || b.scratch+size > scratchBudget {
		return false
	}
	at := c.A.Offset
	for i := range b.members {
		m := &p.table[b.first+i]
		// The last part of a command that was split does not start at its first bundle.
		if m.distances[0] != at || m.args.Q[0] != 0 || m.args.K%kernel.Block != 0 {
			return false
		}
		at += 4 * uint64(m.args.M) * uint64(m.args.N) * uint64(m.args.K)
	}
	if at != c.A.Offset+4*uint64(c.M)*uint64(c.K) {
		return false
	}
	b.quantized, b.rows, b.columns, b.quantizedBytes = c.A, c.M, c.K, size
	p.needScratch(size + b.scratch)
	return true
}

func (p *Plan) attentionPacked() {
	c := &p.c
	// A window can start in the last row of a chunk.
	chunks := ceilDiv(min(usedRows(c), visibleRows(c)+kernel.ChunkRows-1), kernel.ChunkRows)
	bundles := uint64(c.M) * uint64(c.L) * ceilDiv(uint64(c.N/c.L), sharedHeads)
	size := 4 * sharedHeads * chunks * (2 + uint64(c.K))
	batch := batchSize(bundles, size)
	for from := uint64(0); from < bundles; from += batch {
		n := min(batch, bundles-from)
		p.batched(n*size, [6]uint32{uint32(from), uint32(chunks)},
			stage{kernel: "attention_packed", groups: n * chunks, grows: true},
			stage{kernel: "attention_packed_merge", groups: n * sharedHeads})
	}
}
