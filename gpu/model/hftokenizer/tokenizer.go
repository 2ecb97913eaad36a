// Package hftokenizer runs the BPE, WordPiece and Unigram tokenizers of Hugging Face's tokenizer.json files.
//
// It gives the same token IDs as the tokenizers library, and rejects a file with a step that it does not implement.
// The file's own truncation and padding settings are ignored, because they only record how it was last used. Files
// and texts may be untrusted. A Tokenizer is safe for concurrent use.
package hftokenizer

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"idlemesh/gpu/model/internal/tokenizerjson"
)

// ErrFormat is wrapped by errors about invalid or unsupported files.
var ErrFormat = errors.New("invalid or unsupported tokenizer.json")

// A Tokenizer converts text to token IDs and back.
type Tokenizer struct {
	tokens  []string // by ID
	ids     map[string]int32
	special map[int32]bool

	raw, normalized addedTokens // matched before and after normalisation
	normalizers     []normalizer
	preTokenizers   []preTokenizer
	model           model
	single, pair    template
	decoders        []decoder
}

// Read reads a tokenizer.json of at most 64 MiB.
func Read(r io.Reader) (*Tokenizer, error) {
	b, err := io.ReadAll(io.LimitReader(r, tokenizerjson.MaxSize+1))
	if err != nil {
		return nil, err
	}
	t := &Tokenizer{ids: map[string]int32{}, special: map[int32]bool{}}
	f, err := tokenizerjson.Parse(b)
	if err == nil {
		err = t.build(f)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %v", ErrFormat, err)
	}
	return t, nil
}

func (t *Tokenizer) build(f *tokenizerjson.File) (err error) {
	for token, id := range f.Tokens {
		if missing := int(id) + 1 - len(t.tokens); missing > 0 {
			t.tokens = append(t.tokens, make([]string, missing)...)
		}
		t.tokens[id], t.ids[token] = token, id
	}
	if t.normalizers, err = buildStage("normalizer", f.Normalizer, newNormalizer); err != nil {
		return err
	}
	if t.preTokenizers, err = buildStage("pre-tokenizer", f.PreTokenizer, newPreTokenizer); err != nil {
		return err
	}
	if t.decoders, err = buildStage("decoder", f.Decoder, newDecoder); err != nil {
		return err
	}
	if t.model, err = newModel(f.Model); err != nil {
		return err
	}
	if err := t.addTokens(f.Added); err != nil {
		return err
	}
	return t.buildTemplates(f.PostProcessor)
}

var errUnsupported = errors.New("this type is not supported")

func buildStage[T any](name string, stage tokenizerjson.Stage, build func(tokenizerjson.Step) (T, error)) ([]T, error) {
	var steps []T
	for _, s := range stage {
		step, err := build(s)
		if err != nil {
			return nil, fmt.Errorf("%s %.80q: %w", name, s.Type, err)
		}
		steps = append(steps, step)
	}
	return steps, nil
}

// Size returns the number of token IDs, including those of added tokens.
func (t *Tokenizer) Size() int { return len(t.tokens) }

// ID returns the ID of a token, such as "[PAD]" or "<|en|>".
func (t *Tokenizer) ID(token string) (id int32, ok bool) {
	id, ok = t.ids[token]
	return id, ok
}

// Tokenize returns the IDs of a text without the special tokens that Encode adds. Invalid UTF-8 counts as U+FFFD.
func (t *Tokenizer) Tokenize(text string) (ids []int32, err error) {
	for outer := range t.raw.split(replaceInvalid(text)) {
		if outer.added {
			ids = append(ids, outer.id)
			continue
		}
		normalized, err := t.normalize(outer.text)
		if err != nil {
			return nil, err
		}
		for inner := range t.normalized.split(normalized) {
			if inner.added {
				ids = append(ids, inner.id)
			} else if ids, err = t.appendWords(ids, inner.text, outer.first && inner.first); err != nil {
				return nil, err
			}
		}
	}
	return ids, nil
}

// appendWords pre-tokenizes a text and appends the tokens of each word. The first parameter tells whether the text is
// at the start of the input.
func (t *Tokenizer) appendWords(ids []int32, text string, first bool) (_ []int32, err error) {
	words := []string{text}
	for _, split := range t.preTokenizers {
		var next []string
		for i, w := range words {
			next = append(next, split(w, first && i == 0)...)
		}
		if err := checkGrowth(len(text), next...); err != nil || len(next) == 0 {
			return ids, err
		}
		first, words = first && strings.HasPrefix(words[0], next[0]), next
	}
	for _, w := range words {
		if ids, err = t.model.appendTokens(ids, w); err != nil {
			return nil, err
		}
	}
	return ids, nil
}

// maxGrowth bounds how much a stage may lengthen a text, since chained replacements could grow exponentially. The
// largest expansion in Unicode normalisation is elevenfold.
const maxGrowth = 16

func checkGrowth(before int, after ...string) error {
	size := 0
	for _, s := range after {
		size += len(s)
	}
	if size > maxGrowth*(before+maxReplacement) {
		return fmt.Errorf("%w: it expands a text of %d bytes to %d", ErrFormat, before, size)
	}
	return nil
}

// Decode returns the text of token IDs. It ignores unknown IDs, and special tokens if skipSpecial is set.
func (t *Tokenizer) Decode(ids []int32, skipSpecial bool) (string, error) {
	var tokens []string
	size := 0
	for _, id := range ids {
		if id >= 0 && int(id) < len(t.tokens) && t.tokens[id] != "" && !(skipSpecial && t.special[id]) {
			tokens, size = append(tokens, t.tokens[id]), size+len(t.tokens[id])
		}
	}
	if t.decoders == nil {
		return strings.Join(tokens, " "), nil
	}
	for _, decode := range t.decoders {
		tokens = decode(tokens)
		if err := checkGrowth(size, tokens...); err != nil {
			return "", err
		}
	}
	return strings.Join(tokens, ""), nil
}
