package decoder

import "idlemesh/gpu/model/internal/tensor"

// attention returns the output of grouped-query attention for the last rows of h, before its projection.
func (d *Decoder) attention(l int, h tensor.Tensor, rows int, s Sequences) tensor.Tensor {
	w, b, number := &d.Weights.Layers[l], &d.Buffers, d.FirstLayer+l
	z := d.spec.Sizes[number]
	projected, k, v := b.q, b.K, b.v
	if d.spec.GatedAttention {
		projected = b.gatedQ
	}
	d.projectAll(h, output{dst: &projected, w: &w.Q}, output{dst: &k, w: &w.K}, output{dst: &v, w: &w.V})
	if d.spec.ValueNorm && k.Exists() {
		v = d.normalizeValues(k, v, z.Head)
	}
	q := projected
	if d.spec.GatedAttention {
		q = d.halfOfEachHead(projected, queryHalf)
	}
	o := tensor.AttentionOptions{
		HeadDim: z.Head, KVHeads: z.KVHeads, Scale: d.spec.AttnScale, SoftCap: d.spec.AttnSoftCap,
		Window: d.spec.Attention[number].Window,
	}
	if w.Sinks.Exists() {
		o.Sinks = d.Ops.Copy(b.sinks.Shaped(1, d.spec.Heads), w.Sinks)
	}
	q = d.normalizeInPlace(q, w.QNorm)
	k = d.normalizeInPlace(k, w.KNorm)
	attended := s.Attend(l, b.Normed.Shaped(rows, q.Cols), q, k, v, d.constants.rotations[number], o)
	if d.spec.GatedAttention && rows > 0 {
		attended = d.Ops.SigmoidGate(attended, d.halfOfEachHead(projected.Slice(h.Rows-rows, rows), gateHalf))
	}
	return attended
}
