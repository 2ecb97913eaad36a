package llm

import (
	"errors"

	"idlemesh/gpu/model/tokenizer"
)

// Generate continues prompt until steps tokens are written, prompt included, or the
// model ends its text. It calls emit with each piece of text, in order, and the
// number of tokens written so far, and returns how many the model wrote itself.
func Generate(m *Model, t *tokenizer.Tokenizer, prompt string, steps int, params SamplingParams, emit func(piece string, done int) error) (int, error) {
	if steps <= 0 || steps > m.maxTokens {
		steps = m.maxTokens
	}
	given := t.Encode(prompt)
	given = given[:min(len(given), steps)]
	before := t.Begin
	for i, token := range given {
		if err := emit(t.Decode(before, token), i+1); err != nil {
			return 0, err
		}
		before = token
	}
	feed := given
	if t.Begin != tokenizer.None {
		feed = append([]int32{t.Begin}, given...)
	}
	if len(feed) == 0 {
		return 0, errors.New("this model has no token that begins a text: give it a prompt")
	}
	wrote := 0
	for done := len(given); done < steps; {
		token, err := m.Next(feed, params)
		if err != nil || t.Ends(token) {
			return wrote, err
		}
		done, wrote = done+1, wrote+1
		if err := emit(t.Decode(before, token), done); err != nil {
			return wrote, err
		}
		before, feed = token, []int32{token}
	}
	return wrote, nil
}
