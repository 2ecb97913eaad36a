package modeltest

import (
	"encoding/binary"
	"fmt"
	"io"
	"maps"
	"math"
	"math/rand/v2"
	"strings"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/gguf"
)

// A Model describes a GGUF file with reproducible random weights, which llama.cpp can run too.
type Model struct {
	Family                                           string
	Dim, Hidden, Layers, Heads, KVHeads, Head, Vocab int
	Type                                             gguf.Type
	// Mixed uses Q6_K for the LM head and for half of the value and down projections, as Q4_K_M does.
	Mixed bool
	// Shared ties the LM head to the embedding.
	Shared bool
	// Experts makes the model a mixture of that many experts, two of which are active for each token.
	Experts int
	// SharedKV is the number of Gemma 4's last layers that reuse keys and values. It also adds per-layer embeddings.
	SharedKV int
	// Values are added to the metadata. A key that starts with a dot is prefixed with the architecture.
	Values map[string]any
	// Vectors maps the names of additional one-dimensional tensors to their lengths.
	Vectors map[string]int
}

// Small returns the smallest model whose rows fit the blocks of every tensor type.
func Small(family string, typ gguf.Type) Model {
	return Model{
		Family: family, Dim: 256, Hidden: 512, Layers: 2, Heads: 4, KVHeads: 2, Head: 64, Vocab: 512, Type: typ,
	}
}

// Write writes the model, split over the given files.
func (m Model) Write(files ...io.Writer) error {
	values, parts, n := m.values(), m.tensors(), len(files)
	for i, w := range files {
		if n > 1 {
			values["split.no"], values["split.count"] = int64(i), int64(n)
		}
		if err := gguf.Write(w, values, parts[i*len(parts)/n:(i+1)*len(parts)/n]); err != nil {
			return err
		}
		clear(values)
	}
	return nil
}

func (m Model) values() map[string]any {
	pieces, kinds := []string{"<unk>", "<s>", "</s>", "▁"}, []int64{2, 3, 3, 1}
	for b := range 256 {
		pieces, kinds = append(pieces, fmt.Sprintf("<0x%02X>", b)), append(kinds, 6)
	}
	for len(pieces) < m.Vocab {
		pieces, kinds = append(pieces, fmt.Sprint("▁w", len(pieces))), append(kinds, 1)
	}
	short := map[string]any{"general.architecture": m.Family, ".attention.layer_norm_rms_epsilon": 1e-5,
		"tokenizer.ggml.model": "llama", "tokenizer.ggml.tokens": pieces, "tokenizer.ggml.token_type": kinds,
		"tokenizer.ggml.scores": make([]float64, m.Vocab), "tokenizer.ggml.bos_token_id": 1,
		"tokenizer.ggml.eos_token_id": 2,
		".embedding_length":           m.Dim, ".feed_forward_length": m.Hidden, ".block_count": m.Layers,
		".context_length":       4096,
		".attention.head_count": m.Heads, ".attention.head_count_kv": m.KVHeads, ".attention.key_length": m.Head,
		".attention.value_length": m.Head}
	if m.Experts > 0 {
		short[".expert_count"], short[".expert_used_count"] = m.Experts, 2
		short[".expert_feed_forward_length"] = m.Hidden
	}
	if m.Family == "gemma4" {
		m.addGemma4Values(short)
	} else if m.isQwen35() {
		maps.Copy(short, m.qwen35Values())
	}
	maps.Copy(short, m.Values)
	values := map[string]any{}
	for name, v := range short {
		if n, ok := v.(int); ok {
			v = int64(n)
		}
		if name[0] == '.' {
			name = m.Family + name
		}
		values[name] = v
	}
	return values
}

func (m Model) tensors() (parts []gguf.Part) {
	vector := func(name string, n int) {
		parts = append(parts, gguf.Part{
			Name: name, Shape: []uint64{uint64(n)}, Data: Pack(gguf.F32, randomVector(name, n)),
		})
	}
	matrix := func(name string, in, out int, fine bool) {
		typ := m.Type
		if fine && m.Mixed {
			typ = gguf.Q6K
		}
		parts = append(parts, m.matrix(name, typ, in, out))
	}
	matrix("token_embd", m.Dim, m.Vocab, m.Shared)
	vector("output_norm.weight", m.Dim)
	if !m.Shared {
		matrix("output", m.Dim, m.Vocab, true)
	}
	for name, n := range m.Vectors {
		vector(name, n)
	}
	if m.Family == "gemma4" {
		return append(parts, m.gemma4Tensors()...)
	}
	q, kv := m.Heads*m.Head, m.KVHeads*m.Head
	for i := range m.Layers {
		if m.isQwen35() || m.Family == "gpt-oss" {
			parts = append(parts, m.hybridLayer(i)...)
			continue
		}
		l := fmt.Sprintf("blk.%d.", i)
		if m.Family == "olmo2" {
			vector(l+"attn_q_norm.weight", q)
			vector(l+"attn_k_norm.weight", kv)
		} else {
			vector(l+"attn_norm.weight", m.Dim)
			vector(l+"ffn_norm.weight", m.Dim)
		}
		if m.Family == "phi3" {
			matrix(l+"attn_qkv", m.Dim, q+2*kv, false)
			matrix(l+"ffn_up", m.Dim, 2*m.Hidden, false)
		} else {
			matrix(l+"attn_q", m.Dim, q, false)
			matrix(l+"attn_k", m.Dim, kv, false)
			matrix(l+"attn_v", m.Dim, kv, i%2 == 0)
			matrix(l+"ffn_gate", m.Dim, m.Hidden, false)
			matrix(l+"ffn_up", m.Dim, m.Hidden, false)
		}
		matrix(l+"attn_output", q, m.Dim, false)
		matrix(l+"ffn_down", m.Hidden, m.Dim, i%2 == 0)
		if m.Experts > 0 {
			parts = append(parts, m.matrix(l+"ffn_gate_inp", gguf.F32, m.Dim, m.Experts))
		}
		if m.Family == "qwen2" {
			vector(l+"attn_q.bias", q)
			vector(l+"attn_k.bias", kv)
			vector(l+"attn_v.bias", kv)
		}
		if strings.HasPrefix(m.Family, "qwen3") || m.Family == "gemma3" {
			vector(l+"attn_q_norm.weight", m.Head)
			vector(l+"attn_k_norm.weight", m.Head)
		}
		if m.Family == "gemma2" || m.Family == "gemma3" || m.Family == "olmo2" {
			vector(l+"post_attention_norm.weight", m.Dim)
			vector(l+"post_ffw_norm.weight", m.Dim)
		}
	}
	return parts
}

// matrix returns a random weight. In a mixture of experts, a feed-forward weight has a matrix for each expert.
func (m Model) matrix(name string, typ gguf.Type, in, out int) gguf.Part {
	shape := []uint64{uint64(in), uint64(out)}
	if m.Experts > 0 && strings.Contains(name, ".ffn_") && !strings.HasSuffix(name, "_inp") {
		name, shape, out = name+"_exps", append(shape, uint64(m.Experts)), out*m.Experts
	}
	return gguf.Part{Name: name + ".weight", Type: typ, Shape: shape, Data: random(sourceOf(name), typ, in, out)}
}

// randomVector returns values near 1, with two exceptions: the output norm gets random signs, and value biases are
// scaled down. Otherwise the model would repeat one token.
func randomVector(name string, n int) []float32 {
	r, v := rand.New(sourceOf(name)), make([]float32, n)
	for i := range v {
		v[i] = float32(32+r.IntN(64)) / 64
		switch {
		case name == "output_norm.weight":
			v[i] *= float32(2*r.IntN(2) - 1)
		case strings.HasSuffix(name, "v.bias"):
			v[i] /= 32
		}
	}
	return v
}

func sourceOf(name string) *rand.ChaCha8 {
	var seed [32]byte
	copy(seed[:], name)
	return rand.NewChaCha8(seed)
}

// blockScales gives three values for each quantized type: the offset of a block's scale, the standard deviation of
// random weights at scale 1, and the block minimum that centres those weights on zero.
var blockScales = map[gguf.Type]struct {
	at              int
	stddev, minimum float32
}{
	gguf.Q4: {0, 4.6, 0}, gguf.Q41: {0, 4.6, -7.5}, gguf.Q50: {0, 9, 0}, gguf.Q51: {0, 9, -15.5}, gguf.Q8: {0, 74, 0},
	gguf.IQ4NL: {0, 67, 0},
	gguf.Q2K:   {80, 14, 1.5}, gguf.Q3K: {108, 43, 0}, gguf.Q4K: {0, 260, 7.5}, gguf.Q5K: {0, 530, 15.5},
	gguf.Q6K: {208, 1370, 0}, gguf.IQ4XS: {0, 1240, 0}, gguf.IQ2XXS: {0, 50, 0},
}

// random returns a random matrix that preserves the variance of its input.
func random(r *rand.ChaCha8, typ gguf.Type, in, out int) []byte {
	size := float32(1 / math.Sqrt(float64(in)))
	if typ == gguf.MXFP4 {
		return randomMXFP4(r, in*out, size)
	}
	s, ok := blockScales[typ]
	if !ok {
		v := make([]float32, in*out)
		for i := range v {
			v[i] = float32(int16(r.Uint64())) / 19000 * size
		}
		return Pack(typ, v)
	}
	f := kernel.Format{Elements: 256, Bytes: 66} // IQ2_XXS is the only type in blockScales without a kernel.
	if as, err := typ.Kernel(); err == nil {
		f = as.Format()
	}
	data := make([]byte, f.Size(in*out))
	r.Read(data)
	scale, least := half(size/s.stddev), half(size/s.stddev*s.minimum)
	for b := data; len(b) > 0; b = b[f.Bytes:] {
		// Keep the random sign and low mantissa bits of the scale, so that blocks have different scales.
		sign := binary.LittleEndian.Uint16(b[s.at:]) & 0x800f
		binary.LittleEndian.PutUint16(b[s.at:], scale^sign)
		if s.minimum != 0 {
			binary.LittleEndian.PutUint16(b[s.at+2:], least^sign)
		}
	}
	return data
}

// randomMXFP4 returns n weights whose standard deviation is within a factor of two of the given one.
func randomMXFP4(r *rand.ChaCha8, n int, stddev float32) []byte {
	const stddevOfCodes, bias = 5.9, 128
	f := kernel.MXFP4.Format()
	data := make([]byte, f.Size(n))
	r.Read(data)
	_, exponent := math.Frexp(float64(stddev / stddevOfCodes))
	for b := data; len(b) > 0; b = b[f.Bytes:] {
		b[0] = byte(bias+exponent) - b[0]%2
	}
	return data
}
