package llm

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/internal/arch"
	"idlemesh/gpu/model/internal/tensor"
)

// A KVType is the element type of a KV cache. It implements flag.Value.
type KVType string

// These are the KV cache types. Each gives slightly different logits.
const (
	KVF32 KVType = ""
	KVF16 KVType = "f16"
	KVQ8  KVType = "q8_0" // 8 bits, and a 16-bit scale for every 32 elements
)

// ErrKVType is wrapped by the error for a model that cannot have a KV cache of the requested type.
var ErrKVType = errors.New("unsupported KV cache type")

// String returns the type's name.
func (t KVType) String() string {
	if t == KVF32 {
		return "f32"
	}
	return string(t)
}

// Set parses the name of a type.
func (t *KVType) Set(name string) error {
	switch strings.ToLower(strings.TrimSpace(name)) {
	case "f32", "fp32", "float32":
		*t = KVF32
	case "f16", "fp16", "float16":
		*t = KVF16
	case "q8_0", "q8", "int8":
		*t = KVQ8
	default:
		return fmt.Errorf("%w %q: use f32, f16 or q8_0", ErrKVType, name)
	}
	return nil
}

// The pages method describes a KV cache of n pages, without its buffer.
func (t KVType) pages(c arch.Sizes, n int) (tensor.Pages, error) {
	p := tensor.Pages{Count: n, KVHeads: c.KVHeads, HeadDim: c.Head}
	p.Type = map[KVType]kernel.DType{KVF16: kernel.F16, KVQ8: kernel.Q80}[t]
	if p.PageSize() == 0 {
		return p, fmt.Errorf("%w %v for heads of size %d: f16 needs a multiple of 16 and q8_0 of 32, up to %d",
			ErrKVType, t, c.Head, kernel.ChunkRows)
	}
	return p, nil
}

// allocatePages allocates pages for each layer that has its own keys and values, in one buffer for each pool. It sets
// the pages that each layer attends to.
func (b *Batch) allocatePages(alloc *tensor.Allocator, t KVType) (err error) {
	b.pages = make([]tensor.Pages, len(b.weights.Layers))
	var mainBytes, windowBytes int
	for l := range b.pages {
		if from := b.spec.KVSource(b.firstLayer+l) - b.firstLayer; from != l || b.isRecurrent(l) {
			b.pages[l] = b.pages[from]
			continue
		}
		n, bytes := Pages(b.Room.Cache), &mainBytes
		if b.usesWindowPool(l) {
			n, bytes = b.Window.Pages, &windowBytes
		}
		z := b.spec.Sizes[b.firstLayer+l]
		if b.pages[l], err = b.typeFor(z, t).pages(z, n); err != nil {
			return err
		}
		b.pages[l].Offset = uint64(*bytes)
		*bytes += n * b.pages[l].PageSize()
	}
	mainBuffer := alloc.New(1, mainBytes/4).Buffer
	if windowBytes > 0 {
		b.windowBuffer = alloc.New(1, windowBytes/4).Buffer
	}
	for l := range b.pages {
		b.pages[l].Buffer = mainBuffer
		if b.usesWindowPool(l) {
			b.pages[l].Buffer = b.windowBuffer
		}
	}
	return nil
}

// typeFor returns the type of the KV cache of a layer with the given sizes. Heads that are too large for the packed
// types stay in f32 if other layers gain from t, as in Gemma 4, whose global layers are few.
func (m *Model) typeFor(z arch.Sizes, t KVType) KVType {
	packable := func(z arch.Sizes) bool { return z.Head <= kernel.ChunkRows }
	if !packable(z) && slices.ContainsFunc(m.spec.Sizes, packable) {
		return KVF32
	}
	return t
}
