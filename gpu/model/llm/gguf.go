package llm

import (
	"cmp"
	"fmt"
	"io"
	"slices"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/internal/tensor"
	"idlemesh/gpu/model/tokenizer"
)

// PartPath returns the input path of one part of a split model: model, model.2, model.3 for parts 0, 1 and 2.
func PartPath(path string, part int) string {
	if part == 0 {
		return path
	}
	return fmt.Sprint(path, ".", part+1)
}

// loadGGUF loads a GGUF model, which may be split over several inputs.
func loadGGUF(dev InputDevice, path string, open Opener, steps, sequences int) (*Model, error) {
	ld := ggufLoader{dev: dev}
	f, err := gguf.ReadSplit(func(part int) (*io.SectionReader, error) {
		r, err := open(PartPath(path, part))
		if err == nil {
			ld.parts = append(ld.parts, ggufPart{path: PartPath(path, part), size: uint64(r.Size())})
		}
		return r, err
	})
	if err != nil {
		return nil, err
	}
	c, v, err := readArchitecture(f)
	if err != nil {
		return nil, err
	}
	tok, err := tokenizer.FromGGUF(f, c.Vocab)
	if err != nil {
		return nil, err
	}
	ld.file = f
	w := ld.weights(c, v)
	if err = cmp.Or(ld.err, v.rope.readFactors(f, c.Head, c.contextFor(steps))); err != nil {
		return nil, fmt.Errorf("model: %w", err)
	}
	m, err := newModel(dev, c, v, steps, sequences)
	if err != nil {
		return nil, err
	}
	m.Tokenizer, m.weights = tok, w
	return m, nil
}

// A ggufLoader loads tensors onto the device. After the first error it loads nothing more.
type ggufLoader struct {
	file  *gguf.File
	dev   InputDevice
	parts []ggufPart
	err   error
}

// A ggufPart is one file of a model. It is loaded as a single buffer when the first of its tensors is needed.
type ggufPart struct {
	path   string
	size   uint64
	buffer kernel.Buffer
}

func (ld *ggufLoader) weights(c Config, v variant) weights {
	w := weights{lmHead: ld.linear("token_embd", c.Dim, c.Vocab), outputNorm: ld.vector("output_norm.weight", c.Dim)}
	w.embedding = w.lmHead.weight
	if !c.Shared {
		w.lmHead = ld.linear("output", c.Dim, c.Vocab)
	}
	for i := 0; i < c.Layers && ld.err == nil; i++ {
		w.layers = append(w.layers, ld.layer(c, v, fmt.Sprintf("blk.%d.", i)))
	}
	return w
}

func (ld *ggufLoader) layer(c Config, v variant, prefix string) layer {
	qDim, kvDim := c.qDim(), c.kvDim()
	l := layer{
		attnNorm: ld.vector(prefix+"attn_norm.weight", c.Dim),
		ffnNorm:  ld.vector(prefix+"ffn_norm.weight", c.Dim),
		qNorm:    ld.optionalVector(prefix+"attn_q_norm.weight", c.Head),
		kNorm:    ld.optionalVector(prefix+"attn_k_norm.weight", c.Head),
	}
	if _, fused := ld.file.Tensors[prefix+"attn_qkv.weight"]; fused {
		qkv := ld.linear(prefix+"attn_qkv", c.Dim, qDim+2*kvDim)
		l.q, l.k, l.v = qkv.slice(0, qDim), qkv.slice(qDim, kvDim), qkv.slice(qDim+kvDim, kvDim)
	} else {
		l.q = ld.linear(prefix+"attn_q", c.Dim, qDim)
		l.k = ld.linear(prefix+"attn_k", c.Dim, kvDim)
		l.v = ld.linear(prefix+"attn_v", c.Dim, kvDim)
	}
	if v.fusedGateUp {
		gateUp := ld.linear(prefix+"ffn_up", c.Dim, 2*c.Hidden)
		l.gate, l.up = gateUp.slice(0, c.Hidden), gateUp.slice(c.Hidden, c.Hidden)
	} else {
		l.gate, l.up = ld.linear(prefix+"ffn_gate", c.Dim, c.Hidden), ld.linear(prefix+"ffn_up", c.Dim, c.Hidden)
	}
	l.out, l.down = ld.linear(prefix+"attn_output", qDim, c.Dim), ld.linear(prefix+"ffn_down", c.Hidden, c.Dim)
	if v.gemma {
		l.postAttnNorm = ld.vector(prefix+"post_attention_norm.weight", c.Dim)
		l.postFFNNorm = ld.vector(prefix+"post_ffw_norm.weight", c.Dim)
	}
	return l
}

func (ld *ggufLoader) linear(name string, in, out int) linear {
	return linear{
		weight: tensor.Tensor{Operand: ld.load(name+".weight", in, out), Rows: out, Cols: in},
		bias:   ld.optionalVector(name+".bias", out).Reshape(1),
	}
}

func (ld *ggufLoader) vector(name string, n int) tensor.Tensor {
	return tensor.Tensor{Operand: ld.load(name, n), Rows: 1, Cols: n}
}

func (ld *ggufLoader) optionalVector(name string, n int) tensor.Tensor {
	if _, ok := ld.file.Tensors[name]; !ok {
		return tensor.Tensor{}
	}
	return ld.vector(name, n)
}

// load returns the device location of a tensor with the given GGUF shape. Kernels read most tensors in place. A
// tensor with an unsupported alignment or row length is converted to a float32 copy.
func (ld *ggufLoader) load(name string, shape ...int) (o kernel.Operand) {
	t, ok := ld.file.Tensors[name]
	if ld.err != nil {
		return o
	}
	if !ok || !slices.EqualFunc(t.Shape, shape, func(a uint64, b int) bool { return a == uint64(b) }) {
		ld.err = fmt.Errorf("%w: tensor %s has shape %d, want %d", ErrFormat, name, t.Shape, shape)
		return o
	}
	dtype, err := t.Type.Kernel()
	if err != nil {
		ld.err = fmt.Errorf("tensor %s: %w", name, err)
		return o
	}
	part := &ld.parts[t.Split]
	aligned := t.Offset%4 == 0 && t.Offset+t.Size <= part.size&^3
	if aligned && (dtype == kernel.F32 || len(shape) > 1 && shape[0]%kernel.Block == 0) {
		if part.buffer == 0 {
			part.buffer, ld.err = ld.dev.FromInput(part.path, 0, part.size)
		}
		return kernel.Operand{Buffer: part.buffer, Type: dtype, Offset: t.Offset}
	}
	size := uint64(4)
	for _, d := range t.Shape {
		size *= d
	}
	if o.Buffer, ld.err = ld.dev.Alloc(size); ld.err == nil {
		ld.err = ld.file.Stream(t, kernel.F32, func(off uint64, p []byte) error {
			return ld.dev.Write(o.Buffer, off, p)
		})
	}
	return o
}
