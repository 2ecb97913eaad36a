// Package dataset reads fine-tuning data in JSON Lines format: conversations, prompts with completions, or
// preferences.
package dataset

import (
	"bytes"
	"cmp"
	"encoding/json"
	jsonv2 "encoding/json/v2"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"

	"idlemesh/gpu/model/lines"
	"idlemesh/gpu/model/tokenizer"
	"idlemesh/gpu/model/train/transformer"
)

// ErrFormat is wrapped by errors about invalid lines.
var ErrFormat = errors.New("no valid example")

// An Example is one line of a dataset. It is a conversation, a preference, or the Completion that should follow
// Prompt. Prompt may be empty.
type Example struct {
	Prompt     string `json:"prompt"`
	Completion string `json:"completion"`

	chat             *conversation
	pair             *preference
	unusedPreference bool
	unusedKeys       *[]unusedKey // nil if there are none; the pointer keeps Example comparable
}

const (
	maxExamples  = 1 << 20
	maxLineBytes = 1 << 20
)

// Read reads up to 1,048,576 examples of up to 1 MiB each, and skips blank lines. Either all or none are preferences.
func Read(r io.Reader) ([]Example, error) {
	var all []Example
	err := lines.Each(r, maxLineBytes, func(line string) error {
		if len(all) == maxExamples {
			return fmt.Errorf("more than %d examples", maxExamples)
		}
		e, err := parse([]byte(line))
		if err != nil {
			return fmt.Errorf("%w: %v", ErrFormat, err)
		}
		if len(all) > 0 && e.IsPreference() != all[0].IsPreference() {
			return fmt.Errorf("%w: the file mixes preferences with other examples; "+
				`give every line its "prompt", "chosen" and "rejected", or train on each kind in a job of its own`, ErrFormat)
		}
		all = append(all, e)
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

const formats = `want {"messages": […]}, {"prompt": "…", "completion": "…"} or ` +
	`{"prompt": …, "chosen": …, "rejected": …}`

func parse(line []byte) (e Example, err error) {
	var fields map[string]json.RawMessage
	if bytes.HasPrefix(bytes.TrimSpace(line), []byte("[")) {
		return e, errors.New("this is a JSON array; write one object on each line, as jq -c '.[]' does")
	}
	// Version 1 would drop a repeated key, and replace half of a surrogate pair.
	if err := jsonv2.Unmarshal(line, &fields); err != nil {
		return e, fmt.Errorf("not a JSON object (%v); %s on each line", err, formats)
	}
	// Tools that export tables write null for the columns of other rows, and for missing values.
	nullPrompt := string(fields["prompt"]) == "null"
	maps.DeleteFunc(fields, func(_ string, v json.RawMessage) bool { return string(v) == "null" })
	e, err = parseFields(line, fields, nullPrompt)
	keys := slices.DeleteFunc(slices.Collect(maps.Keys(fields)), e.reads)
	if e.pair != nil && e.pair.omits(fields["prompt"]) {
		keys = append(keys, "prompt")
	}
	if len(keys) > 0 {
		e.unusedKeys = new(classify(keys, fields))
	}
	return e, err
}

// parseFields returns the example in one line of a dataset: a preference pair, a conversation, or a prompt with its
// completion. The fields are those of the line's JSON object, and nullPrompt says that its "prompt" was null.
func parseFields(line []byte, fields map[string]json.RawMessage, nullPrompt bool) (e Example, err error) {
	e.unusedPreference = fields["chosen"] != nil && fields["rejected"] != nil
	if isPreference(fields) {
		pair, err := parsePreference(fields)
		return Example{pair: pair}, cmp.Or(err, checkPrompt(fields, nullPrompt))
	}
	if fields["messages"] != nil {
		e.chat, err = parseConversation(fields["messages"], fields["tools"])
		return e, err
	}
	if json.Unmarshal(line, &e) != nil || nullPrompt {
		return e, errors.New(`"prompt" and "completion" must be strings`)
	}
	keys := slices.Sorted(maps.Keys(fields))
	for _, name := range []string{"prompt", "completion"} {
		spellings := slices.DeleteFunc(slices.Clone(keys), func(key string) bool { return !strings.EqualFold(key, name) })
		if len(spellings) > 1 {
			return e, fmt.Errorf("the keys %q differ only in case; keep one", spellings)
		}
	}
	if e.Completion == "" {
		return e, fmt.Errorf("no completion among the keys %.40q; %s", keys[:min(len(keys), 8)], formats)
	}
	if e.Prompt != "" {
		return e, nil
	}
	return e, checkPrompt(fields, false)
}

// hasCompletion ignores case, as encoding/json does.
func hasCompletion(fields map[string]json.RawMessage) bool {
	return slices.ContainsFunc(slices.Collect(maps.Keys(fields)), isCompletion)
}

func isCompletion(key string) bool { return strings.EqualFold(key, "completion") }

// checkPrompt refuses a line without a prompt that has text under an unknown key. That text is probably the prompt, and
// training without it would succeed silently.
func checkPrompt(fields map[string]json.RawMessage, nullPrompt bool) error {
	if fields["prompt"] != nil || bytes.HasPrefix(fields["chosen"], []byte("[")) {
		return nil
	}
	if nullPrompt {
		return errors.New(`"prompt" must be a string or a list of messages`)
	}
	for _, key := range slices.Sorted(maps.Keys(fields)) {
		if fields[key][0] == '"' && !isCompletion(key) && !slices.Contains(preferenceKeys[:], key) {
			return fmt.Errorf(`unknown key %.40q; rename it to "prompt", or add "prompt": ""`, key)
		}
	}
	return nil
}

// Sequence tokenizes a prompt and its completion, and truncates them to the given length in tokens. The loss covers
// only the completion and the EOS token. Use Sequences for data that may hold conversations.
func (l Example) Sequence(t *tokenizer.Tokenizer, length int) transformer.Sequence {
	s := newSample(t, l.Prompt, l.Prompt+l.Completion)
	s.appendEOS(t)
	return s.sequence(length)
}

// A sample holds tokens, and for each whether the model is trained to predict it.
type sample struct {
	tokens []int32
	scored []bool
}

// newSample tokenizes a text that continues a prompt. The last token of the prompt may merge with what follows, so
// scoring starts at the first token that differs from those of the prompt alone.
func newSample(t *tokenizer.Tokenizer, prompt, text string) (s sample) {
	if t.Begin != tokenizer.None {
		s = sample{[]int32{t.Begin}, []bool{false}}
	}
	given, scored := t.Encode(prompt), false
	for i, token := range t.Encode(text) {
		scored = scored || i == len(given) || given[i] != token
		s.tokens, s.scored = append(s.tokens, token), append(s.scored, scored)
	}
	return s
}

func (s *sample) appendEOS(t *tokenizer.Tokenizer) {
	if t.End != tokenizer.None {
		s.tokens, s.scored = append(s.tokens, t.End), append(s.scored, true)
	}
}

func (s sample) sequence(length int) transformer.Sequence {
	n := max(0, min(length, len(s.tokens)-1))
	q := transformer.Sequence{Tokens: slices.Clone(s.tokens[:n]), Next: make([]int32, n)}
	for i := range q.Next {
		q.Next[i] = s.tokens[i+1]
		if !s.scored[i+1] {
			q.Next[i] = -1
		}
	}
	return q
}

// Batch returns the minibatch for a step. Each epoch uses a new permutation of the sequences, derived from seed.
func Batch(all []transformer.Sequence, size, step int, seed uint64) (batch []transformer.Sequence) {
	for _, i := range batchIndexes(len(all), size, step, seed) {
		batch = append(batch, all[i])
	}
	return batch
}

// batchIndexes returns which of n items a step trains on. The last step of an epoch takes what is left.
func batchIndexes(n, size, step int, seed uint64) []int {
	stepsPerEpoch := (n + size - 1) / size
	order := rand.New(rand.NewPCG(seed, uint64(step/stepsPerEpoch))).Perm(n)
	start := step % stepsPerEpoch * size
	return order[start:min(start+size, n)]
}
