package llm

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"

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

// loadGGUF loads a GGUF model, which may be split over several inputs. With a stage, it loads that part of a model
// that is stored by layers.
func loadGGUF(dev InputDevice, path string, open Opener, steps, sequences int, stage *Stage) (*Model, error) {
	ld := ggufLoader{tensor.Loader{Device: dev}}
	openPart := func(path string) (*io.SectionReader, error) {
		r, err := open(path)
		if err == nil {
			ld.Parts = append(ld.Parts, tensor.Part{Path: path, Size: uint64(r.Size())})
		}
		return r, err
	}
	var err error
	if stage == nil {
		ld.File, err = gguf.ReadSplit(func(part int) (*io.SectionReader, error) {
			return openPart(PartPath(path, part))
		})
	} else {
		ld.File, err = stage.read(path, openPart)
	}
	if err != nil {
		return nil, err
	}
	c, v, err := readArchitecture(ld.File)
	if err != nil {
		return nil, err
	}
	stage = cmp.Or(stage, &Stage{Head: true, End: c.Layers})
	if stage.End > c.Layers {
		return nil, fmt.Errorf("model: %w: it has %d layers, not %d", ErrFormat, c.Layers, stage.End)
	}
	var tok *tokenizer.Tokenizer
	if stage.Head {
		if tok, err = tokenizer.FromGGUF(ld.File, c.Vocab); err != nil {
			return nil, err
		}
	}
	w := ld.weights(c, v, *stage)
	if err = cmp.Or(ld.Err, v.rope.readFactors(ld.File, c.Head, c.contextFor(steps))); err != nil {
		return nil, fmt.Errorf("model: %w", err)
	}
	m, err := newModel(dev, c, v, steps, sequences)
	if err != nil {
		return nil, err
	}
	m.Tokenizer, m.weights, m.firstLayer = tok, w, stage.First
	if sequences == 0 && w.hasHalves() {
		m.maxBatch = m.smallPassTokens()
	}
	return m, nil
}

// Supported returns an error if the metadata or the tensor types of a model rule out running it. It needs only the
// header of the first file, so it can run before a download.
func Supported(f *gguf.File) error {
	c, _, err := readArchitecture(f)
	if err == nil {
		_, err = tokenizer.FromGGUF(f, c.Vocab)
	}
	for _, name := range slices.Sorted(maps.Keys(f.Tensors)) {
		if _, unknown := f.Tensors[name].Type.Kernel(); err == nil && unknown != nil {
			err = fmt.Errorf("model: tensor %s: %w", name, unknown)
		}
	}
	return err
}

// Complete is like Supported for a whole model, and also checks that it has every weight in the right shape.
func Complete(f *gguf.File) error {
	c, v, err := readArchitecture(f)
	if err != nil {
		return err
	}
	ld := ggufLoader{tensor.Loader{File: f}}
	if ld.weights(c, v, Stage{Head: true, End: c.Layers}); ld.Err != nil {
		return fmt.Errorf("model: %w", ld.Err)
	}
	return Supported(f)
}

// A ggufLoader loads the weights of a model by their GGUF names.
type ggufLoader struct{ tensor.Loader }

func (ld *ggufLoader) weights(c Config, v variant, s Stage) (w weights) {
	if s.Head {
		w.lmHead, w.outputNorm = ld.linear("token_embd", c.Dim, c.Vocab), ld.Load("output_norm.weight", c.Dim)
		if w.embedding = w.lmHead.weight; !c.Shared {
			w.lmHead = ld.linear("output", c.Dim, c.Vocab)
		}
	}
	for i := s.First; i < s.End && ld.Err == nil; i++ {
		w.layers = append(w.layers, ld.layer(c, v, fmt.Sprintf("blk.%d.", i)))
	}
	return w
}

func (ld *ggufLoader) layer(c Config, v variant, prefix string) layer {
	qDim, kvDim := c.qDim(), c.kvDim()
	l := layer{
		attnNorm: ld.Load(prefix+"attn_norm.weight", c.Dim),
		ffnNorm:  ld.Load(prefix+"ffn_norm.weight", c.Dim),
		qNorm:    ld.Optional(prefix+"attn_q_norm.weight", c.Head),
		kNorm:    ld.Optional(prefix+"attn_k_norm.weight", c.Head),
	}
	if ld.Has(prefix + "attn_qkv.weight") {
		qkv := ld.linear(prefix+"attn_qkv", c.Dim, qDim+2*kvDim)
		l.q, l.k, l.v = qkv.slice(0, qDim), qkv.slice(qDim, kvDim), qkv.slice(qDim+kvDim, kvDim)
	} else {
		l.q = ld.linear(prefix+"attn_q", c.Dim, qDim)
		l.k = ld.linear(prefix+"attn_k", c.Dim, kvDim)
		l.v = ld.linear(prefix+"attn_v", c.Dim, kvDim)
	}
	l.out = ld.linear(prefix+"attn_output", qDim, c.Dim)
	ld.feedForward(&l, c, v, prefix)
	if v.gemma {
		l.postAttnNorm = ld.Load(prefix+"post_attention_norm.weight", c.Dim)
		l.postFFNNorm = ld.Load(prefix+"post_ffw_norm.weight", c.Dim)
	}
	return l
}

func (ld *ggufLoader) feedForward(l *layer, c Config, v variant, prefix string) {
	switch {
	case v.experts > 0:
		l.router = ld.linear(prefix+"ffn_gate_inp", c.Dim, v.experts)
		l.experts = feedForward{
			gate: linear{weight: ld.Load(prefix+"ffn_gate_exps.weight", c.Dim, c.Hidden, v.experts)},
			up:   linear{weight: ld.Load(prefix+"ffn_up_exps.weight", c.Dim, c.Hidden, v.experts)},
			down: linear{weight: ld.Load(prefix+"ffn_down_exps.weight", c.Hidden, c.Dim, v.experts)},
		}
		return
	case v.fusedGateUp:
		gateUp := ld.linear(prefix+"ffn_up", c.Dim, 2*c.Hidden)
		l.gate, l.up = gateUp.slice(0, c.Hidden), gateUp.slice(c.Hidden, c.Hidden)
	default:
		l.gate, l.up = ld.linear(prefix+"ffn_gate", c.Dim, c.Hidden), ld.linear(prefix+"ffn_up", c.Dim, c.Hidden)
	}
	l.down = ld.linear(prefix+"ffn_down", c.Hidden, c.Dim)
}

func (ld *ggufLoader) linear(name string, in, out int) linear {
	return linear{weight: ld.Load(name+".weight", in, out), bias: ld.Optional(name+".bias", out).Reshape(1)}
}
