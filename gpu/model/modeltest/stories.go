package modeltest

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"idlemesh/gpu/model/gguf"
)

// Pack encodes values as a tensor of the given type.
func Pack(typ gguf.Type, v []float32) []byte {
	var b []byte
	switch typ {
	case gguf.F32:
		b, _ = binary.Append(nil, binary.LittleEndian, v)
	case gguf.F16:
		for _, x := range v {
			b = binary.LittleEndian.AppendUint16(b, half(x))
		}
	case gguf.BF16:
		for _, x := range v {
			b = binary.LittleEndian.AppendUint16(b, uint16(math.Float32bits(x)>>16))
		}
	case gguf.Q8, gguf.Q4:
		for ; len(v) > 0; v = v[32:] {
			b = append(b, block(typ, v[:32])...)
		}
	}
	return b
}

func block(typ gguf.Type, v []float32) []byte {
	far := float32(0) // the signed value with the largest magnitude
	for _, x := range v {
		if math.Abs(float64(x)) > math.Abs(float64(far)) {
			far = x
		}
	}
	unit := far / 127
	if typ == gguf.Q4 {
		unit = far / -8
	}
	b := binary.LittleEndian.AppendUint16(nil, half(unit))
	whole := func(x float32) int { return int(math.Round(float64(x / unit))) }
	if typ == gguf.Q8 {
		for _, x := range v {
			b = append(b, byte(whole(x)))
		}
		return b
	}
	for i, x := range v[:16] {
		b = append(b, byte(min(whole(x)+8, 15)|min(whole(v[i+16])+8, 15)<<4))
	}
	return b
}

// half rounds a value within float16's range to float16.
func half(x float32) uint16 {
	bits := math.Float32bits(x)
	sign := uint16(bits >> 16 & 0x8000)
	if a := float32(math.Abs(float64(x))); a < 0x1p-14 {
		return sign | uint16(math.RoundToEven(float64(a*0x1p24)))
	}
	bits = bits&0x7fffffff + 0xfff + bits>>13&1 // Round to nearest, ties to even.
	return sign | uint16((bits>>23-112)<<10|bits>>13&0x3ff)
}

// Stories converts llama2.c's stories260K checkpoint in dir, with its tokenizer, to GGUF.
func Stories(t testing.TB, dir string, typ gguf.Type) []byte {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(dir, "stories260K.bin"))
	if err != nil {
		t.Fatal(err)
	}
	var head [7]int32
	binary.Decode(b, binary.LittleEndian, &head)
	dim, hidden, layers, heads, kv, pieces := int(head[0]), int(head[1]), int(head[2]), int(head[3]),
		int(head[4]), int(head[5])
	all := make([]float32, len(b)/4-7)
	binary.Decode(b[28:], binary.LittleEndian, all)
	var parts []gguf.Part
	take := func(copies int, name string, shape ...int) {
		for i := range copies {
			n, p := 1, gguf.Part{Name: strings.ReplaceAll(name, "#", fmt.Sprint("blk.", i)) + ".weight", Type: typ}
			for _, s := range shape {
				n, p.Shape = n*s, append(p.Shape, uint64(s))
			}
			switch {
			case len(shape) == 1:
				p.Type = gguf.F32
			case shape[0]%32 != 0 && typ != gguf.F32:
				p.Type = gguf.F16 // llama.cpp also falls back to F16 for rows that do not fill whole blocks.
			}
			p.Data, all = Pack(p.Type, all[:n]), all[n:]
			parts = append(parts, p)
		}
	}
	take(1, "token_embd", dim, pieces)
	take(layers, "#.attn_norm", dim)
	take(layers, "#.attn_q", dim, dim)
	take(layers, "#.attn_k", dim, dim/heads*kv)
	take(layers, "#.attn_v", dim, dim/heads*kv)
	take(layers, "#.attn_output", dim, dim)
	take(layers, "#.ffn_norm", dim)
	take(layers, "#.ffn_gate", dim, hidden)
	take(layers, "#.ffn_down", hidden, dim)
	take(layers, "#.ffn_up", dim, hidden)
	take(1, "output_norm", dim)
	values := vocabulary(t, dir, pieces)
	for name, v := range map[string]int{"embedding_length": dim, "feed_forward_length": hidden, "block_count": layers,
		"attention.head_count": heads, "attention.head_count_kv": kv, "context_length": int(head[6])} {
		values["llama."+name] = int64(v)
	}
	values["general.architecture"], values["llama.attention.layer_norm_rms_epsilon"] = "llama", 1e-5
	var out bytes.Buffer
	if err := gguf.Write(&out, values, parts); err != nil {
		t.Fatal(err)
	}
	return out.Bytes()
}

// vocabulary converts llama2.c's tokenizer file to GGUF metadata.
func vocabulary(t testing.TB, dir string, n int) map[string]any {
	b, err := os.ReadFile(filepath.Join(dir, "tok512.bin"))
	if err != nil {
		t.Fatal(err)
	}
	var pieces []string
	var scores []float64
	var kinds []int64
	for b = b[4:]; len(pieces) < n; {
		size := binary.LittleEndian.Uint32(b[4:])
		piece := string(b[8 : 8+size])
		scores = append(scores, float64(math.Float32frombits(binary.LittleEndian.Uint32(b))))
		pieces = append(pieces, strings.ReplaceAll(piece, " ", "▁"))
		kind := int64(1)
		switch i := len(kinds); {
		case i == 0:
			kind = 2
		case i < 3:
			kind = 3
		case i < 259:
			kind = 6
		}
		kinds = append(kinds, kind)
		b = b[8+size:]
	}
	return map[string]any{"tokenizer.ggml.model": "llama", "tokenizer.ggml.tokens": pieces,
		"tokenizer.ggml.scores": scores,
		// This model ends a text with its BOS token.
		"tokenizer.ggml.token_type": kinds, "tokenizer.ggml.bos_token_id": int64(1),
		"tokenizer.ggml.eos_token_id": int64(1)}
}
