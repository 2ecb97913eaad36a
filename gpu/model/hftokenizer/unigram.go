package hftokenizer

import (
	"errors"
	"slices"
	"unicode/utf8"

	"idlemesh/gpu/model/internal/tokenizerjson"
)

type unigram struct {
	tokenizerjson.Model
	longest      int
	unknown      int32 // ID of the unknown token, or -1
	unknownScore float64
}

// unknownPenalty is how far SentencePiece scores an unknown character below the least likely token.
const unknownPenalty = 10

func newUnigram(m tokenizerjson.Model) (*unigram, error) {
	scores := m.Vocab.Scores
	if len(scores) == 0 || m.UnkID != nil && (*m.UnkID < 0 || int(*m.UnkID) >= len(scores)) {
		return nil, errors.New("the Unigram model has no scores, or its unk_id is outside the vocabulary")
	}
	u := &unigram{Model: m, longest: longestToken(m), unknown: -1, unknownScore: slices.Min(scores) - unknownPenalty}
	if m.UnkID != nil {
		u.unknown = *m.UnkID
	}
	return u, nil
}

// A path is the most likely segmentation of a prefix of a word, described by its last token.
type path struct {
	score   float64
	start   int
	id      int32
	reached bool
}

// viterbi returns the best path to each byte offset of a word. On a tie, the longer last token wins.
func (m *unigram) viterbi(word string) []path {
	best := make([]path, len(word)+1)
	extend := func(start, end int, id int32, score float64) {
		if score += best[start].score; !best[end].reached || score > best[end].score {
			best[end] = path{score, start, id, true}
		}
	}
	for start, size := 0, 0; start < len(word); start += size {
		_, size = utf8.DecodeRuneInString(word[start:])
		for end := start + size; end <= min(len(word), start+max(size, m.longest)); end++ {
			if end > start+size && end < len(word) && !utf8.RuneStart(word[end]) {
				continue
			}
			if id, ok := m.Vocab.IDs[word[start:end]]; ok {
				extend(start, end, id, m.Vocab.Scores[id])
			} else if end == start+size {
				extend(start, end, m.unknown, m.unknownScore)
			}
		}
	}
	return best
}

func (m *unigram) appendTokens(ids []int32, word string) ([]int32, error) {
	best, before := m.viterbi(word), len(ids)
	for end := len(word); end > 0; {
		id, start := best[end].id, best[end].start
		for id == m.unknown && start > 0 && best[start].id == m.unknown { // A run of unknown characters is one token.
			start = best[start].start
		}
		var spelled []int32
		if id == m.unknown {
			spelled = byteTokens(&m.Model, word[start:end])
		}
		slices.Reverse(spelled)
		switch {
		case spelled != nil:
			ids = append(ids, spelled...)
		case id < 0:
			return nil, errNoUnknown(word[start:end])
		default:
			ids = append(ids, id)
		}
		end = start
	}
	slices.Reverse(ids[before:])
	return ids, nil
}
