package modeltest

import (
	"strings"

	"idlemesh/gpu/model/gguf"
)

// longToken is the text of a token of LongContext.
func longToken() string { return "<" + strings.Repeat("long", 250) + ">" }

// LongContext returns a tiny chat model with a context of the given length.
func LongContext(tokens int) Model {
	const userDefined = 4 // The tokenizer matches a token of this type as a whole.
	m := Model{Family: "llama", Dim: 32, Hidden: 32, Layers: 1, Heads: 1, KVHeads: 1, Head: 32, Vocab: 288, Type: gguf.F32}
	usual := m.values()
	pieces, kinds := usual["tokenizer.ggml.tokens"].([]string), usual["tokenizer.ggml.token_type"].([]int64)
	pieces[m.Vocab-1], kinds[m.Vocab-1] = longToken(), userDefined
	m.Values = map[string]any{
		".context_length": tokens, "tokenizer.ggml.tokens": pieces, "tokenizer.ggml.token_type": kinds,
		"tokenizer.chat_template": "{% for m in messages %}{{ m.content }};{% endfor %}",
	}
	return m
}

// LongPrompt returns a text of at least the given size in bytes. LongContext needs only three tokens for each kB of it,
// because the time of attention grows with the square of their number.
func LongPrompt(size int) string {
	var text strings.Builder
	for i := 0; text.Len() < size; i++ {
		text.WriteString(longToken())
		text.WriteByte(byte('a' + i%26))
	}
	return text.String()
}
