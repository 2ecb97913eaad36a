package huggingface

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
)

// tokenizer is what is read of tokenizer.json.
type tokenizer struct {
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

// A merge is the piece that two make. Older files have the two in one text.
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

// Kinds of pieces in GGUF files.
const (
	normal = iota + 1
	unknown
	control
	named
)

// vocabulary adds to a GGUF file's values one of n pieces, of SentencePiece's kind.
func vocabulary(values map[string]any, text []byte, n int64) error {
	var t tokenizer
	if err := json.Unmarshal(text, &t); err != nil {
		return err
	}
	if t.Model.Type != "BPE" || !t.Model.Bytes {
		return errors.New("it is not of SentencePiece's kind, BPE with byte_fallback: convert the model to GGUF")
	}
	pieces, kinds, scores := make([]string, n), make([]int64, n), make([]float64, n)
	put := func(id int64, piece string, kind int64) error {
		if id < 0 || id >= n {
			return fmt.Errorf("%.80q is token %d of %d", piece, id, n)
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
		kind := int64(named)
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
	for i := len(t.Model.Merges) - 1; i >= 0; i-- { // the first that makes a piece says how good it is
		id, ok := t.Model.Vocab[string(t.Model.Merges[i])]
		if !ok {
			return fmt.Errorf("merge %d makes no piece", i)
		}
		scores[id] = -float64(i)
	}
	spaced := bytes.Contains(t.Normalizer, []byte(`"Prepend"`)) ||
		bytes.Contains(t.Before, []byte(`"Metaspace"`)) && !bytes.Contains(t.Before, []byte(`"never"`))
	for name, v := range map[string]any{"model": "llama", "tokens": pieces, "scores": scores, "token_type": kinds, "add_space_prefix": spaced} {
		values["tokenizer.ggml."+name] = v
	}
	return nil
}
