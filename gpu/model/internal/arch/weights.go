package arch

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/internal/tensor"
)

// Weights holds the parameters of a model, or of a pipeline stage, on a device.
type Weights struct {
	Embedding  tensor.Tensor
	Layers     []Layer
	OutputNorm tensor.Tensor
	LMHead     Linear
	PerLayer   LayerEmbeddings
}

// LayerEmbeddings holds the weights that give each layer a further input for each token, if the model has them.
type LayerEmbeddings struct {
	Table, Norm tensor.Tensor
	Projection  Linear
}

// A Layer holds the weights of one transformer block. Each of its norms may be absent. It has no V if its keys serve as
// values, and neither K nor V if it shares another layer's.
type Layer struct {
	AttnNorm, PostAttnNorm tensor.Tensor
	Q, K, V, Out           Linear
	QNorm, KNorm           tensor.Tensor // as wide as one head, or as all of them
	Sinks                  tensor.Tensor
	Delta                  DeltaNet // replaces Q, K and V in a recurrent layer

	FFNNorm, PostFFNNorm tensor.Tensor
	FeedForward          // absent in most mixtures of experts

	Router  Linear      // scores the experts, if the model has any
	Experts FeedForward // each weight holds the rows of all experts, one after another
	// GateUp, if it exists, replaces Gate and Up of the experts. It has the rows of both for each expert in turn.
	GateUp     Linear
	SharedGate Linear // weights the output of a shared expert
	Beside     BesideDense

	InputGate, InputOut Linear // for the per-layer embedding
	PostInputNorm       tensor.Tensor
	OutputScale         tensor.Tensor // optional; one factor for the layer's result
}

// BesideDense holds the further weights of experts that run beside a dense feed-forward network.
type BesideDense struct {
	RouterNorm, PreNorm, PostNorm, DenseNorm tensor.Tensor
	Scales                                   tensor.Tensor // a column with a factor for each expert
}

// Projections returns the projections that a LoRA adapter can apply to: those of attention, and those of the dense or
// shared feed-forward network. Their order determines the initial values of a new adapter.
func (l *Layer) Projections() []*Linear {
	all := []*Linear{
		&l.K, &l.Out, &l.Q, &l.V, &l.Down, &l.Gate, &l.Up, &l.Delta.QKV, &l.Delta.Gate, &l.Delta.Alpha, &l.Delta.Beta,
	}
	return slices.DeleteFunc(all, func(w *Linear) bool { return !w.Weight.Exists() })
}

// A FeedForward is a gated feed-forward network.
type FeedForward struct{ Gate, Up, Down Linear }

// A Linear is a projection y = x·Weightᵀ + Bias, with one row of Weight for each output.
type Linear struct {
	Weight tensor.Tensor
	Bias   tensor.Tensor // optional; a column with one row for each output
	Source Source
}

// A Source locates a projection in the stored tensor, which holds several if they are fused. Adapters apply to the
// stored tensor.
type Source struct {
	Name     string // such as blk.0.attn_qkv.weight
	Rows     int
	FirstRow int // of the projection
}

// Slice returns the part of the projection that computes outputs [first, first+n).
func (l Linear) Slice(first, n int) Linear {
	l.Weight, l.Source.FirstRow = l.Weight.Slice(first, n), l.Source.FirstRow+first
	if l.Bias.Exists() {
		l.Bias = l.Bias.Slice(first, n)
	}
	return l
}

// Load loads the layers from first to end-1, and with head also the weights outside the layers. It fails if those
// layers have a tensor that the architecture does not use.
func (s *Spec) Load(from *tensor.Loader, head bool, first, end int) (w Weights, err error) {
	ld := loader{s, from, maps.Clone(from.File.Tensors)}
	if head {
		w.LMHead, w.OutputNorm = ld.linear("token_embd", s.Dim, s.Vocab), ld.load("output_norm.weight", s.Dim)
		w.Embedding = w.LMHead.Weight
		if !s.Shared {
			w.LMHead = ld.linear("output", s.Dim, s.Vocab)
		}
	}
	if all := s.Layers * s.LayerEmbedding; head && all > 0 {
		w.PerLayer = LayerEmbeddings{
			Table:      ld.load("per_layer_token_embd.weight", all, s.Vocab),
			Projection: ld.linear("per_layer_model_proj", s.Dim, all),
			Norm:       ld.load("per_layer_proj_norm.weight", s.LayerEmbedding),
		}
	}
	for i := first; i < end && from.Err == nil; i++ {
		w.Layers = append(w.Layers, ld.layer(i))
	}
	if from.Err != nil {
		return w, fmt.Errorf("model: %w", from.Err)
	}
	for _, name := range slices.Sorted(maps.Keys(ld.unused)) {
		var layer int
		_, err := fmt.Sscanf(name, "blk.%d.", &layer)
		if err == nil && first <= layer && layer < end || head && strings.HasPrefix(name, "output") {
			return w, fmt.Errorf("model: %w: tensor %.80q is not part of its architecture", gguf.ErrFormat, name)
		}
	}
	return w, nil
}

// A loader loads weights by their GGUF names.
type loader struct {
	*Spec
	from   *tensor.Loader
	unused map[string]gguf.Tensor
}

func (ld loader) load(name string, shape ...int) tensor.Tensor {
	delete(ld.unused, name)
	return ld.from.Load(name, shape...)
}

func (ld loader) optional(name string, size int) tensor.Tensor {
	delete(ld.unused, name)
	return ld.from.Optional(name, size)
}

func (ld loader) linear(name string, in, out int) Linear {
	return Linear{
		Weight: ld.load(name+".weight", in, out), Bias: ld.optional(name+".bias", out).Reshape(1),
		Source: Source{Name: name + ".weight", Rows: out},
	}
}

func (ld loader) layer(i int) (l Layer) {
	prefix := fmt.Sprintf("blk.%d.", i)
	if ld.Norms != PostNorm {
		l.AttnNorm = ld.load(prefix+"attn_norm.weight", ld.Dim)
		l.FFNNorm = ld.load(prefix+cmp.Or(ld.FFNNorm, "ffn_norm")+".weight", ld.Dim)
	}
	if ld.Attention[i].Recurrent {
		ld.deltaNet(&l, prefix)
	} else {
		ld.attention(&l, prefix, ld.Sizes[i], ld.KVSource(i) != i)
	}
	if ld.Experts > 0 {
		ld.experts(&l, prefix)
	}
	if ld.Experts == 0 || ld.HasDenseBesideExperts() {
		ld.feedForward(&l, prefix, ld.Sizes[i].Hidden)
	}
	if ld.Norms != PreNorm {
		l.PostAttnNorm = ld.load(prefix+"post_attention_norm.weight", ld.Dim)
		l.PostFFNNorm = ld.load(prefix+"post_ffw_norm.weight", ld.Dim)
	}
	if width := ld.LayerEmbedding; width > 0 {
		l.InputGate, l.InputOut = ld.linear(prefix+"inp_gate", ld.Dim, width), ld.linear(prefix+"proj", width, ld.Dim)
		l.PostInputNorm = ld.load(prefix+"post_norm.weight", ld.Dim)
	}
	if ld.OutputScale {
		l.OutputScale = ld.optional(prefix+"layer_output_scale.weight", 1)
	}
	return l
}

func (ld loader) attention(l *Layer, prefix string, z Sizes, sharesKV bool) {
	qDim, kvDim := ld.Heads*z.Head, z.KVHeads*z.Head
	q, k := prefix+"attn_q_norm.weight", prefix+"attn_k_norm.weight"
	if ld.WideQKNorm {
		l.QNorm, l.KNorm = ld.load(q, qDim), ld.load(k, kvDim)
	} else if ld.ValueNorm && !sharesKV || ld.GatedAttention {
		l.QNorm, l.KNorm = ld.load(q, z.Head), ld.load(k, z.Head)
	} else {
		l.QNorm, l.KNorm = ld.optional(q, z.Head), ld.optional(k, z.Head)
	}
	if ld.Sinks {
		l.Sinks = ld.load(prefix+"attn_sinks.weight", ld.Heads)
	}
	if ld.GatedAttention {
		qDim *= 2
	}
	switch {
	case sharesKV: // Some files still have the projections that such a layer does not use.
		l.Q, l.KNorm = ld.linear(prefix+"attn_q", ld.Dim, qDim), tensor.Tensor{}
		delete(ld.unused, prefix+"attn_k.weight")
		delete(ld.unused, prefix+"attn_v.weight")
	case ld.from.Has(prefix + "attn_qkv.weight"):
		qkv := ld.linear(prefix+"attn_qkv", ld.Dim, qDim+2*kvDim)
		l.Q, l.K, l.V = qkv.Slice(0, qDim), qkv.Slice(qDim, kvDim), qkv.Slice(qDim+kvDim, kvDim)
	default:
		l.Q, l.K = ld.linear(prefix+"attn_q", ld.Dim, qDim), ld.linear(prefix+"attn_k", ld.Dim, kvDim)
		if !ld.ValueNorm || ld.from.Has(prefix+"attn_v.weight") {
			l.V = ld.linear(prefix+"attn_v", ld.Dim, kvDim)
		}
	}
	l.Out = ld.linear(prefix+"attn_output", ld.Heads*z.Head, ld.Dim)
}

func (ld loader) feedForward(l *Layer, prefix string, hidden int) {
	suffix := ""
	if ld.SharedExpert {
		// Converters store this single row as a vector or as a matrix.
		name, shape := prefix+"ffn_gate_inp_shexp.weight", []int{ld.Dim, 1}
		if len(ld.unused[name].Shape) < 2 {
			shape = shape[:1]
		}
		suffix, l.SharedGate.Weight = "_shexp", ld.load(name, shape...)
	}
	linear := func(name string, in, out int) Linear { return ld.linear(prefix+name+suffix, in, out) }
	if ld.FusedGateUp {
		gateUp := linear("ffn_up", ld.Dim, 2*hidden)
		l.Gate, l.Up = gateUp.Slice(0, hidden), gateUp.Slice(hidden, hidden)
	} else {
		l.Gate, l.Up = linear("ffn_gate", ld.Dim, hidden), linear("ffn_up", ld.Dim, hidden)
	}
	l.Down = linear("ffn_down", hidden, ld.Dim)
}

func (ld loader) experts(l *Layer, prefix string) {
	dim, hidden := ld.Dim, ld.ExpertHidden
	stacked := func(name string, in, out int) Linear {
		w := Linear{Weight: ld.load(prefix+name+"_exps.weight", in, out, ld.Experts)}
		if ld.ClampedExperts {
			w.Bias = ld.load(prefix+name+"_exps.bias", out, ld.Experts).Reshape(1)
		}
		return w
	}
	l.Router = ld.linear(prefix+"ffn_gate_inp", dim, ld.Experts)
	if ld.ParallelExperts {
		l.Beside = BesideDense{
			RouterNorm: ld.load(prefix+"ffn_gate_inp.scale", dim), PreNorm: ld.load(prefix+"pre_ffw_norm_2.weight", dim),
			PostNorm: ld.load(prefix+"post_ffw_norm_2.weight", dim), DenseNorm: ld.load(prefix+"post_ffw_norm_1.weight", dim),
			Scales: ld.load(prefix+"ffn_down_exps.scale", ld.Experts).Reshape(1),
		}
	}
	if ld.HasDenseBesideExperts() && ld.from.Has(prefix+"ffn_gate_up_exps.weight") {
		l.GateUp = stacked("ffn_gate_up", dim, 2*hidden)
	} else {
		l.Experts.Gate, l.Experts.Up = stacked("ffn_gate", dim, hidden), stacked("ffn_up", dim, hidden)
	}
	l.Experts.Down = stacked("ffn_down", hidden, dim)
}

// Expert returns the weights of one expert.
func (l *Layer) Expert(e int) FeedForward {
	dim, hidden := l.Router.Weight.Cols, l.Experts.Down.Weight.Cols
	down := l.Experts.Down.Slice(e*dim, dim)
	if fused := l.GateUp; fused.Weight.Exists() {
		return FeedForward{fused.Slice(2*e*hidden, hidden), fused.Slice((2*e+1)*hidden, hidden), down}
	}
	return FeedForward{l.Experts.Gate.Slice(e*hidden, hidden), l.Experts.Up.Slice(e*hidden, hidden), down}
}
