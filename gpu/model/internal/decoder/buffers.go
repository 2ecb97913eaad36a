package decoder

import (
	"math"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/internal/arch"
	"idlemesh/gpu/model/internal/tensor"
)

// Buffers holds the activations of inference. A buffer has a row for each token of the largest pass. The catalogue
// stores the memory that a model needs, so their sizes must not grow.
type Buffers struct {
	Hidden tensor.Tensor // the residual stream
	Normed tensor.Tensor // the result of an RMSNorm, or of attention
	Logits tensor.Tensor
	// Branch holds the output of a sublayer before it joins the residual stream, and K the keys of a layer. The caller
	// may use both between passes.
	Branch, K tensor.Tensor

	q, v      tensor.Tensor
	gatedQ    tensor.Tensor // queries with the gates of their heads
	sinks     tensor.Tensor // those of the current layer, behind q in its buffer
	gate, up  tensor.Tensor
	quantized kernel.Buffer // matmul input in Q8, for quantized llama2.c weights

	delta    deltaBuffers
	routing  routingBuffers
	perLayer layerEmbeddingBuffers
}

// NewBuffers allocates the buffers for passes of up to n tokens, of which some get logits.
func NewBuffers(s *arch.Spec, alloc *tensor.Allocator, n, logits int) Buffers {
	qDim, kvDim := s.Heads*s.Head, s.KVHeads*s.Head
	b := Buffers{
		Hidden: alloc.New(n, s.Dim), Branch: alloc.New(n, s.Dim), Logits: alloc.New(logits, s.Vocab),
		Normed: alloc.New(n, max(s.Dim, qDim)).Shaped(n, s.Dim),
		K:      alloc.New(n, kvDim), v: alloc.New(n, kvDim), gate: alloc.New(n, s.Hidden), up: alloc.New(n, s.Hidden),
	}
	if s.Sinks {
		b.q = alloc.New(n+1, qDim)
		b.sinks = b.q.Row(n)
	} else {
		b.q = alloc.New(n, qDim)
	}
	if s.GatedAttention {
		b.gatedQ = alloc.New(n, 2*qDim)
	}
	if s.Group > 0 {
		b.quantized = alloc.New(n*max(s.Dim, s.Hidden, qDim)/kernel.Block, kernel.Q8.BlockWords()).Buffer
	}
	if s.Experts > 0 {
		b.routing = newRoutingBuffers(s, alloc, n)
	}
	if s.LayerEmbedding > 0 {
		b.perLayer = newLayerEmbeddingBuffers(s, alloc, n)
	}
	if s.LinearAttention {
		b.delta = newDeltaBuffers(s.Delta, alloc, n)
	}
	return b
}

// constants holds what a Spec determines on the device. A row that repeats a factor is absent if the model lacks it.
type constants struct {
	rotations []tensor.Rotation // for each layer of the whole model

	embeddingScale, residualScale, logitScale, routerScale tensor.Tensor
	// Logit soft-capping computes cap·tanh(x/cap) as sigmoid(x·capIn)·capOut + capOffset.
	capIn, capOut, capOffset tensor.Tensor
	perLayer                 layerEmbeddingScales
}

func uploadConstants(s *arch.Spec, alloc *tensor.Allocator) constants {
	c := constants{rotations: s.Rotations(alloc)}
	if s.EmbeddingScale != 0 {
		c.embeddingScale = alloc.Repeat(s.EmbeddingScale, s.Dim)
	}
	if s.ResidualScale != 0 {
		c.residualScale = alloc.Repeat(s.ResidualScale, s.Dim)
	}
	if s.LogitDivisor != 0 {
		c.logitScale = alloc.Repeat(1/s.LogitDivisor, s.Vocab)
	}
	if limit := s.LogitSoftCap; limit != 0 {
		c.capIn = alloc.Repeat(2/limit, s.Vocab)
		c.capOut = alloc.Repeat(2*limit, s.Vocab)
		c.capOffset = alloc.Repeat(-limit, s.Vocab)
	}
	if s.ParallelExperts && s.Experts > 0 {
		c.routerScale = alloc.Repeat(1/math.Sqrt(float64(s.Dim)), s.Experts)
	}
	if s.LayerEmbedding > 0 {
		c.perLayer = uploadLayerEmbeddingScales(s, alloc)
	}
	return c
}
