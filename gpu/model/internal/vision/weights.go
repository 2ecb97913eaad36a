package vision

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/internal/tensor"
)

type weights struct {
	patch     linear // its inputs are ordered by row, column and colour
	positions tensor.Tensor
	layers    []layer
	postNorm  norm

	stdBias, stdScale, pooledNorm tensor.Tensor
	merger, projection            linear
}

// A layer is a transformer block. Only Gemma4 has the gate and the norms of the second line.
type layer struct {
	attnNorm, ffnNorm                       norm
	postAttnNorm, postFFNNorm, qNorm, kNorm norm
	q, k, v, out, gate, up, down            linear
}

// A norm is a LayerNorm if it has a bias, and an RMSNorm otherwise.
type norm struct{ weight, bias tensor.Tensor }

type linear struct {
	weight, bias  tensor.Tensor
	input, output *[2]float64 // optional bounds
}

type loader struct {
	*Config
	from *tensor.Loader
	used map[string]bool
}

// Check returns an error unless a file has exactly the tensors of this tower, for embeddings of the given width.
func (c *Config) Check(f *gguf.File, width int) error {
	_, err := c.load(&tensor.Loader{File: f}, width)
	return err
}

func (c *Config) load(from *tensor.Loader, width int) (w weights, err error) {
	ld, biased, positions := loader{c, from, map[string]bool{}}, c.Kind != Gemma4, 2*c.Positions
	if biased {
		w.postNorm, positions = ld.norm("post_norm", c.Dim), c.Positions*c.Positions
	}
	w.patch = ld.linear("patch", 3*c.Patch*c.Patch, c.Dim, biased)
	w.positions = ld.tensor("positions.weight", c.Dim, positions)
	for i := 0; i < c.Layers && from.Err == nil; i++ {
		w.layers = append(w.layers, ld.layer(fmt.Sprintf("blk.%d.", i)))
	}
	merged := c.Dim * c.merged()
	switch c.Kind {
	case Gemma3:
		merged, w.pooledNorm = c.Dim, ld.tensor("pooled_norm.weight", c.Dim)
	case Gemma4:
		merged = c.Dim
		if c.Standardized {
			w.stdBias, w.stdScale = ld.tensor("std_bias", c.Dim), ld.tensor("std_scale", c.Dim)
		}
	case Qwen35:
		w.merger = ld.linear("merger", merged, merged, true)
	}
	w.projection = ld.linear("projection", merged, width, c.Kind == Qwen35)
	for _, name := range slices.Sorted(maps.Keys(from.File.Tensors)) {
		if from.Err == nil && strings.HasPrefix(name, Prefix) && !ld.used[name] {
			return w, fmt.Errorf("%w: tensor %.80q is not used by vision_config", gguf.ErrFormat, name)
		}
	}
	return w, from.Err
}

func (ld loader) layer(prefix string) (l layer) {
	project := func(name string, in, out int) linear {
		w := ld.linear(prefix+name, in, out, ld.Kind != Gemma4)
		if ld.Clipped {
			w.input, w.output = ld.bounds(prefix+name+".input"), ld.bounds(prefix+name+".output")
		}
		return w
	}
	qDim, kvDim := ld.Heads*ld.Head, ld.KVHeads*ld.Head
	l.attnNorm, l.ffnNorm = ld.norm(prefix+"attn_norm", ld.Dim), ld.norm(prefix+"ffn_norm", ld.Dim)
	l.q, l.k, l.v = project("attn_q", ld.Dim, qDim), project("attn_k", ld.Dim, kvDim), project("attn_v", ld.Dim, kvDim)
	l.out = project("attn_out", qDim, ld.Dim)
	l.up, l.down = project("ffn_up", ld.Dim, ld.Hidden), project("ffn_down", ld.Hidden, ld.Dim)
	if ld.Kind == Gemma4 {
		l.gate = project("ffn_gate", ld.Dim, ld.Hidden)
		l.postAttnNorm, l.postFFNNorm = ld.norm(prefix+"attn_post_norm", ld.Dim), ld.norm(prefix+"ffn_post_norm", ld.Dim)
		l.qNorm, l.kNorm = ld.norm(prefix+"attn_q_norm", ld.Head), ld.norm(prefix+"attn_k_norm", ld.Head)
	}
	return l
}

func (ld loader) tensor(name string, shape ...int) tensor.Tensor {
	ld.used[Prefix+name] = true
	return ld.from.Load(Prefix+name, shape...)
}

func (ld loader) norm(name string, size int) (n norm) {
	n.weight = ld.tensor(name+".weight", size)
	if ld.Kind != Gemma4 {
		n.bias = ld.tensor(name+".bias", size)
	}
	return n
}

func (ld loader) linear(name string, in, out int, biased bool) (w linear) {
	w.weight = ld.tensor(name+".weight", in, out)
	if biased {
		w.bias = ld.tensor(name+".bias", out)
	}
	return w
}

func (ld loader) bounds(prefix string) *[2]float64 {
	var bounds [2]float64
	for i, name := range []string{prefix + "_min", prefix + "_max"} {
		ld.tensor(name, 1)
		if ld.from.Err == nil {
			values, err := ld.from.File.Floats(ld.from.File.Tensors[Prefix+name])
			bounds[i], ld.from.Err = float64(cmp.Or(values...)), err
		}
	}
	return &bounds
}
