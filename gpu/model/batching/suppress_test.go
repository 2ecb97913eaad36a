package batching

import (
	"testing"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/modeltest"
	"idlemesh/gpu/model/protocol"
)

func TestSuppressedTokensAreNeverSampled(t *testing.T) {
	const firstAllowed, length = 500, 8
	m := modeltest.Small("llama", gguf.Q8)
	var suppressed []int64
	for token := range int64(firstAllowed) {
		suppressed = append(suppressed, token)
	}
	m.Values = map[string]any{"tokenizer.ggml.suppress_tokens": suppressed}
	request := protocol.Request{Tokens: []int32{1, 7}, MaxTokens: length, Sampling: protocol.Sampling{Temperature: 1}}
	tokens := finish(t, engineOf(t, m, 320), 1, startOf(request))[0].tokens

	dev, open := load(t, m)
	file, _ := open("model")
	single, err := llm.LoadInput(dev, "model", file, 0)
	for next := int32(1); err == nil && len(tokens) < 2*length; tokens = append(tokens, next) {
		next, err = single.Next([]int32{next}, llm.SamplingParams{})
	}
	if err != nil {
		t.Fatal(err)
	}
	for _, token := range tokens {
		if token < firstAllowed {
			t.Fatalf("got the tokens %v", tokens)
		}
	}
}
