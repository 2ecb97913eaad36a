package llm

import (
	"fmt"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/internal/arch"
	"idlemesh/gpu/model/internal/tensor"
)

// buffers holds everything on the device except the weights. An activation buffer has a row for each token of the
// largest batch.
type buffers struct {
	tokens   tensor.Tensor // input token IDs, overwritten by the sampled ones
	hidden   tensor.Tensor // residual stream
	normed   tensor.Tensor // hidden states after an RMSNorm
	attended tensor.Tensor // attention output; shares its memory with normed
	branch   tensor.Tensor // output of a sublayer that is normalized or scaled before it joins the residual stream
	q, k, v  tensor.Tensor
	gate, up tensor.Tensor
	logits   tensor.Tensor

	gatedQ tensor.Tensor // queries with the gates of their heads, if the model has those
	sinks  tensor.Tensor // those of the current layer, behind q in its buffer

	delta    deltaBuffers
	routing  routingBuffers // allocated only for a mixture of experts
	perLayer layerEmbeddingBuffers

	quantized kernel.Buffer // matmul input in Q8, for quantized llama2.c weights

	// The KV cache of a Model has maxTokens rows for each layer, or windowRows for a sliding layer if that is not zero.
	// A Batch has its own paged cache instead.
	keys, values []tensor.Tensor
	windowRows   int

	rotations []arch.Rotation // for each layer of the whole model
	// These optional rows repeat a factor of arch.Scales.
	embeddingScale, residualScale, logitScale tensor.Tensor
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
func newModel(dev kernel.Device, s *arch.Spec, steps, sequences int) (*Model, error) {
	c := Config(s.Config)
	m := &Model{Config: c, spec: s, dev: dev, maxTokens: c.contextFor(steps), adapters: make([]adapter, 1)}
	if m.maxBatch = max(1, min(maxPrefillTokens, m.maxTokens)); sequences > 0 {
		m.maxBatch = max(sequences, m.smallPassTokens(), s.MinPass)
	}

	alloc, b, n := &tensor.Allocator{Device: dev}, &m.buf, m.maxBatch
	b.hidden, b.branch = alloc.New(n, m.Dim), alloc.New(n, m.Dim)
	shared := alloc.New(n, max(m.Dim, m.qDim())).Buffer
	b.normed, b.attended = tensor.New(shared, n, m.Dim), tensor.New(shared, n, m.qDim())
	m.allocateQueries(alloc)
	b.k, b.v = alloc.New(n, m.kvDim()), alloc.New(n, m.kvDim())
	b.gate, b.up = alloc.New(n, m.Hidden), alloc.New(n, m.Hidden)
	cacheRows, outputs := m.maxTokens, 1
	if sequences > 0 {
		cacheRows, outputs = 0, min(max(sequences, minOutputs), n)
	}
	b.logits, b.tokens = alloc.New(outputs, m.Vocab), alloc.New(n, 1).As(kernel.I32)
	b.keys, b.values = m.newCache(alloc, cacheRows), m.newCache(alloc, cacheRows)
	if m.Group > 0 {
		b.quantized = alloc.New(n*max(m.Dim, m.Hidden, m.qDim())/kernel.Block, kernel.Q8.BlockWords()).Buffer
	}
	if m.spec.Experts > 0 {
		b.routing = m.newRoutingBuffers(alloc)
	}
	if s.LayerEmbedding > 0 {
		b.perLayer = m.newLayerEmbeddingBuffers(alloc)
	}
	if s.LinearAttention {
		if b.delta = m.newDeltaBuffers(alloc); sequences == 0 {
			m.allocateStates(alloc, 1, m.Layers)
		}
	}
	m.uploadConstants(alloc)
	if alloc.Err != nil {
		return nil, fmt.Errorf("model: %w", alloc.Err)
	}
	return m, nil
}

func (m *Model) allocateQueries(alloc *tensor.Allocator) {
	b, n := &m.buf, m.maxBatch
	if m.spec.Sinks {
		all := alloc.New(n+1, m.qDim())
		b.q, b.sinks = all.Slice(0, n), all.Row(n).Shaped(1, m.Heads)
	} else {
		b.q = alloc.New(n, m.qDim())
	}
	if m.spec.GatedAttention {
		b.gatedQ = alloc.New(n, 2*m.qDim())
	}
}

// newCache allocates the keys, or the values, of all layers in one buffer. It returns those that each layer attends to.
func (m *Model) newCache(alloc *tensor.Allocator, tokens int) []tensor.Tensor {
	all, elements := make([]tensor.Tensor, m.Layers), 0
	for l, z := range m.spec.Sizes {
		if from := m.spec.KVSource(l); from != l || m.isRecurrent(l) {
			all[l] = all[from]
			continue
		}
		all[l] = tensor.Tensor{Rows: m.cacheRows(l, tokens), Cols: z.KVHeads * z.Head}
		all[l].Offset = 4 * uint64(elements)
		elements += all[l].Rows * all[l].Cols
		if all[l].Rows < tokens {
			m.buf.windowRows = all[l].Rows
		}
	}
	buffer := alloc.New(1, elements).Buffer
	for l := range all {
		all[l].Buffer = buffer
	}
	return all
}

func (m *Model) uploadConstants(alloc *tensor.Allocator) {
	b, s := &m.buf, m.spec
	b.rotations = s.Rotations(alloc)
	if s.EmbeddingScale != 0 {
		b.embeddingScale = alloc.Repeat(s.EmbeddingScale, m.Dim)
	}
	if s.ResidualScale != 0 {
		b.residualScale = alloc.Repeat(s.ResidualScale, m.Dim)
	}
	if s.LogitDivisor != 0 {
		b.logitScale = alloc.Repeat(1/s.LogitDivisor, m.Vocab)
	}
	if c := s.LogitSoftCap; c != 0 {
		b.capIn, b.capOut = alloc.Repeat(2/c, m.Vocab), alloc.Repeat(2*c, m.Vocab)
		b.capOffset = alloc.Repeat(-c, m.Vocab)
	}
}
