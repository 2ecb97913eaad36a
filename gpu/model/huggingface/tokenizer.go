package huggingface

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
)

// tokenizerJSON holds the fields of tokenizer.json that are used.
type tokenizerJSON struct {
	Added []struct {
		ID      int64  `json:"id"`
		Content string `json:"content"`
		Special bool   `json:"special"`
	} `json:"added_tokens"`
	Normalizer json.RawMessage `json:"normalizer"`
	Before     json.RawMessage `json:"pre_tokenizer"`
	Model      struct {
		Type    string           `json:"type"`
		Bytes   bool             `json:"byte_fallback"`
		Unknown string           `json:"unk_token"`
		Vocab   map[string]int64 `json:"vocab"`
		Merges  []merge          `json:"merges"`
	} `json:"model"`
}

// A merge is the token that a BPE merge produces. Files give its two parts as a pair or, in older versions, as one
// string.
type merge string

func (m *merge) UnmarshalJSON(b []byte) error {
	var two [2]string
	if json.Unmarshal(b, &two) == nil {
		*m = merge(two[0] + two[1])
		return nil
	}
	var text string
	err := json.Unmarshal(b, &text)
	*m = merge(strings.Replace(text, " ", "", 1))
	return err
}

// These are the GGUF token types.
const (
	normal = iota + 1
	unknown
	control
	userDefined
)

// addTokenizer converts a SentencePiece-style tokenizer.json with n tokens to GGUF metadata in values.
func addTokenizer(values map[string]any, text []byte, n int64) error {
	var t tokenizerJSON
	if err := json.Unmarshal(text, &t); err != nil {
		return err
	}
	if t.Model.Type != "BPE" || !t.Model.Bytes {
		return errors.New("only SentencePiece-style BPE with byte_fallback is supported here; convert the model to GGUF")
	}
	pieces, kinds, scores := make([]string, n), make([]int64, n), make([]float64, n)
	put := func(id int64, piece string, kind int64) error {
		if id < 0 || id >= n {
			return fmt.Errorf("token %.80q has ID %d, outside the vocabulary of %d", piece, id, n)
		}
		pieces[id], kinds[id] = piece, kind
		return nil
	}
	for piece, id := range t.Model.Vocab {
		if err := put(id, piece, normal); err != nil {
			return err
		}
	}
	for _, a := range t.Added {
		kind := int64(userDefined)
		if a.Special {
			kind = control
		}
		if a.Content == t.Model.Unknown {
			kind, values["tokenizer.ggml.unknown_token_id"] = unknown, a.ID
		}
		if err := put(a.ID, a.Content, kind); err != nil {
			return err
		}
	}
	for i := range scores {
		scores[i] = -float64(len(t.Model.Merges))
	}
	// Iterate backwards, so that if several merges produce the same token, the earliest one sets the token's score.
	for i := len(t.Model.Merges) - 1; i >= 0; i-- {
		id, ok := t.Model.Vocab[string(t.Model.Merges[i])]
		if !ok {
			return fmt.Errorf("merge %d produces a token that is not in the vocabulary", i)
		}
		scores[id] = -float64(i)
	}
	spaced := bytes.Contains(t.Normalizer, []byte(`"Prepend"`)) ||
		bytes.Contains(t.Before, []byte(`"Metaspace"`)) && !bytes.Contains(t.Before, []byte(`"never"`))
	for name, v := range map[string]any{
		"model": "llama", "tokens": pieces, "scores": scores, "token_type": kinds, "add_space_prefix": spaced,
	} {
		values["tokenizer.ggml."+name] = v
	}
	return nil
}
