// Package dataset reads fine-tuning data: prompts and completions in JSON Lines format.
package dataset

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"

	"idlemesh/gpu/model/lines"
	"idlemesh/gpu/model/tokenizer"
	"idlemesh/gpu/model/train/transformer"
)

// ErrFormat is wrapped by errors about invalid lines.
var ErrFormat = errors.New("no valid example")

// An Example is one line of a dataset: the Completion that should follow Prompt. Prompt may be empty.
type Example struct {
	Prompt     string `json:"prompt"`
	Completion string `json:"completion"`
}

const (
	maxExamples  = 1 << 20
	maxLineBytes = 1 << 20
)

// Read reads up to 1,048,576 examples of up to 1 MiB each, and skips blank lines.
func Read(r io.Reader) ([]Example, error) {
	var all []Example
	err := lines.Each(r, maxLineBytes, func(line string) error {
		var l Example
		if err := json.Unmarshal([]byte(line), &l); err != nil || l.Completion == "" || len(all) == maxExamples {
			return fmt.Errorf(`%w: want {"prompt": "…", "completion": "…"}, at most %d of them: %v`,
				ErrFormat, maxExamples, err)
		}
		all = append(all, l)
		return nil
	})
	if err != nil {
		return nil, err
	}
	if all == nil {
		return nil, fmt.Errorf("%w in the whole file", ErrFormat)
	}
	return all, nil
}

// Sequence tokenizes the example and truncates it to the given length in tokens. The loss covers only the completion
// and the EOS token.
func (l Example) Sequence(t *tokenizer.Tokenizer, length int) transformer.Sequence {
	tokens, given := t.Encode(l.Prompt+l.Completion), t.Encode(l.Prompt)
	same := 0
	for same < len(given) && same < len(tokens) && given[same] == tokens[same] {
		same++ // The last prompt token may merge with the start of the completion.
	}
	if t.Begin != tokenizer.None {
		tokens = append([]int32{t.Begin}, tokens...)
		same++
	}
	if t.End != tokenizer.None {
		tokens = append(tokens, t.End)
	}
	n := min(length, len(tokens)-1)
	s := transformer.Sequence{Tokens: tokens[:n], Next: make([]int32, n)}
	for i := range s.Next {
		if s.Next[i] = tokens[i+1]; i+1 < same {
			s.Next[i] = -1
		}
	}
	return s
}

// Batch returns the minibatch for a step. Each epoch uses a new permutation of the sequences, derived from seed.
func Batch(all []transformer.Sequence, size, step int, seed uint64) []transformer.Sequence {
	size = min(size, len(all))
	stepsPerEpoch := len(all) / size
	order := rand.New(rand.NewPCG(seed, uint64(step/stepsPerEpoch))).Perm(len(all))
	batch := make([]transformer.Sequence, size)
	for i := range batch {
		batch[i] = all[order[step%stepsPerEpoch*size+i]]
	}
	return batch
}
