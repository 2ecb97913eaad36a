package hftokenizer

import (
	"bytes"
	"encoding/binary"
	"errors"
	"strings"

	"github.com/clipperhouse/uax29/v2/graphemes"
)

// A charsMap is the compiled form of SentencePiece's normalisation rules: a double-array trie, whose values are the
// offsets of NUL-terminated replacements.
type charsMap struct{ trie, replacements []byte }

func newCharsMap(b []byte) (normalizer, error) {
	if len(b) < 4 || uint64(binary.LittleEndian.Uint32(b)) > uint64(len(b)-4) {
		return nil, errors.New("the character map is truncated")
	}
	end := 4 + binary.LittleEndian.Uint32(b)
	return charsMap{b[4:end], b[end:]}.normalize, nil
}

// normalize follows the tokenizers library rather than SentencePiece, whose results differ for some combining marks.
// It replaces a short grapheme cluster as a whole if any prefix has a rule, and otherwise each character by itself.
func (m charsMap) normalize(text string) string {
	var b strings.Builder
	for clusters := graphemes.FromString(text); clusters.Next(); {
		cluster := clusters.Value()
		if len(cluster) < 6 && m.replace(&b, cluster) {
			continue
		}
		for _, r := range cluster {
			if !m.replace(&b, string(r)) {
				b.WriteRune(r)
			}
		}
	}
	return b.String()
}

// replace writes the replacement of the shortest prefix of key that has one, and reports whether it found one.
func (m charsMap) replace(b *strings.Builder, key string) bool {
	const isValue, hasLeaf, longOffset = 1 << 31, 1 << 8, 1 << 9
	offset := func(unit uint32) uint32 { return unit >> 10 << (unit & longOffset >> 6) }
	node := offset(m.unit(0))
	for _, c := range []byte(key) {
		node ^= uint32(c)
		unit := m.unit(node)
		if c == 0 || unit&(isValue|0xff) != uint32(c) {
			return false
		}
		node ^= offset(unit)
		if unit&hasLeaf != 0 {
			rest := m.replacements[min(int(m.unit(node)&^isValue), len(m.replacements)):]
			replacement, _, _ := bytes.Cut(rest[:min(len(rest), maxReplacement)], []byte{0})
			b.Write(replacement)
			return true
		}
	}
	return false
}

// unit returns an element of the trie. Outside the trie it returns zero, which matches no character.
func (m charsMap) unit(i uint32) uint32 {
	if i >= uint32(len(m.trie)/4) {
		return 0
	}
	return binary.LittleEndian.Uint32(m.trie[4*i:])
}
