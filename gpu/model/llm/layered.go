package llm

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"slices"
	"strings"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/internal/arch"
	"idlemesh/gpu/model/lora"
)

// ByLayers presents a model as the GGUF files that a Stage loads, by their input paths. The file at path has the
// tokenizer and the weights outside the layers, and each layer has a file of its own. The files do not depend on how
// the layers are divided, so nodes can reuse them when that changes. They read f on demand.
func ByLayers(f *gguf.File, path string) (files map[string]*io.SectionReader, err error) {
	c, err := arch.Read(f)
	if err != nil {
		return nil, err
	}
	family, _ := f.Values["general.architecture"].(string)
	shared, head := map[string]any{"general.architecture": family}, map[string]any{"general.architecture": family}
	for key, v := range f.Values {
		switch _, nested := v.([]any); {
		case nested: // Nothing reads nested arrays, and they cannot be written.
		case strings.HasPrefix(key, family+"."):
			shared[key], head[key] = v, v
		case strings.HasPrefix(key, "tokenizer.") || key == "general.name":
			head[key] = v
		}
	}
	names := slices.Sorted(maps.Keys(f.Tensors))
	subset := func(values map[string]any, has func(name string) bool) *io.SectionReader {
		r, failed := f.Subset(values, slices.DeleteFunc(slices.Clone(names), func(name string) bool {
			return !has(name) && !strings.HasPrefix(name, "rope_")
		}))
		err = cmp.Or(err, failed)
		return r
	}
	files = map[string]*io.SectionReader{
		path: subset(head, func(name string) bool { return !strings.HasPrefix(name, "blk.") }),
	}
	for l := range c.Layers {
		prefix := fmt.Sprintf("blk.%d.", l)
		files[LayerPath(path, l)] = subset(shared, func(name string) bool { return strings.HasPrefix(name, prefix) })
	}
	return files, err
}

// A Footprint gives the device memory that the parts of a Batch need, in bytes.
type Footprint struct {
	Head   uint64   `json:"head"`   // a head stage without layers
	Stage  uint64   `json:"stage"`  // any other stage without layers
	Layers []uint64 `json:"layers"` // the weights and the KV cache of each layer
}

// Of returns the memory of a stage.
func (f Footprint) Of(s Stage) uint64 {
	n := f.Stage
	if s.Head {
		n = f.Head
	}
	for _, layer := range f.Layers[s.First:s.End] {
		n += layer
	}
	return n
}

// Whole returns the stage that holds the whole model.
func (f Footprint) Whole() Stage { return Stage{Head: true, End: len(f.Layers)} }

// Measure returns the device memory that the parts of a model need, with an optional adapter and a KV cache of the
// given type. It runs the real loader on a device that only counts allocations.
func Measure(f *gguf.File, adapter *lora.Adapter, limits BatchLimits, kv KVType) (p Footprint, err error) {
	return BatchOptions{KV: kv}.Measure(f, adapter, limits)
}

// Measure returns the device memory that a Batch with these options needs for its head, for the overhead of a stage and
// for each layer, so that a caller can plan a split into stages. It runs the real loader on a device that only counts
// allocations. It ignores o.Stage, and the adapter may be nil.
func (o BatchOptions) Measure(f *gguf.File, adapter *lora.Adapter, limits BatchLimits) (p Footprint, err error) {
	const path = "model"
	files, err := ByLayers(f, path)
	if err != nil {
		return p, err
	}
	measure := func(s Stage) (*Batch, uint64, error) {
		var dev memoryCounter
		o.Stage = &s
		b, err := o.Open(&dev, path, func(path string) (*io.SectionReader, error) {
			if files[path] == nil {
				return nil, fs.ErrNotExist
			}
			return files[path], nil
		}, limits)
		if err == nil && adapter != nil {
			err = b.Adapt(adapter)
		}
		return b, uint64(dev), err
	}
	if s, _ := arch.Read(f); !s.Divisible() { // Any stage then counts as the whole model, so a split never helps.
		_, size, err := measure(Stage{Head: true, End: s.Layers})
		return Footprint{Head: size, Stage: size, Layers: make([]uint64, s.Layers)}, err
	}
	head, size, err := measure(Stage{Head: true})
	p.Head = size
	if err != nil {
		return p, err
	}
	c, scratch := *head.spec, new(memoryCounter)
	c.Vocab = 1
	if _, err := newModel(scratch, &c, limits.Context, limits.Texts); err != nil {
		return p, err
	}
	p.Stage = uint64(*scratch)
	for l := range c.Layers {
		if _, size, err = measure(Stage{First: l, End: l + 1}); err != nil {
			return p, err
		}
		p.Layers = append(p.Layers, size-p.Stage)
	}
	return p, nil
}

// CheckDraft returns an error unless one model can draft tokens for another. Their tokens must have the same text,
// except for the last few, which some families pad differently.
func CheckDraft(target, draft *gguf.File) error {
	for _, f := range []*gguf.File{target, draft} {
		if s, err := arch.Read(f); err == nil && s.LinearAttention {
			return errors.New("a model with linear attention cannot take back a wrong guess; serve it without a draft")
		}
	}
	const padding = 512
	want, _ := target.Values["tokenizer.ggml.tokens"].([]string)
	got, _ := draft.Values["tokenizer.ggml.tokens"].([]string)
	if max(len(want), len(got))-min(len(want), len(got)) > padding {
		return fmt.Errorf("its vocabulary has %d tokens and the model's has %d", len(got), len(want))
	}
	for i := range max(min(len(want), len(got))-padding, min(len(want), len(got), padding)) {
		if got[i] != want[i] {
			return fmt.Errorf("its token %d is %.40q and the model's is %.40q", i, got[i], want[i])
		}
	}
	return nil
}

// A memoryCounter is a device that adds up allocations and computes nothing.
type memoryCounter uint64

func (c *memoryCounter) Alloc(size uint64) (kernel.Buffer, error) {
	*c += memoryCounter(size)
	return 1, nil
}

func (c *memoryCounter) FromInput(_ string, _, size uint64) (kernel.Buffer, error) {
	return c.Alloc(size)
}

func (*memoryCounter) Write(kernel.Buffer, uint64, []byte) error { return nil }

func (*memoryCounter) Read(kernel.Buffer, uint64, []byte) error { return errors.ErrUnsupported }

func (*memoryCounter) Submit([]kernel.Command) (kernel.Event, error) { return 0, errors.ErrUnsupported }
