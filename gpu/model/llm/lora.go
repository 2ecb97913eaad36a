package llm

import (
	"fmt"
	"io"
	"math"
	"os"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/internal/arch"
	"idlemesh/gpu/model/internal/decoder"
	"idlemesh/gpu/model/internal/tensor"
	"idlemesh/gpu/model/lora"
)

// Adapt applies a LoRA adapter to a model that has none. The base weights are not modified, so they can stay shared
// between runs.
func (m *Model) Adapt(a *lora.Adapter) (err error) {
	m.decodeLists, m.batchStep = nil, cachedStep{}
	m.adapters[0], err = m.loadAdapter(a)
	return err
}

// AddAdapter loads an adapter that chunks can select in place of the one from Adapt. These are numbered from 1.
func (b *Batch) AddAdapter(a *lora.Adapter) error {
	if len(b.adapters) > math.MaxUint8 {
		return fmt.Errorf("adapter: a model can have at most %d", math.MaxUint8)
	}
	loaded, err := b.loadAdapter(a)
	if err == nil {
		b.adapters = append(b.adapters, loaded)
	}
	return err
}

// HasAdapter reports whether n is a valid Chunk.Adapter.
func (b *Batch) HasAdapter(n int) bool { return n >= 0 && n < len(b.adapters) }

// loadAdapter uploads the LoRA factors for the projections of the layers that m holds. If m holds all layers, a tensor
// of the adapter that matches no weight is an error.
func (m *Model) loadAdapter(a *lora.Adapter) (decoder.Adapter, error) {
	alloc, loaded := &tensor.Allocator{Device: m.dev}, map[string]tensor.Tensor{}
	to := decoder.Adapter{Factors: map[*arch.Linear]decoder.Factors{}, Scale: a.Alpha / float64(a.Rank)}
	for i := range m.weights.Layers {
		for _, w := range m.weights.Layers[i].Projections() {
			if err := attach(to, w, a, alloc, loaded); err != nil {
				return decoder.Adapter{}, fmt.Errorf("adapter: %w", err)
			}
		}
	}
	if len(loaded) != len(a.Tensors) && len(m.weights.Layers) == m.Layers {
		return decoder.Adapter{}, fmt.Errorf("adapter: %w: %d of the adapter's tensors match no weight of the model",
			lora.ErrFormat, len(a.Tensors)-len(loaded))
	}
	to.LowRank = alloc.New(m.maxBatch, a.Rank)
	return to, alloc.Err
}

// selectAdapters tells the decoder the adapters of a pass.
func (m *Model) selectAdapters(chunks ...Chunk) {
	adapted, row := m.decoder.Adapted[:0], 0
	for i, c := range chunks {
		if i == 0 || c.Adapter != chunks[i-1].Adapter {
			adapted = append(adapted, decoder.AdaptedRows{Adapter: &m.adapters[c.Adapter], First: row})
		}
		adapted[len(adapted)-1].Rows += len(c.Tokens)
		row += len(c.Tokens)
	}
	m.decoder.Adapted = adapted
}

// AdaptFile is like Adapt for the adapter in a file.
func (m *Model) AdaptFile(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	a, err := lora.Read(f)
	if err != nil {
		return err
	}
	return m.Adapt(a)
}

// AdaptPEFT is like Adapt for the two files of an adapter that peft has saved.
func (m *Model) AdaptPEFT(weights, config io.Reader) error {
	a, err := m.spec.AdapterLayout().ReadPEFT(weights, config)
	if err != nil {
		return err
	}
	return m.Adapt(a)
}

// ReadPEFT converts such an adapter for a model that is not loaded.
func ReadPEFT(base *gguf.File, weights, config io.Reader) (*lora.Adapter, error) {
	s, err := arch.Read(base)
	if err != nil {
		return nil, err
	}
	return s.AdapterLayout().ReadPEFT(weights, config)
}

// attach gives a projection its part of the adapter, if there is one. Fused projections share loaded tensors.
func attach(
	to decoder.Adapter, w *arch.Linear, adapter *lora.Adapter, alloc *tensor.Allocator, loaded map[string]tensor.Tensor,
) error {
	nameA, nameB := w.Source.Name+".lora_a", w.Source.Name+".lora_b"
	a, hasA := adapter.Tensors[nameA]
	b, hasB := adapter.Tensors[nameB]
	if !hasA && !hasB {
		return nil
	}
	if a.Rows != adapter.Rank || b.Columns != adapter.Rank || a.Columns != w.Weight.Cols || b.Rows != w.Source.Rows {
		return fmt.Errorf("%w: %s is %dx%d and %s is %dx%d, which does not fit this model's %dx%d weight",
			lora.ErrFormat, nameA, a.Rows, a.Columns, nameB, b.Rows, b.Columns, w.Source.Rows, w.Weight.Cols)
	}
	if _, ok := loaded[nameA]; !ok {
		loaded[nameA] = alloc.FromBytes(a.Rows, a.Columns, a.Data)
		loaded[nameB] = alloc.FromBytes(b.Rows, b.Columns, b.Data)
	}
	to.Factors[w] = decoder.Factors{A: loaded[nameA], B: loaded[nameB].Slice(w.Source.FirstRow, w.Weight.Rows)}
	return alloc.Err
}
