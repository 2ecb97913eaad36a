package llm

import (
	"fmt"
	"math"
	"slices"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/internal/tensor"
)

// buffers holds everything on the device except the weights. An activation buffer has a row for each token of the
// largest batch.
type buffers struct {
	tokens   tensor.Tensor // input token IDs, overwritten by the sampled ones
	hidden   tensor.Tensor // residual stream
	normed   tensor.Tensor // hidden states after an RMSNorm
	attended tensor.Tensor // attention output; shares its memory with normed
	branch   tensor.Tensor // output of a sublayer that is normalized before it joins the residual stream
	q, k, v  tensor.Tensor
	gate, up tensor.Tensor
	logits   tensor.Tensor

	routing routingBuffers // allocated only for a mixture of experts

	quantized kernel.Buffer // matmul input in Q8, for quantized llama2.c weights
	lowRank   tensor.Tensor // intermediate result of a LoRA adapter

	// The KV cache of a Model has maxTokens rows for each layer. A Batch has its own paged cache instead.
	keys, values tensor.Tensor

	ropeFreqs, windowRoPEFreqs tensor.Tensor
	queryScale                 tensor.Tensor // optional attention factor of RoPE scaling
	embeddingScale             tensor.Tensor // optional sqrt(Dim)
	// Logit soft-capping computes cap·tanh(x/cap) as sigmoid(x·capIn)·capOut + capOffset.
	capIn, capOut, capOffset tensor.Tensor
}

// maxPrefillTokens is the number of prompt tokens that share one pass over the weights.
const maxPrefillTokens = 512

// smallPassTokens returns the size of a pass where it must not grow. The catalogue stores the memory that a Batch
// needs. In a Model with 16-bit weights, the order of summation depends on whether a pass has more than kernel.FewRows
// tokens, so another size would change the results of some prompts.
func (m *Model) smallPassTokens() int {
	flopPerToken := max(3*m.Dim*max(m.Hidden, m.qDim()), m.maxTokens*m.Heads*(4*m.Head+40))
	return max(1, min(264, m.maxTokens, kernel.MaxFLOP/flopPerToken))
}

// minOutputs is the number of rows of logits that even a small Batch has, so that it can verify drafts.
const minOutputs = 12

// newModel allocates a model without its weights. The sequences parameter is the capacity of a Batch, or zero for a
// Model with its own KV cache.
func newModel(dev kernel.Device, c Config, v variant, steps, sequences int) (*Model, error) {
	m := &Model{Config: c, variant: v, dev: dev, maxTokens: c.contextFor(steps)}
	if m.maxBatch = max(1, min(maxPrefillTokens, m.maxTokens)); sequences > 0 {
		m.maxBatch = max(sequences, m.smallPassTokens())
	}

	alloc, b, n := &tensor.Allocator{Device: dev}, &m.buf, m.maxBatch
	b.hidden, b.branch = alloc.New(n, m.Dim), alloc.New(n, m.Dim)
	shared := alloc.New(n, max(m.Dim, m.qDim())).Buffer
	b.normed, b.attended = tensor.New(shared, n, m.Dim), tensor.New(shared, n, m.qDim())
	b.q, b.k, b.v = alloc.New(n, m.qDim()), alloc.New(n, m.kvDim()), alloc.New(n, m.kvDim())
	b.gate, b.up = alloc.New(n, m.Hidden), alloc.New(n, m.Hidden)
	cacheRows, outputs := m.Layers*m.maxTokens, 1
	if sequences > 0 {
		cacheRows, outputs = 0, min(max(sequences, minOutputs), n)
	}
	b.logits, b.tokens = alloc.New(outputs, m.Vocab), alloc.New(n, 1).As(kernel.I32)
	b.keys, b.values = alloc.New(cacheRows, m.kvDim()), alloc.New(cacheRows, m.kvDim())
	if m.Group > 0 {
		b.quantized = alloc.New(n*max(m.Dim, m.Hidden, m.qDim())/kernel.Block, kernel.Q8.BlockWords()).Buffer
	}
	if m.experts > 0 {
		b.routing = m.newRoutingBuffers(alloc)
	}
	m.uploadConstants(alloc)
	if alloc.Err != nil {
		return nil, fmt.Errorf("model: %w", alloc.Err)
	}
	return m, nil
}

func (m *Model) uploadConstants(alloc *tensor.Allocator) {
	repeat := func(v float32, n int) []float32 { return slices.Repeat([]float32{v}, n) }
	b, r := &m.buf, m.rope
	b.ropeFreqs = alloc.Vector(r.frequencies(m.Head, m.Base))
	b.windowRoPEFreqs = b.ropeFreqs
	if m.windowRoPEBase != 0 {
		b.windowRoPEFreqs = alloc.Vector(ropeConfig{unrotated: r.unrotated}.frequencies(m.Head, m.windowRoPEBase))
	}
	// RoPE scaling multiplies both queries and keys by an attention factor. Multiplying only the queries by the
	// square of that factor gives the same scores.
	if f := float32(r.attnFactor * r.attnFactor); f != 0 && f != 1 {
		b.queryScale = alloc.Vector(append(repeat(f, m.Head-r.unrotated), repeat(1, r.unrotated)...))
	}
	if m.gemma {
		b.embeddingScale = alloc.Vector(repeat(float32(math.Sqrt(float64(m.Dim))), m.Dim))
	}
	if c := float32(m.logitSoftCap); c != 0 {
		b.capIn, b.capOut = alloc.Vector(repeat(2/c, m.Vocab)), alloc.Vector(repeat(2*c, m.Vocab))
		b.capOffset = alloc.Vector(repeat(-c, m.Vocab))
	}
}
