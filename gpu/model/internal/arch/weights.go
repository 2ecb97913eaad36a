package arch

import (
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
}

// A Layer holds the weights of one transformer block. Each of its norms may be absent.
type Layer struct {
	AttnNorm, PostAttnNorm tensor.Tensor
	Q, K, V, Out           Linear
	QNorm, KNorm           tensor.Tensor // as wide as one head, or as all of them

	FFNNorm, PostFFNNorm tensor.Tensor
	FeedForward          // absent in a mixture of experts

	Router  Linear      // scores the experts, if the model has any
	Experts FeedForward // each weight holds the rows of all experts, one after another
}

// Projections returns the projections that a LoRA adapter can apply to.
func (l *Layer) Projections() []*Linear {
	return []*Linear{&l.Q, &l.K, &l.V, &l.Out, &l.Gate, &l.Up, &l.Down}
}

// A FeedForward is a gated feed-forward network.
type FeedForward struct{ Gate, Up, Down Linear }

// A Linear is a projection y = x·Weightᵀ + Bias, with one row of Weight for each output.
type Linear struct {
	Weight tensor.Tensor
	Bias   tensor.Tensor // optional; a column with one row for each output
	Source Source

	// An optional LoRA adapter adds LoRAScale · x·LoRAAᵀ·LoRABᵀ.
	LoRAA, LoRAB tensor.Tensor
	LoRAScale    float64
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
		if w.Embedding = w.LMHead.Weight; !s.Shared {
			w.LMHead = ld.linear("output", s.Dim, s.Vocab)
		}
	}
	for i := first; i < end && from.Err == nil; i++ {
		w.Layers = append(w.Layers, ld.layer(fmt.Sprintf("blk.%d.", i)))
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

func (ld loader) layer(prefix string) (l Layer) {
	if ld.Norms != PostNorm {
		l.AttnNorm, l.FFNNorm = ld.load(prefix+"attn_norm.weight", ld.Dim), ld.load(prefix+"ffn_norm.weight", ld.Dim)
	}
	ld.attention(&l, prefix)
	ld.feedForward(&l, prefix)
	if ld.Norms != PreNorm {
		l.PostAttnNorm = ld.load(prefix+"post_attention_norm.weight", ld.Dim)
		l.PostFFNNorm = ld.load(prefix+"post_ffw_norm.weight", ld.Dim)
	}
	return l
}

func (ld loader) attention(l *Layer, prefix string) {
	qDim, kvDim := ld.Heads*ld.Head, ld.KVHeads*ld.Head
	if q, k := prefix+"attn_q_norm.weight", prefix+"attn_k_norm.weight"; ld.WideQKNorm {
		l.QNorm, l.KNorm = ld.load(q, qDim), ld.load(k, kvDim)
	} else {
		l.QNorm, l.KNorm = ld.optional(q, ld.Head), ld.optional(k, ld.Head)
	}
	if ld.from.Has(prefix + "attn_qkv.weight") {
		qkv := ld.linear(prefix+"attn_qkv", ld.Dim, qDim+2*kvDim)
		l.Q, l.K, l.V = qkv.Slice(0, qDim), qkv.Slice(qDim, kvDim), qkv.Slice(qDim+kvDim, kvDim)
	} else {
		l.Q = ld.linear(prefix+"attn_q", ld.Dim, qDim)
		l.K, l.V = ld.linear(prefix+"attn_k", ld.Dim, kvDim), ld.linear(prefix+"attn_v", ld.Dim, kvDim)
	}
	l.Out = ld.linear(prefix+"attn_output", qDim, ld.Dim)
}

func (ld loader) feedForward(l *Layer, prefix string) {
	dim, hidden := ld.Dim, ld.Hidden
	switch {
	case ld.Experts > 0:
		l.Router = ld.linear(prefix+"ffn_gate_inp", dim, ld.Experts)
		l.Experts = FeedForward{
			Gate: Linear{Weight: ld.load(prefix+"ffn_gate_exps.weight", dim, hidden, ld.Experts)},
			Up:   Linear{Weight: ld.load(prefix+"ffn_up_exps.weight", dim, hidden, ld.Experts)},
			Down: Linear{Weight: ld.load(prefix+"ffn_down_exps.weight", hidden, dim, ld.Experts)},
		}
		return
	case ld.FusedGateUp:
		gateUp := ld.linear(prefix+"ffn_up", dim, 2*hidden)
		l.Gate, l.Up = gateUp.Slice(0, hidden), gateUp.Slice(hidden, hidden)
	default:
		l.Gate, l.Up = ld.linear(prefix+"ffn_gate", dim, hidden), ld.linear(prefix+"ffn_up", dim, hidden)
	}
	l.Down = ld.linear(prefix+"ffn_down", hidden, dim)
}
