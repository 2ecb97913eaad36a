package simt

import "idlemesh/gpu/kernel"

// These constants must match fast_attention.cl.
const (
	maxTiledHead  = 256
	bundleQueries = 8
	scoreRows     = 64
	flashQueries  = 128
)

func (p *Plan) attention() {
	c := &p.c
	rows, heads := uint64(c.Params[1]), uint64(c.M)*uint64(c.N)
	switch p.fast {
	case "":
		groups := batchSize(heads, 4*rows)
		p.needScratch(4 * rows * groups)
		p.run("attention", groups, groupColumns(c.K, p.GroupSize))
	case attentionTiled:
		p.attentionTiled()
	default:
		p.run(p.fast, ceilDiv(heads/uint64(c.L), flashQueries)*uint64(c.L))
	}
}

// bundleShape returns how many tokens, and how many heads of one KV head, share their keys and values.
func bundleShape(c *kernel.Command) (tokens, heads uint32) {
	group := c.N / c.L
	for heads = min(group, bundleQueries); group%heads != 0; {
		heads--
	}
	// With a sliding window, each token starts its chains at a different row.
	if window := c.Params[3]; window != 0 && window < c.Params[1] {
		return 1, heads
	}
	return bundleQueries / heads, heads
}

func (p *Plan) attentionTiled() {
	c := &p.c
	tokens, heads := bundleShape(c)
	rows := uint64(c.Params[1])
	if c.Params[3] != 0 {
		rows = min(rows, uint64(c.Params[3]))
	}
	tiles, chains, dim := ceilDiv(rows, scoreRows), ceilDiv(rows, chainLength), uint64(c.K)
	bundles := ceilDiv(uint64(c.M), uint64(tokens)) * uint64(c.N/heads)
	size := 4 * bundleQueries * (tiles*scoreRows + chains*dim + 4)
	batch := batchSize(bundles, size)
	p.needScratch(batch * size)
	for from := uint64(0); from < bundles; from += batch {
		n := min(batch, bundles-from)
		q := [...]uint32{uint32(from), uint32(n), tokens, heads, uint32(tiles * scoreRows), uint32(chains)}
		p.run(attentionTiled, n*tiles, q[:]...)
		p.run("attention_tiled_softmax", n*bundleQueries, q[:]...)
		p.threads("attention_tiled_values", n*chains*dim, q[:]...)
		p.threads("attention_tiled_result", n*bundleQueries*dim, q[:]...)
	}
}

func (p *Plan) attentionPacked() {
	chunks, pairs := ceilDiv(uint64(p.c.Params[1]), kernel.ChunkRows), uint64(p.c.M)*uint64(p.c.N)
	size := 4 * chunks * (2 + uint64(p.c.K) + kernel.ChunkRows)
	batch := batchSize(pairs, size)
	p.needScratch(batch * size)
	for from := uint64(0); from < pairs; from += batch {
		n, q := min(batch, pairs-from), [...]uint32{uint32(from), uint32(from >> 32), uint32(chunks)}
		p.run("attention_packed", n*chunks, q[:]...)
		p.run("attention_packed_merge", n, q[:]...)
	}
}
