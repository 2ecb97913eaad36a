package arch

import (
	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/internal/tensor"
)

// DeltaSizes holds the dimensions of the gated delta networks of a model. It is zero if the model has none.
type DeltaSizes struct {
	Head                 int // linear_key_head_dim and linear_value_head_dim
	KeyHeads, ValueHeads int
	Taps                 int // linear_conv_kernel_dim
}

// ValueDim returns the width of the values of one token.
func (z DeltaSizes) ValueDim() int { return z.ValueHeads * z.Head }

// ConvDim returns the width of the queries, keys and values of one token together.
func (z DeltaSizes) ConvDim() int { return 2*z.KeyHeads*z.Head + z.ValueDim() }

// A DeltaNet holds the weights of linear attention with the gated delta rule, apart from Layer.Out.
type DeltaNet struct {
	QKV, Gate, Alpha, Beta Linear
	Conv                   tensor.Tensor // a row for each tap
	// A head's state decays by exp(Rate·softplus(alpha + AlphaBias)) with each token.
	Rate, AlphaBias tensor.Tensor
	Norm            tensor.Tensor
}

// dropPredictionLayers hides the last layers of a file if they serve only multi-token prediction.
func (md *metadata) dropPredictionLayers() {
	const recurrent = "attention.recurrent_layers"
	layers, _ := md.unread["block_count"].(int64)
	if extra := int64(md.int("nextn_predict_layers", 0)); extra > 0 && extra < layers {
		if flags, _ := md.unread[recurrent].([]bool); int64(len(flags)) == layers {
			md.unread[recurrent] = flags[:layers-extra]
		}
		md.unread["block_count"] = layers - extra
	} else if extra > 0 {
		md.refuse("nextn_predict_layers", "leaves no other layers")
	}
}

func (s *Spec) readLinearAttention(md *metadata) {
	recurrent := md.pattern("full_attention_interval", s.Layers)
	if key := "attention.recurrent_layers"; md.unread[key] != nil {
		recurrent = md.pattern(key, s.Layers)
	}
	for i := range s.Attention {
		s.Attention[i].Recurrent = recurrent[i]
	}
	z := DeltaSizes{
		Head: md.int("ssm.state_size", 0), KeyHeads: md.int("ssm.group_count", 0),
		ValueHeads: md.int("ssm.time_step_rank", 0), Taps: md.int("ssm.conv_kernel", 0),
	}
	s.Delta = z
	s.RoPESections = md.take("rope.dimension_sections", []int64(nil))
	switch {
	case z.Head == 0 || z.Head%16 != 0 || z.Head > kernel.MaxDeltaHead:
		md.refuse("ssm.state_size", "is %d, want a multiple of 16 up to %d", z.Head, kernel.MaxDeltaHead)
	case z.KeyHeads == 0 || z.ValueHeads == 0 || z.ValueHeads%z.KeyHeads != 0 || z.ConvDim() > maxDimension:
		md.refuse("ssm.time_step_rank", "gives %d value heads for %d key heads", z.ValueHeads, z.KeyHeads)
	case z.Taps < 2 || z.Taps > kernel.MaxConvTaps:
		md.refuse("ssm.conv_kernel", "is %d, want 2 to %d", z.Taps, kernel.MaxConvTaps)
	}
	md.expect("ssm.inner_size", int64(z.ValueDim()))
}

func (ld loader) deltaNet(l *Layer, prefix string) {
	z, w := ld.Delta, &l.Delta
	pair := func(fused, first, second string, a, b int) (Linear, Linear) {
		if !ld.from.Has(prefix + fused + ".weight") {
			return ld.linear(prefix+first, ld.Dim, a), ld.linear(prefix+second, ld.Dim, b)
		}
		// transformers never fuses these, so an adapter treats the two as tensors of their own.
		both := ld.linear(prefix+fused, ld.Dim, a+b)
		x, y := both.Slice(0, a), both.Slice(a, b)
		x.Source = Source{Name: prefix + first + ".weight", Rows: a}
		y.Source = Source{Name: prefix + second + ".weight", Rows: b}
		return x, y
	}
	w.QKV, w.Gate = pair("attn_qkv_gate", "attn_qkv", "attn_gate", z.ConvDim(), z.ValueDim())
	w.Beta, w.Alpha = pair("ssm_beta_alpha", "ssm_beta", "ssm_alpha", z.ValueHeads, z.ValueHeads)
	w.Rate, w.AlphaBias = ld.load(prefix+"ssm_a", z.ValueHeads), ld.load(prefix+"ssm_dt.bias", z.ValueHeads)
	w.Norm, l.Out = ld.load(prefix+"ssm_norm.weight", z.Head), ld.linear(prefix+"ssm_out", z.ValueDim(), ld.Dim)
	w.Conv = ld.from.LoadTransposed(prefix+"ssm_conv1d.weight", z.Taps, z.ConvDim())
	delete(ld.unused, prefix+"ssm_conv1d.weight")
}
