package tensor

import "idlemesh/gpu/kernel"

// RoPEOptions describe a rotary position embedding.
type RoPEOptions struct {
	HeadDim int
	// Frequencies holds one angle per token for each rotated pair. The remaining elements of a head do not rotate.
	Frequencies Tensor
	// Halves pairs element i with i+n/2, as GPT-NeoX does, instead of with its neighbour.
	Halves bool
}

// A Rotation is the position embedding of a layer. It has no Frequencies if the layer has none.
type Rotation struct {
	RoPEOptions
	// QueryScale, if it exists, multiplies each query head. RoPE scaling multiplies both queries and keys by an attention
	// factor, and multiplying only the queries by its square gives the same scores.
	QueryScale Tensor
}

// RoPE rotates the heads of x in place. Row i is at position pos+i.
func (r *Recorder) RoPE(x Tensor, pos int, o RoPEOptions) {
	c := r.record(kernel.RoPE, x, x, o.Frequencies)
	c.N, c.K, c.L = uint32(x.Cols/o.HeadDim), uint32(o.HeadDim), uint32(2*o.Frequencies.Cols)
	c.Params[kernel.RoPEPosition] = uint32(pos)
	if o.Halves {
		c.Flags = kernel.Halves
	}
}

// AppendKV copies k and v into the KV cache keys and values, starting at row pos.
func (r *Recorder) AppendKV(keys, values, k, v Tensor, pos int) {
	c := r.record(kernel.KVAppend, keys, k, v)
	c.M, c.K, c.C = uint32(k.Rows), uint32(keys.Rows), values.Operand
	c.Params[kernel.KVRow] = uint32(pos)
}

// AttentionOptions describe causal grouped-query attention.
type AttentionOptions struct {
	HeadDim, KVHeads int
	Scale            float64 // multiplies the scores; zero means 1/sqrt(HeadDim)
	Window           int     // size of the sliding window in tokens; zero means unlimited
	SoftCap          float64 // bounds the scores with tanh; zero means no cap
	// Sinks, if it exists, has a further score for each head. For a Recorder, it must lie behind the queries in their
	// buffer.
	Sinks Tensor
}

// Attention attends from the queries q, whose first row is at position pos, to a contiguous KV cache.
func (r *Recorder) Attention(dst, q, keys, values Tensor, pos int, o AttentionOptions) {
	r.attention(kernel.Attention, dst, q, keys, values, pos, o)
}

// Pages is a paged KV cache. A page holds kernel.PageRows keys and as many values.
type Pages struct {
	kernel.Operand          // of type F32, or of a type that kernel.KVPack writes
	Count, KVHeads, HeadDim int
}

// PageSize returns the size of one page in bytes, or zero if pages cannot have this type and head size.
func (p Pages) PageSize() int {
	if p.Type == kernel.F32 {
		return 2 * 4 * kernel.PageRows * p.KVHeads * p.HeadDim
	}
	return 2 * p.KVHeads * kernel.PackedBlock(p.Type, p.HeadDim)
}

// Slice returns a view of n pages, starting at page first.
func (p Pages) Slice(first, n int) Pages {
	p.Offset, p.Count = p.Offset+uint64(first)*uint64(p.PageSize()), n
	return p
}

// StoreKV writes k and v into the first page of p, starting at the given row.
func (r *Recorder) StoreKV(p Pages, k, v Tensor, row int) {
	const n = kernel.PageRows
	page := Tensor{p.Operand, 2 * n, k.Cols}
	if p.Type == kernel.F32 {
		r.AppendKV(page.Slice(0, n), page.Slice(n, n), k, v, row)
		return
	}
	c := r.record(kernel.KVPack, page, k, v)
	c.M, c.N, c.K, c.L = uint32(k.Rows), 0, uint32(p.HeadDim), uint32(p.KVHeads)
	c.Params[kernel.KVRow] = uint32(row)
}

// PagedAttention is like Attention, but over a paged KV cache. The pageTable tensor lists the pages of the sequence in
// order.
func (r *Recorder) PagedAttention(dst, q Tensor, p Pages, pageTable Tensor, pos int, o AttentionOptions) {
	op := kernel.AttentionPacked
	if p.Type == kernel.F32 {
		op = kernel.AttentionPaged
	}
	c := r.attention(op, dst, q, Tensor{Operand: p.Operand}, pageTable, pos, o)
	c.Params[kernel.AttentionPages] = uint32(p.Count)
}

func (r *Recorder) attention(op kernel.Op, dst, q, b, c Tensor, pos int, o AttentionOptions) *kernel.Command {
	cmd := r.record(op, dst, q, b)
	cmd.Flags, cmd.C = kernel.Causal, c.Operand
	cmd.N, cmd.K, cmd.L = uint32(q.Cols/o.HeadDim), uint32(o.HeadDim), uint32(o.KVHeads)
	cmd.Params = [10]uint32{
		kernel.AttentionPosition: uint32(pos),
		kernel.AttentionRows:     uint32(pos + q.Rows),
		kernel.AttentionScale:    bits(o.Scale),
		kernel.AttentionWindow:   uint32(o.Window),
		kernel.AttentionSoftCap:  bits(o.SoftCap),
	}
	if o.Sinks.Exists() {
		cmd.Op = kernel.AttentionSinks
		cmd.Params[kernel.AttentionSinkIndex] = uint32((o.Sinks.Offset - q.Offset) / 4)
	}
	return cmd
}
