package modeltest

import (
	"io"
	"slices"
	"strings"

	"idlemesh/gpu/model/gguf"
)

// WriteScripted writes a model that answers every prompt with the given pieces, one token each, and then stops. The
// pieces must differ from each other. The values are added to the metadata, and token 4+N is the byte N.
func WriteScripted(w io.Writer, values map[string]any, pieces ...string) error {
	const firstPiece, endOfText = 260, 2
	m := Model{
		Family: "llama", Dim: 64, Hidden: 64, Layers: 1, Heads: 2, KVHeads: 2, Head: 32, Vocab: firstPiece + len(pieces),
		Type: gguf.F32, Values: values,
	}
	all := m.values()
	for i, piece := range pieces {
		all["tokenizer.ggml.tokens"].([]string)[firstPiece+i] = strings.ReplaceAll(piece, " ", "▁")
	}
	// The layer adds nothing, so the logits depend only on the last token. Piece i is embedded as axis i+1 and every
	// other token as axis 0, and each axis selects the piece that comes next.
	embedding, head := make([]float32, m.Vocab*m.Dim), make([]float32, m.Vocab*m.Dim)
	for token := range m.Vocab {
		embedding[token*m.Dim+max(token-firstPiece+1, 0)] = 1
	}
	for i := range pieces {
		head[(firstPiece+i)*m.Dim+i] = 4
	}
	head[endOfText*m.Dim+len(pieces)] = 4
	parts := m.tensors()
	for i, p := range parts {
		switch p.Name {
		case "token_embd.weight":
			parts[i].Data = Pack(gguf.F32, embedding)
		case "output.weight":
			parts[i].Data = Pack(gguf.F32, head)
		case "output_norm.weight":
			parts[i].Data = Pack(gguf.F32, slices.Repeat([]float32{1}, m.Dim))
		default:
			clear(p.Data)
		}
	}
	return gguf.Write(w, all, parts)
}
