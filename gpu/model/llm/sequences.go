package llm

import (
	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/internal/tensor"
)

// chunked has the parts of decoder.Sequences that a Model and a Batch share. The rows of a pass are the tokens of its
// chunks, in order.
//
// A GPU runs consecutive commands of one kernel in one launch, so each kernel has its own loop over the chunks.
type chunked struct {
	model  *Model
	chunks []Chunk
}

// each calls do with every chunk and its first row.
func (s chunked) each(do func(c *Chunk, row int)) {
	row := 0
	for i := range s.chunks {
		do(&s.chunks[i], row)
		row += len(s.chunks[i].Tokens)
	}
}

// rotate applies a layer's position embedding to the queries, and to the keys if there are any.
func (s chunked) rotate(q, k tensor.Tensor, r tensor.Rotation) {
	if !r.Frequencies.Exists() {
		return
	}
	for _, x := range [...]tensor.Tensor{q, k} {
		if x.Exists() {
			s.each(func(c *Chunk, row int) { s.model.rotateChunk(x.Slice(row, len(c.Tokens)), c, r.RoPEOptions) })
		}
	}
	if r.QueryScale.Exists() {
		s.model.ops.MulRow(q.Reshape(r.HeadDim), r.QueryScale)
	}
}

func (s chunked) Convolve(l int, dst, x, filter tensor.Tensor) tensor.Tensor {
	s.each(func(c *Chunk, row int) {
		state, _ := s.model.statesOf(l, c)
		s.model.ops.CausalConv(dst.Slice(row, len(c.Tokens)), x.Slice(row, len(c.Tokens)), filter, state)
	})
	return dst
}

func (s chunked) DeltaRule(l int, dst, qkv tensor.Tensor, g tensor.DeltaGates) tensor.Tensor {
	s.model.ops.ActivateGates(g)
	s.each(func(c *Chunk, row int) {
		_, state := s.model.statesOf(l, c)
		n := len(c.Tokens)
		s.model.ops.DeltaRule(dst.Slice(row, n), qkv.Slice(row, n), g.Alpha.Slice(row, n), g.Beta.Slice(row, n), state)
	})
	return dst
}

// contiguous implements decoder.Sequences for the single chunk of a Model.
type contiguous struct{ chunked }

// Attend applies RoPE, appends any keys and values to the layer's contiguous KV cache, and writes the attention output
// of the last dst.Rows queries to dst.
func (s contiguous) Attend(
	l int, dst, q, k, v tensor.Tensor, r tensor.Rotation, o tensor.AttentionOptions,
) tensor.Tensor {
	m := s.model
	s.rotate(q, k, r)
	keys, values, row := m.buf.keys[l], m.buf.values[l], m.cacheRow(l, s.chunks[0].Position)
	if k.Exists() {
		m.ops.AppendKV(keys, values, k, v, row)
	}
	skipped := q.Rows - dst.Rows
	m.ops.Attention(dst, q.Slice(skipped, dst.Rows), keys, values, row+skipped, o)
	return dst
}

// paged implements decoder.Sequences for a Batch, which needs the attention output of all rows or of none.
type paged struct {
	chunked
	batch *Batch
}

// Attend applies RoPE, stores any keys and values in the pages of their sequences, and writes the attention output of
// each chunk to dst, unless dst has no rows.
func (s paged) Attend(l int, dst, q, k, v tensor.Tensor, r tensor.Rotation, o tensor.AttentionOptions) tensor.Tensor {
	b := s.batch
	s.rotate(q, k, r)
	if k.Exists() {
		s.each(func(c *Chunk, row int) { s.storeKV(l, c, k.Row(row), v.Row(row)) })
	}
	if dst.Rows == 0 {
		return dst
	}
	tables := b.pageTables
	if b.usesWindowPool(l) {
		tables = b.windowTables
	}
	tableStart := 0
	s.each(func(c *Chunk, row int) {
		n := len(c.Tokens)
		b.attendChunk(l, c, dst.Slice(row, n), q.Slice(row, n), tables.Slice(tableStart, len(c.Pages)), o)
		tableStart += len(c.Pages)
	})
	return dst
}

// storeKV writes the keys and values of a chunk, which start at k and v, to its pages.
func (s paged) storeKV(l int, c *Chunk, k, v tensor.Tensor) {
	b := s.batch
	for done := 0; done < len(c.Tokens); {
		position := c.Position + done
		row := position % kernel.PageRows
		n := min(len(c.Tokens)-done, kernel.PageRows-row)
		page := b.pages[l].Slice(int(b.pageOf(c, position, b.usesWindowPool(l))), 1)
		b.ops.StoreKV(page, k.Slice(done, n), v.Slice(done, n), row)
		done += n
	}
}
