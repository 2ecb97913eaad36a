package simt

import (
	"iter"

	"idlemesh/gpu/kernel"
)

// This file plans attention and its gradient for many tokens. See kernels/fast_attention_wide.cl.

// maxTiledPairs limits the terms that attention_back_tiled adds to the chains of a KV head, so that it stays short.
const maxTiledPairs = 1 << 14

// isWide reports whether attention_wide can run c. Unless eager is set, c must also fill a large GPU with tiles of 64
// tokens, even in the parts whose scores fit in scratch memory.
func isWide(c *kernel.Command, eager bool) bool {
	const tile, leastPairs, mostRows = 64, 128 * 64, 4096
	p := &c.Params
	options := p[kernel.AttentionWindow] | p[kernel.AttentionSoftCap] | p[kernel.AttentionSinkIndex]
	if c.BaseOp() != kernel.Attention || options != 0 || c.M < tile {
		return false
	}
	return eager || uint64(c.M)*uint64(c.N) >= leastPairs && usedRows(c) <= mostRows
}

// An attentionPart is some tokens of some heads.
type attentionPart struct{ head, heads, token, tokens, rows uint64 }

func (a attentionPart) args() []uint32 {
	return []uint32{uint32(a.head), uint32(a.heads), uint32(a.token), uint32(a.tokens), uint32(a.rows)}
}

// attentionParts yields as many whole heads at a time as fit in scratch memory, or else some tokens of one head. Either
// way, the chains of the keys' and values' gradients get their terms in the specified order.
func (p *Plan) attentionParts(pairBytes uint64) iter.Seq[attentionPart] {
	m, n, rows := uint64(p.c.M), uint64(p.c.N), visibleRows(&p.c)
	pairs := min(batchSize(m*n, pairBytes), maxTiledPairs)
	heads, tokens := max(1, pairs/m), min(pairs, m)
	p.needScratch(pairBytes * heads * tokens)
	return func(yield func(attentionPart) bool) {
		for head := uint64(0); head < n; head += heads {
			for token := uint64(0); token < m; token += tokens {
				if !yield(attentionPart{head, min(heads, n-head), token, min(tokens, m-token), rows}) {
					return
				}
			}
		}
	}
}

func (p *Plan) attentionWide() {
	for a := range p.attentionParts(4 * (visibleRows(&p.c) + 1)) {
		q := a.args()
		p.run("attention_wide_scores", a.heads*p.tiles(a.tokens, a.rows), q...)
		p.run("attention_wide_softmax", a.heads*a.tokens, q...)
		p.run(attentionWide, a.heads*p.tiles(a.tokens, uint64(p.c.K)), q...)
	}
}

func (p *Plan) attentionBackTiled() {
	shared, dim := uint64(p.c.N/p.c.L), uint64(p.c.K)
	for a := range p.attentionParts(8 * visibleRows(&p.c)) {
		kvHeads := (a.head+a.heads-1)/shared - a.head/shared + 1
		ofCache := 2 * kvHeads * p.tiles(a.rows, dim)
		q := append(a.args(), uint32(ofCache))
		p.run("attention_back_scores", 2*a.heads*p.tiles(a.tokens, a.rows), q...)
		p.run("attention_back_softmax", a.heads*a.tokens, q...)
		p.run(attentionBackTiled, ofCache+a.heads*p.tiles(a.tokens, dim), q...)
	}
}
