package hftokenizer

import (
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"idlemesh/gpu/model/internal/subword"
	"idlemesh/gpu/model/internal/tokenizerjson"
)

// A model divides a word into tokens.
type model interface {
	appendTokens(ids []int32, word string) ([]int32, error)
}

func newModel(m tokenizerjson.Model) (model, error) {
	if len(m.Prefix) > maxReplacement || len(m.Suffix) > maxReplacement {
		return nil, fmt.Errorf("the subword prefix or suffix exceeds the limit of %d bytes", maxReplacement)
	}
	switch m.Type {
	case "BPE":
		return newBPE(m)
	case "WordPiece":
		return wordPiece{m, longestToken(m)}, nil
	case "Unigram":
		return newUnigram(m)
	}
	return nil, fmt.Errorf("the model is %.80q, want BPE, WordPiece or Unigram", m.Type)
}

// maxTokenBytes bounds the tokens that WordPiece and Unigram look for, which keeps their time linear in the text.
const maxTokenBytes = 512

func longestToken(m tokenizerjson.Model) (n int) {
	for token := range m.Vocab.IDs {
		n = max(n, len(token))
	}
	return min(n, maxTokenBytes)
}

func errNoUnknown(text string) error {
	return fmt.Errorf("the vocabulary has neither %.80q nor a token for unknown text", text)
}

func appendUnknown(ids []int32, m *tokenizerjson.Model, text string) ([]int32, error) {
	id, ok := m.Vocab.IDs[m.UnkToken]
	if !ok {
		return nil, errNoUnknown(text)
	}
	return append(ids, id), nil
}

// byteTokens returns the tokens such as <0x0A> that spell text, or nil if the model cannot fall back to bytes.
func byteTokens(m *tokenizerjson.Model, text string) (ids []int32) {
	for i := 0; m.ByteFallback && i < len(text); i++ {
		id, ok := m.Vocab.IDs[fmt.Sprintf("<0x%02X>", text[i])]
		if !ok {
			return nil
		}
		ids = append(ids, id)
	}
	return ids
}

type bpe struct {
	tokenizerjson.Model
	merges map[[2]int32]merge
}

type merge struct{ rank, into int32 }

func newBPE(m tokenizerjson.Model) (*bpe, error) {
	if m.Dropout != 0 {
		return nil, errors.New("BPE dropout is not supported")
	}
	merges := map[[2]int32]merge{}
	for rank, pair := range m.Merges {
		left, hasLeft := m.Vocab.IDs[pair[0]]
		right, hasRight := m.Vocab.IDs[pair[1]]
		into, hasInto := m.Vocab.IDs[pair[0]+strings.TrimPrefix(pair[1], m.Prefix)]
		if !hasLeft || !hasRight || !hasInto {
			return nil, fmt.Errorf("merge %d uses a token that is not in the vocabulary", rank)
		}
		merges[[2]int32{left, right}] = merge{int32(rank), into}
	}
	m.Merges = nil
	return &bpe{m, merges}, nil
}

func (m *bpe) appendTokens(ids []int32, word string) ([]int32, error) {
	if id, ok := m.Vocab.IDs[word]; ok && m.IgnoreMerges {
		return append(ids, id), nil
	}
	symbols, err := m.symbols(word)
	return append(ids, subword.MergeBPE(symbols, func(left, right int32) (int32, float32, bool) {
		found, ok := m.merges[[2]int32{left, right}]
		return found.into, -float32(found.rank), ok
	})...), err
}

// symbols returns the tokens of a word's characters. A model without an unknown token drops unknown characters.
func (m *bpe) symbols(word string) (ids []int32, err error) {
	afterUnknown := false
	for at, size := 0, 0; at < len(word) && err == nil; at += size {
		_, size = utf8.DecodeRuneInString(word[at:])
		symbol := word[at : at+size]
		if at > 0 {
			symbol = m.Prefix + symbol
		}
		if at+size == len(word) {
			symbol += m.Suffix
		}
		if id, ok := m.Vocab.IDs[symbol]; ok {
			ids, afterUnknown = append(ids, id), false
		} else if spelled := byteTokens(&m.Model, symbol); spelled != nil {
			ids, afterUnknown = append(ids, spelled...), false
		} else if m.UnkToken != "" && !(m.FuseUnk && afterUnknown) {
			ids, err = appendUnknown(ids, &m.Model, symbol)
			afterUnknown = true
		}
	}
	return ids, err
}

type wordPiece struct {
	tokenizerjson.Model
	longest int
}

// appendTokens takes the longest token at each position. If some position has none, the whole word is unknown.
func (m wordPiece) appendTokens(ids []int32, word string) ([]int32, error) {
	if utf8.RuneCountInString(word) > m.MaxWordChars {
		return appendUnknown(ids, &m.Model, word)
	}
	before, prefix := len(ids), ""
	for rest := word; rest != ""; prefix = m.Prefix {
		candidate, id, ok := prefix+rest[:min(len(rest), m.longest)], int32(0), false
		for ; len(candidate) > len(prefix); candidate = candidate[:len(candidate)-1] {
			if id, ok = m.Vocab.IDs[candidate]; ok {
				break
			}
		}
		if !ok {
			return appendUnknown(ids[:before], &m.Model, word)
		}
		ids, rest = append(ids, id), rest[len(candidate)-len(prefix):]
	}
	return ids, nil
}
