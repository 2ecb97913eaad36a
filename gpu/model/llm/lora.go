package llm

import (
	"fmt"
	"io"
	"math"
	"os"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/internal/arch"
	"idlemesh/gpu/model/internal/tensor"
	"idlemesh/gpu/model/lora"
)

// An adapter is a LoRA adapter on a device. The zero value changes nothing.
type adapter struct {
	factors map[*arch.Linear]factors
	scale   float64
	lowRank tensor.Tensor // intermediate result
}

// The factors of a projection add scale · x·aᵀ·bᵀ to its output.
type factors struct{ a, b tensor.Tensor }

// adaptedRows are consecutive tokens of a pass that have the same adapter.
type adaptedRows struct{ adapter, first, n int }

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

func (m *Model) loadAdapter(a *lora.Adapter) (adapter, error) {
	alloc, loaded := &tensor.Allocator{Device: m.dev}, map[string]tensor.Tensor{}
	to := adapter{factors: map[*arch.Linear]factors{}, scale: a.Alpha / float64(a.Rank)}
	for i := range m.weights.Layers {
		for _, w := range m.weights.Layers[i].Projections() {
			if err := to.attach(w, a, alloc, loaded); err != nil {
				return adapter{}, fmt.Errorf("adapter: %w", err)
			}
		}
	}
	if len(loaded) != len(a.Tensors) && len(m.weights.Layers) == m.Layers {
		return adapter{}, fmt.Errorf("adapter: %w: %d of the adapter's tensors match no weight of the model",
			lora.ErrFormat, len(a.Tensors)-len(loaded))
	}
	to.lowRank = alloc.New(m.maxBatch, a.Rank)
	return to, alloc.Err
}

// selectAdapters prepares applyAdapters for a pass.
func (m *Model) selectAdapters(chunks ...Chunk) {
	m.adapted = m.adapted[:0]
	row := 0
	for i, c := range chunks {
		if i == 0 || c.Adapter != chunks[i-1].Adapter {
			m.adapted = append(m.adapted, adaptedRows{adapter: c.Adapter, first: row})
		}
		m.adapted[len(m.adapted)-1].n += len(c.Tokens)
		row += len(c.Tokens)
	}
}

// applyAdapters adds to each row of dst = w(x) what the adapter of its token changes.
func (m *Model) applyAdapters(dst, x tensor.Tensor, w *arch.Linear) {
	for _, rows := range m.adapted {
		a := &m.adapters[rows.adapter]
		if f, ok := a.factors[w]; ok {
			n := min(rows.n, x.Rows) // A Model finishes its last layer for only one token.
			lowRank := a.lowRank.Slice(0, n)
			m.ops.MatMul(lowRank, x.Slice(rows.first, n), f.a, tensor.MatMulOptions{})
			m.ops.MatMul(dst.Slice(rows.first, n), lowRank, f.b, tensor.MatMulOptions{Scale: a.scale, Accumulate: true})
		}
	}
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

// attach gives a projection its part of the adapter, if there is one. Fused projections share loaded tensors.
func (to adapter) attach(
	w *arch.Linear, adapter *lora.Adapter, alloc *tensor.Allocator, loaded map[string]tensor.Tensor,
) error {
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
	to.factors[w] = factors{loaded[nameA], loaded[nameB].Slice(w.Source.FirstRow, w.Weight.Rows)}
	return alloc.Err
}
