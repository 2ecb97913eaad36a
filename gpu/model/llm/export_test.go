package llm

import "idlemesh/gpu/kernel"

// SlidBy returns the tokens that have left the KV caches of the sliding layers.
func (m *Model) SlidBy() int { return m.slidBy }

// LogitsOf returns a row of the last pass's logits.
func (b *Batch) LogitsOf(row int) []float32 { return read[float32](b, b.logitsRow(row)) }

// KVTypes returns the type of each layer's KV cache.
func (b *Batch) KVTypes() (all []kernel.DType) {
	for _, p := range b.pages {
		all = append(all, p.Type)
	}
	return all
}
