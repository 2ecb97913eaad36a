// Package dataset reads what a language model is to be taught: prompts and how each should go
// on, as JSON, one a line.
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

// ErrFormat is wrapped by errors about lines that are not what they should be.
var ErrFormat = errors.New("not a lesson")

// A Lesson is a line: a model should go on with Completion after Prompt, which may be empty.
type Lesson struct {
	Prompt     string `json:"prompt"`
	Completion string `json:"completion"`
}

const (
	most    = 1 << 20
	longest = 1 << 20 // bytes of a line
)

// Read reads up to 1,048,576 lessons of up to 1 MiB. Blank lines are left out.
func Read(r io.Reader) ([]Lesson, error) {
	var all []Lesson
	err := lines.Each(r, longest, func(line string) error {
		var l Lesson
		if err := json.Unmarshal([]byte(line), &l); err != nil || l.Completion == "" || len(all) == most {
			return fmt.Errorf(`%w: want {"prompt": "…", "completion": "…"}, at most %d of them: %v`, ErrFormat, most, err)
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

// Sequence returns a lesson in tokens, cut to length of them. Only what the model is to write
// matters, and that it ends there.
func (l Lesson) Sequence(t *tokenizer.Tokenizer, length int) transformer.Sequence {
	tokens, given := t.Encode(l.Prompt+l.Completion), t.Encode(l.Prompt)
	same := 0
	for same < len(given) && same < len(tokens) && given[same] == tokens[same] {
		same++ // the last token of a prompt may be another when the text goes on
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

// Batch returns the sequences of a step: in each round all come once, in an order that follows
// from the seed.
func Batch(all []transformer.Sequence, size, step int, seed uint64) []transformer.Sequence {
	size = min(size, len(all))
	perRound := len(all) / size
	order := rand.New(rand.NewPCG(seed, uint64(step/perRound))).Perm(len(all))
	batch := make([]transformer.Sequence, size)
	for i := range batch {
		batch[i] = all[order[step%perRound*size+i]]
	}
	return batch
}
