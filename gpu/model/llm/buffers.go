package llm

import (
	"fmt"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/internal/arch"
	"idlemesh/gpu/model/internal/decoder"
	"idlemesh/gpu/model/internal/tensor"
)

// buffers holds what a model has on the device apart from its weights and the decoder's activations.
type buffers struct {
	tokens tensor.Tensor // input token IDs, overwritten by the sampled ones
	// The suppression field is a bias of the logits. It exists once a model with suppressed tokens has sampled.
	suppression tensor.Tensor

	// The KV cache of a Model has maxTokens rows for each layer, or windowRows for a sliding layer if that is not zero.
	// A Batch has its own paged cache instead.
	keys, values []tensor.Tensor
	windowRows   int

	states       tensor.Tensor // a row for each slot of recurrent state
	stateColumns []int         // where in such a row each layer has its state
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
	m := &Model{Config: c, spec: s, dev: dev, maxTokens: c.contextFor(steps), adapters: make([]decoder.Adapter, 1)}
	m.maxBatch = max(1, min(maxPrefillTokens, m.maxTokens))
	cacheRows, outputs := m.maxTokens, 1
	if sequences > 0 {
		m.maxBatch = max(sequences, m.smallPassTokens(), s.MinPass)
		cacheRows, outputs = 0, min(max(sequences, minOutputs), m.maxBatch)
	}

	alloc := &tensor.Allocator{Device: dev}
	m.decoder = decoder.New(s, &m.weights, &m.ops, alloc)
	m.decoder.Buffers = decoder.NewBuffers(s, alloc, m.maxBatch, outputs)
	m.buf.tokens = alloc.New(m.maxBatch, 1).As(kernel.I32)
	m.buf.keys, m.buf.values = m.newCache(alloc, cacheRows), m.newCache(alloc, cacheRows)
	if s.LinearAttention && sequences == 0 {
		m.allocateStates(alloc, 1, m.Layers)
	}
	if alloc.Err != nil {
		return nil, fmt.Errorf("model: %w", alloc.Err)
	}
	return m, nil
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
