package llm

import (
	"errors"
	"fmt"

	"idlemesh/gpu/model/tokenizer"
)

// Generate continues the prompt and returns the number of generated tokens. It stops at a stop token, or when the
// prompt and the generated tokens together reach the given length. It calls the emit callback with the text of each
// token and the sequence length so far. A prompt that leaves no room for a token is an error.
func Generate(
	m *Model, t *tokenizer.Tokenizer, prompt string, steps int, params SamplingParams,
	emit func(piece string, done int) error,
) (int, error) {
	if steps <= 0 || steps > m.maxTokens {
		steps = m.maxTokens
	}
	promptTokens := t.Encode(prompt)
	if err := m.CheckPrompt(len(promptTokens), steps); err != nil {
		return 0, err
	}
	previous := t.Begin
	for i, token := range promptTokens {
		if err := emit(t.Decode(previous, token), i+1); err != nil {
			return 0, err
		}
		previous = token
	}
	input := promptTokens
	if t.Begin != tokenizer.None {
		input = append([]int32{t.Begin}, promptTokens...)
	}
	if len(input) == 0 {
		return 0, errors.New("a prompt is required, because this model has no BOS token")
	}
	generated := 0
	for done := len(promptTokens); done < steps; {
		token, err := m.Next(input, params)
		if err != nil || t.Ends(token) {
			return generated, err
		}
		done, generated = done+1, generated+1
		if err := emit(t.Decode(previous, token), done); err != nil {
			return generated, err
		}
		previous, input = token, []int32{token}
	}
	return generated, nil
}

// CheckPrompt returns an error unless a prompt of so many tokens leaves room for a completion within the model's
// context, and within steps tokens unless that is zero.
func (m *Model) CheckPrompt(tokens, steps int) error {
	switch {
	case tokens >= m.Context:
		return fmt.Errorf("the prompt has %d tokens, which fill the model's context of %d; shorten it", tokens, m.Context)
	case steps > 0 && tokens >= steps:
		return fmt.Errorf("the prompt uses %d of %d tokens; raise -steps, up to %d", tokens, steps, m.Context)
	}
	return nil
}
