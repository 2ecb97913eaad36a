// Package tokenizerjson parses the tokenizer.json files of Hugging Face's tokenizers library.
//
// It bounds the size of a file and of everything in it, so it is safe on untrusted input.
package tokenizerjson

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"
)

// These limits bound a file. Gemma 3 has one of the largest, with 33 MB, 262,144 tokens and 1.4 million values.
const (
	MaxSize        = 64 << 20
	MaxTokens      = 1 << 20
	maxValues      = 1 << 21
	maxStageSize   = 1 << 20
	maxStageValues = 1 << 10
	maxSteps       = 32
)

// A File is a parsed tokenizer.json. Every token ID in it is in [0, MaxTokens).
type File struct {
	Added         []AddedToken `json:"added_tokens"`
	Normalizer    Stage        `json:"normalizer"`
	PreTokenizer  Stage        `json:"pre_tokenizer"`
	Model         Model        `json:"model"`
	PostProcessor Stage        `json:"post_processor"`
	Decoder       Stage        `json:"decoder"`
}

// An AddedToken matches text literally, before the model sees that text.
type AddedToken struct {
	ID         int32
	Content    string
	Special    bool
	Normalized bool // whether the token is matched after normalisation
	SingleWord bool `json:"single_word"`
	LStrip     bool // whether the token absorbs the whitespace before it
	RStrip     bool
}

// A Model is the algorithm that divides a word into tokens.
type Model struct {
	Type         string // BPE, WordPiece or Unigram
	Vocab        Vocab
	Merges       []Merge
	UnkToken     string  `json:"unk_token"`
	UnkID        *int32  `json:"unk_id"`
	Prefix       string  `json:"continuing_subword_prefix"`
	Suffix       string  `json:"end_of_word_suffix"`
	MaxWordChars int     `json:"max_input_chars_per_word"`
	FuseUnk      bool    `json:"fuse_unk"`
	ByteFallback bool    `json:"byte_fallback"`
	IgnoreMerges bool    `json:"ignore_merges"`
	Dropout      float64 `json:"dropout"`
}

// A Vocab holds the tokens of a model.
type Vocab struct {
	IDs    map[string]int32
	Scores []float64 // log probability by ID, for Unigram only
}

// UnmarshalJSON reads either an object of IDs or Unigram's list of tokens and scores.
func (v *Vocab) UnmarshalJSON(b []byte) error {
	if b[0] != '[' {
		return json.Unmarshal(b, &v.IDs)
	}
	var entries [][2]scalar
	if err := json.Unmarshal(b, &entries); err != nil {
		return err
	}
	v.IDs, v.Scores = map[string]int32{}, nil
	for id, e := range entries {
		token, isToken := e[0].value.(string)
		score, isScore := e[1].value.(float64)
		if !isToken || !isScore {
			return fmt.Errorf("entry %d of the vocabulary is not a token with a score", id)
		}
		v.IDs[token], v.Scores = int32(id), append(v.Scores, score)
	}
	return nil
}

// A scalar decodes a JSON value, but skips an array or an object. Nested ones need no commas, so Parse does not bound
// them, and they would take sixty times their size in memory.
type scalar struct{ value any }

func (s *scalar) UnmarshalJSON(b []byte) error {
	if b[0] == '[' || b[0] == '{' {
		return nil
	}
	return json.Unmarshal(b, &s.value)
}

// A Merge holds the two tokens that a BPE merge joins.
type Merge [2]string

// UnmarshalJSON reads either a pair or, as in older files, one string with a space between the tokens.
func (m *Merge) UnmarshalJSON(b []byte) error {
	if b[0] == '[' {
		return json.Unmarshal(b, (*[2]string)(m))
	}
	var text string
	err := json.Unmarshal(b, &text)
	m[0], m[1], _ = strings.Cut(text, " ")
	return err
}

// Parse parses a file.
func Parse(b []byte) (*File, error) {
	// Counting commas bounds the memory that decoding takes, since a value of two bytes can need fifty.
	if len(b) > MaxSize || bytes.Count(b, []byte(",")) > maxValues {
		return nil, fmt.Errorf("the file exceeds the limit of %d MiB or %d values", MaxSize>>20, maxValues)
	}
	if !utf8.Valid(b) { // The decoder would replace each invalid byte with three.
		return nil, errors.New("the file is not UTF-8")
	}
	var f File
	if err := json.Unmarshal(bytes.TrimPrefix(b, []byte("\ufeff")), &f); err != nil {
		return nil, err
	}
	switch m := &f.Model; {
	case len(m.Vocab.IDs) == 0:
		return nil, errors.New("the model has no vocabulary")
	case m.Type != "": // Older files have no type, so the other cases infer it from the fields.
	case m.Vocab.Scores != nil:
		m.Type = "Unigram"
	case m.Merges != nil:
		m.Type = "BPE"
	default:
		m.Type = "WordPiece"
	}
	for token, id := range f.Tokens {
		if id < 0 || id >= MaxTokens {
			return nil, fmt.Errorf("token %.80q has ID %d, want 0 to %d", token, id, MaxTokens-1)
		}
	}
	return &f, nil
}

// Tokens yields the tokens of the model in no particular order, and then the added tokens.
func (f *File) Tokens(yield func(token string, id int32) bool) {
	for token, id := range f.Model.Vocab.IDs {
		if !yield(token, id) {
			return
		}
	}
	for _, a := range f.Added {
		if !yield(a.Content, a.ID) {
			return
		}
	}
}
