package llm

import (
	"cmp"
	"fmt"
	"io"
	"slices"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/tokenizer"
)

// An Opener returns the input at a path.
type Opener func(path string) (*io.SectionReader, error)

// PartPath is where a part, counted from 0, of the model at path is: model, model.2, model.3.
func PartPath(path string, part int) string {
	if part == 0 {
		return path
	}
	return fmt.Sprint(path, ".", part+1)
}

// loadGGUF puts the tensors of a GGUF file and its further parts on the device.
func loadGGUF(dev InputDevice, path string, open Opener, steps, texts int) (*Model, error) {
	x := taker{dev: dev}
	f, err := gguf.ReadSplit(func(part int) (*io.SectionReader, error) {
		r, err := open(PartPath(path, part))
		if err == nil {
			x.files = append(x.files, input{path: PartPath(path, part), size: uint64(r.Size())})
		}
		return r, err
	})
	if err != nil {
		return nil, err
	}
	c, d, err := describe(f)
	if err != nil {
		return nil, err
	}
	tok, err := tokenizer.Of(f, c.Vocab)
	if err != nil {
		return nil, err
	}
	x.f = f
	classifier, norm := x.matrix("token_embd", c.Dim, c.Vocab), x.take("output_norm.weight", c.Dim)
	embedding := classifier.Operand
	if !c.Shared {
		classifier = x.matrix("output", c.Dim, c.Vocab)
	}
	var layers []layer
	for i := 0; i < c.Layers && x.err == nil; i++ {
		layers = append(layers, x.layer(c, d, fmt.Sprintf("blk.%d.", i)))
	}
	if err = cmp.Or(x.err, d.rope.readFactors(f, c.Head, c.rowsFor(steps))); err != nil {
		return nil, fmt.Errorf("model: %w", err)
	}
	m, err := newModel(dev, c, d, steps, texts)
	if err != nil {
		return nil, err
	}
	m.Tokenizer, m.embedding, m.norm, m.classifier, m.layers = tok, embedding, norm, classifier, layers
	return m, nil
}

// A taker puts tensors on the device and remembers the first error.
type taker struct {
	f     *gguf.File
	dev   InputDevice
	files []input
	err   error
}

// An input goes to the device as a whole, when the first of its tensors is wanted.
type input struct {
	path   string
	size   uint64
	buffer kernel.Buffer
}

func (x *taker) layer(c Config, d design, name string) layer {
	heads := c.Heads * c.Head
	l := layer{
		normAtt: x.take(name+"attn_norm.weight", c.Dim), normFFN: x.take(name+"ffn_norm.weight", c.Dim),
		normQ: x.perhaps(name+"attn_q_norm.weight", c.Head), normK: x.perhaps(name+"attn_k_norm.weight", c.Head),
	}
	if _, fused := x.f.Tensors[name+"attn_qkv.weight"]; fused {
		w := x.matrix(name+"attn_qkv", c.Dim, heads+2*c.width())
		l.q, l.k, l.v = w.rows(0, heads), w.rows(heads, c.width()), w.rows(heads+c.width(), c.width())
	} else {
		l.q, l.k, l.v = x.matrix(name+"attn_q", c.Dim, heads), x.matrix(name+"attn_k", c.Dim, c.width()), x.matrix(name+"attn_v", c.Dim, c.width())
	}
	if d.fused {
		w := x.matrix(name+"ffn_up", c.Dim, 2*c.Hidden)
		l.gate, l.up = w.rows(0, c.Hidden), w.rows(c.Hidden, c.Hidden)
	} else {
		l.gate, l.up = x.matrix(name+"ffn_gate", c.Dim, c.Hidden), x.matrix(name+"ffn_up", c.Dim, c.Hidden)
	}
	l.o, l.down = x.matrix(name+"attn_output", heads, c.Dim), x.matrix(name+"ffn_down", c.Hidden, c.Dim)
	if d.gemma {
		l.afterAtt, l.afterFFN = x.take(name+"post_attention_norm.weight", c.Dim), x.take(name+"post_ffw_norm.weight", c.Dim)
	}
	return l
}

func (x *taker) matrix(name string, in, out int) matrix {
	return matrix{Operand: x.take(name+".weight", in, out), out: u(out), in: u(in), bias: x.perhaps(name+".bias", out)}
}

// rows returns n of a file's matrix.
func (w matrix) rows(first, n int) matrix {
	size := 4 * int(w.in)
	if w.Type != kernel.F32 {
		size = w.Type.Format().Size(int(w.in))
	}
	w.Offset, w.out = w.Offset+uint64(first*size), u(n)
	if w.bias.Buffer != 0 {
		w.bias.Offset += uint64(4 * first)
	}
	return w
}

// perhaps takes a tensor of numbers that not every model has.
func (x *taker) perhaps(name string, n int) kernel.Operand {
	if _, ok := x.f.Tensors[name]; !ok {
		return kernel.Operand{}
	}
	return x.take(name, n)
}

// take finds a tensor of that shape on the device. The rare ones that kernels cannot read as they
// lie are copied as F32.
func (x *taker) take(name string, shape ...int) (o kernel.Operand) {
	t, ok := x.f.Tensors[name]
	if x.err != nil {
		return o
	}
	if !ok || !slices.EqualFunc(t.Shape, shape, func(a uint64, b int) bool { return a == uint64(b) }) {
		x.err = fmt.Errorf("%w: its tensor %s has shape %d, want %d", ErrFormat, name, t.Shape, shape)
		return o
	}
	as, err := t.Type.Kernel()
	if err != nil {
		x.err = fmt.Errorf("tensor %s: %w", name, err)
		return o
	}
	in := &x.files[t.Split]
	if t.Offset%4 == 0 && t.Offset+t.Size <= in.size&^3 && (as == kernel.F32 || len(shape) > 1 && shape[0]%kernel.Block == 0) {
		if in.buffer == 0 {
			in.buffer, x.err = x.dev.FromInput(in.path, 0, in.size)
		}
		return kernel.Operand{Buffer: in.buffer, Type: as, Offset: t.Offset}
	}
	size := uint64(4)
	for _, d := range t.Shape {
		size *= d
	}
	if o.Buffer, x.err = x.dev.Alloc(size); x.err == nil {
		x.err = x.f.Stream(t, kernel.F32, func(off uint64, p []byte) error { return x.dev.Write(o.Buffer, off, p) })
	}
	return o
}
