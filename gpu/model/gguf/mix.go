package gguf

import (
	"fmt"
	"strings"
)

// A Mix assigns a type to each tensor of a model. The zero value keeps the type of every matrix that kernels read.
type Mix string

// These are the supported mixes. They have the same names and tensor types as in llama.cpp.
const (
	MixF16  Mix = "F16"
	MixQ80  Mix = "Q8_0"
	MixQ4KM Mix = "Q4_K_M"
)

// fileTypes holds the value of the metadata key general.file_type for each mix.
var fileTypes = map[Mix]int64{MixF16: 1, MixQ80: 7, MixQ4KM: 15}

// ParseMix returns the mix with the given name, in upper or lower case.
func ParseMix(name string) (Mix, error) {
	m := Mix(strings.ToUpper(name))
	if _, ok := fileTypes[m]; !ok && m != "" {
		return "", fmt.Errorf("invalid quantisation %q: use q8_0, q4_k_m or f16", name)
	}
	return m, nil
}

// Has reports whether the file's metadata declares the given mix.
func (f *File) Has(m Mix) bool { return f.Values["general.file_type"] == fileTypes[m] }

// typeOf returns the type of a tensor of f in this mix. Vectors, biases, convolutions and expert routers stay in F32,
// because they are small and sensitive to rounding.
func (m Mix) typeOf(f *File, name string) Type {
	t := f.Tensors[name]
	switch {
	case len(t.Shape) == 1 || strings.HasSuffix(name, ".ffn_gate_inp.weight") || strings.HasSuffix(name, ".bias") ||
		strings.HasSuffix(name, ".ssm_conv1d.weight"):
		return F32
	case t.Type == MXFP4 && f.ExpandMXFP4:
		return Q50
	case t.Type == MXFP4:
		return MXFP4
	case m == "" && t.Type.NeedsConversion():
		return Q8
	case m == "" || strings.HasPrefix(name, "v."): // A vision tower is limited by arithmetic, and sensitive to rounding.
		return t.Type
	case m == MixF16 || t.Shape[0]%32 != 0:
		return F16
	case m == MixQ80:
		return Q8
	}
	// K-quants need rows of whole super-blocks. Other rows get a type with small blocks that is at least as precise.
	switch want := q4KMType(f, name); {
	case t.Shape[0]%256 == 0:
		return want
	case want == Q4K:
		return Q50
	}
	return Q8
}

// q4KMType returns Q4_K, except for the tensors whose rounding costs the most accuracy for their size.
func q4KMType(f *File, name string) Type {
	arch, _ := f.Values["general.architecture"].(string)
	layers, _ := f.Values[arch+".block_count"].(int64)
	mixtral := f.Values[arch+".expert_count"] == int64(8)
	var layer int64
	kind := name
	_, _ = fmt.Sscanf(name, "blk.%d.%s", &layer, &kind) // A tensor outside the layers keeps its whole name.
	kind = strings.TrimSuffix(kind, ".weight")
	// The first and last eighth of the layers, and every third layer between them, get more bits.
	sensitive := layer < layers/8 || layer >= 7*layers/8 || (layer-layers/8)%3 == 2
	_, untied := f.Tensors["output.weight"]
	switch {
	case kind == "output", kind == "token_embd" && !untied:
		return Q6K
	case mixtral && (kind == "attn_k" || kind == "attn_v"):
		return Q8
	case sensitive && (kind == "attn_v" || kind == "attn_qkv" || strings.HasPrefix(kind, "ffn_down")):
		return Q6K
	case mixtral && kind == "attn_output":
		return Q5K
	}
	return Q4K
}
