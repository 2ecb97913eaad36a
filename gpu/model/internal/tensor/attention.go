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

// RoPE rotates the heads of x in place. Row i is at position pos+i.
func (r *Recorder) RoPE(x Tensor, pos int, o RoPEOptions) {
	c := r.record(kernel.RoPE, x, x, o.Frequencies)
	c.N, c.K, c.L = uint32(x.Cols/o.HeadDim), uint32(o.HeadDim), uint32(2*o.Frequencies.Cols)
	c.Params[0] = uint32(pos)
	if o.Halves {
		c.Flags = kernel.Halves
	}
}

// AppendKV copies k and v into the KV cache keys and values, starting at row pos.
func (r *Recorder) AppendKV(keys, values, k, v Tensor, pos int) {
	c := r.record(kernel.KVAppend, keys, k, v)
	c.M, c.K, c.C, c.Params[0] = uint32(k.Rows), uint32(keys.Rows), values.Operand, uint32(pos)
}

// AttentionOptions describe causal grouped-query attention.
type AttentionOptions struct {
	HeadDim, KVHeads int
	Scale            float64 // multiplies the scores; zero means 1/sqrt(HeadDim)
	Window           int     // size of the sliding window in tokens; zero means unlimited
	SoftCap          float64 // bounds the scores with tanh; zero means no cap
}

// Attention attends from the queries q, whose first row is at position pos, to a contiguous KV cache.
func (r *Recorder) Attention(dst, q, keys, values Tensor, pos int, o AttentionOptions) {
	r.attention(kernel.Attention, dst, q, keys, values, pos, o)
}

// PagedAttention is like Attention, but over a paged KV cache. Each row of the pages tensor is one page, with its
// keys before its values. The pageTable tensor lists the pages of the sequence in order.
func (r *Recorder) PagedAttention(dst, q, pages, pageTable Tensor, pos int, o AttentionOptions) {
	r.attention(kernel.AttentionPaged, dst, q, pages, pageTable, pos, o).Params[5] = uint32(pages.Rows)
}

func (r *Recorder) attention(op kernel.Op, dst, q, b, c Tensor, pos int, o AttentionOptions) *kernel.Command {
	cmd := r.record(op, dst, q, b)
	cmd.Flags, cmd.C = kernel.Causal, c.Operand
	cmd.N, cmd.K, cmd.L = uint32(q.Cols/o.HeadDim), uint32(o.HeadDim), uint32(o.KVHeads)
	cmd.Params = [10]uint32{uint32(pos), uint32(pos + q.Rows), bits(o.Scale), uint32(o.Window), bits(o.SoftCap)}
	return cmd
}
