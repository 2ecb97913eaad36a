package gguf

import (
	"fmt"
	"io"
	"maps"
	"runtime"
	"slices"
	"strings"
	"sync"
)

// chunkElements is the number of elements that Convert holds in memory. It is a multiple of every block size.
const chunkElements = 1 << 20

// Convert writes f as a single GGUF file with the tensor types of mix. It streams the tensors, so its memory use does
// not depend on their size. It calls progress with the bytes read so far, and stops if that returns an error.
func (f *File) Convert(w io.Writer, mix Mix, progress func(done, total int64) error) error {
	names := slices.Sorted(maps.Keys(f.Tensors))
	targets, total := make([]Tensor, len(names)), int64(0)
	for i, name := range names {
		t, to := f.Tensors[name], mix.typeOf(f, name)
		if _, err := t.Type.blockSize(); err != nil {
			return fmt.Errorf("tensor %s: %w", name, err)
		}
		if mix != "" && t.Type != F32 && t.Type != F16 && t.Type != BF16 && t.Type != MXFP4 {
			return fmt.Errorf("%w: tensor %s is already quantised to %v; start from F32, F16 or BF16 weights",
				ErrFormat, name, t.Type)
		}
		targets[i], total = Tensor{Type: to, Shape: t.Shape, Size: to.size(t.Elements())}, total+int64(t.Size)
	}
	if err := writeHeader(w, f.convertedValues(mix), names, targets); err != nil {
		return err
	}
	var c converter
	done := int64(0)
	for i, name := range names {
		from := f.Tensors[name]
		err := f.Chunks(from, from.Type.size(chunkElements), func(_ uint64, p []byte) error {
			out, err := c.convert(p, from.Type, targets[i].Type)
			if err != nil {
				return fmt.Errorf("tensor %s: %w", name, err)
			}
			if _, err := w.Write(out); err != nil {
				return err
			}
			done += int64(len(p))
			return progress(done, total)
		})
		if err == nil {
			err = pad(w, targets[i].Size)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// convertedValues returns the metadata without the keys that describe the layout of the source files.
func (f *File) convertedValues(mix Mix) map[string]any {
	values := maps.Clone(f.Values)
	maps.DeleteFunc(values, func(key string, _ any) bool {
		return key == "general.alignment" || strings.HasPrefix(key, "split.")
	})
	if mix != "" {
		values["general.file_type"], values["general.quantization_version"] = fileTypes[mix], int64(2)
	}
	return values
}

// A converter holds the buffers that are reused from chunk to chunk.
type converter struct {
	values []float32
	out    []byte
}

// convert re-encodes whole blocks on all CPUs. The result is valid until the next call.
func (c *converter) convert(in []byte, from, to Type) (_ []byte, err error) {
	if from == to {
		return in, nil
	}
	if from == MXFP4 && to == Q50 {
		c.out, err = appendMXFP4AsQ50(c.out[:0], in)
		return c.out, err
	}
	c.values = from.floats(c.values[:0], in)
	block, _ := to.blockSize() // A mix yields only supported types.
	for _, v := range c.values {
		// F16 weights and the scales of quantised blocks are float16, which would overflow silently.
		if to != F32 && !(abs(v) <= 65504) {
			return nil, fmt.Errorf("%w: the weight %v cannot be stored as %v", ErrFormat, v, to)
		}
	}
	blocks, workers := uint64(len(c.values))/block.elements, uint64(runtime.GOMAXPROCS(0))
	c.out = append(c.out[:0], make([]byte, blocks*block.bytes)...)
	encode := encoders[to]
	var wg sync.WaitGroup
	for w := range workers {
		wg.Go(func() {
			for i := blocks * w / workers; i < blocks*(w+1)/workers; i++ {
				encode(c.out[i*block.bytes:][:block.bytes], c.values[i*block.elements:][:block.elements])
			}
		})
	}
	wg.Wait()
	return c.out, nil
}
