package onnxgraph

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"idlemesh/gpu/model/internal/safetensors"
	"idlemesh/gpu/model/onnx"
)

// A Checkpoint is the set of tensors in a model's safetensors files. The zero value is empty.
type Checkpoint struct {
	shards []shard
}

type shard struct {
	file   onnx.File
	header *safetensors.Header
	names  []string // sorted
}

// A Weight locates one tensor of a checkpoint.
type Weight struct {
	File         onnx.File
	Type         onnx.DataType
	Offset, Size uint64 // in bytes

	shard int
}

// Add reads the header of a safetensors file.
func (c *Checkpoint) Add(f onnx.File) error {
	h, err := safetensors.ReadHeader(f, uint64(f.Size()))
	if err == nil {
		c.shards = append(c.shards, shard{f, h, h.Names()})
	}
	return err
}

// Prefix returns what precedes a suffix in the first tensor name that has it. Transformers saves a base model without
// a prefix, and with one such as "bert." if the model has a head.
func (c *Checkpoint) Prefix(suffix string) string {
	for _, s := range c.shards {
		for _, name := range s.names {
			if prefix, ok := strings.CutSuffix(name, suffix); ok {
				return prefix
			}
		}
	}
	return ""
}

func (c *Checkpoint) shardOf(name string) int {
	return slices.IndexFunc(c.shards, func(s shard) bool {
		_, found := slices.BinarySearch(s.names, name)
		return found
	})
}

// Has reports whether the checkpoint has the named tensor.
func (c *Checkpoint) Has(name string) bool { return c.shardOf(name) >= 0 }

// Weight returns the named tensor, which must have the given shape.
func (c *Checkpoint) Weight(name string, shape ...int) (Weight, error) {
	i := c.shardOf(name)
	if i < 0 {
		return Weight{}, fmt.Errorf("tensor %q is missing", name)
	}
	s := c.shards[i]
	t, err := s.header.Tensor(name)
	if err != nil {
		return Weight{}, fmt.Errorf("tensor %q: %w", name, err)
	}
	if !slices.EqualFunc(t.Shape, shape, func(have uint64, want int) bool { return have == uint64(want) }) {
		return Weight{}, fmt.Errorf("tensor %q has shape %d, but config.json implies %d", name, t.Shape, shape)
	}
	return Weight{
		File: s.file, Type: typeOf(t), Offset: s.header.DataStart + t.Offsets[0],
		Size: t.Offsets[1] - t.Offsets[0], shard: i,
	}, nil
}

// Elements returns the number of floating-point weights.
func (c *Checkpoint) Elements() (total uint64) {
	for _, s := range c.shards {
		for _, name := range s.names {
			if t, err := s.header.Tensor(name); err == nil {
				total += (t.Offsets[1] - t.Offsets[0]) / uint64(typeOf(t).Size())
			}
		}
	}
	return total
}

func typeOf(t safetensors.Tensor) onnx.DataType {
	return cmp.Or(map[string]onnx.DataType{"F16": onnx.Float16, "BF16": onnx.BFloat16}[t.DType], onnx.Float32)
}
