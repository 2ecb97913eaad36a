package llm

import (
	"fmt"
	"io"
	"os"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/internal/arch"
	"idlemesh/gpu/model/internal/tensor"
	"idlemesh/gpu/model/lora"
)

// Adapt applies a LoRA adapter to a model that has none. The base weights are not modified, so they can stay shared
// between runs.
func (m *Model) Adapt(a *lora.Adapter) error {
	alloc, loaded := &tensor.Allocator{Device: m.dev}, map[string]tensor.Tensor{}
	for i := range m.weights.Layers {
		for _, w := range m.weights.Layers[i].Projections() {
			if err := attachLoRA(w, a, alloc, loaded); err != nil {
				return fmt.Errorf("adapter: %w", err)
			}
		}
	}
	if len(loaded) != len(a.Tensors) && len(m.weights.Layers) == m.Layers {
		return fmt.Errorf("adapter: %w: %d of the adapter's tensors match no weight of the model",
			lora.ErrFormat, len(a.Tensors)-len(loaded))
	}
	m.decodeLists, m.batchStep = nil, cachedStep{}
	m.buf.lowRank = alloc.New(m.maxBatch, a.Rank)
	return alloc.Err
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
	a, err := lora.ReadPEFT(weights, config, m.InterleavedHead())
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
	return lora.ReadPEFT(weights, config, Config(s.Config).InterleavedHead())
}

// attachLoRA gives a projection its part of the adapter, if there is one. Fused projections share loaded tensors.
func attachLoRA(w *arch.Linear, adapter *lora.Adapter, alloc *tensor.Allocator, loaded map[string]tensor.Tensor) error {
	nameA, nameB := w.Source.Name+".lora_a", w.Source.Name+".lora_b"
	a, hasA := adapter.Tensors[nameA]
	b, hasB := adapter.Tensors[nameB]
	if !hasA && !hasB || !w.Weight.Exists() {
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
	w.LoRAA, w.LoRAB = loaded[nameA], loaded[nameB].Slice(w.Source.FirstRow, w.Weight.Rows)
	w.LoRAScale = adapter.Alpha / float64(adapter.Rank)
	return alloc.Err
}
