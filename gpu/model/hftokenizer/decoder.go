package hftokenizer

import (
	"encoding/hex"
	"strings"
	"unicode/utf8"

	"idlemesh/gpu/model/internal/subword"
	"idlemesh/gpu/model/internal/tokenizerjson"
)

// A decoder rewrites tokens, possibly in place. The text is the concatenation of the last decoder's result.
type decoder func(tokens []string) []string

func newDecoder(s tokenizerjson.Step) (decoder, error) {
	switch s.Type {
	case "ByteLevel":
		bytes := subword.NewByteDecoder()
		each := eachToken(func(token string, _, _ bool) string { return bytes.Decode(token) })
		return func(tokens []string) []string { return []string{replaceInvalid(strings.Join(each(tokens), ""))} }, nil
	case "WordPiece":
		return eachToken(func(token string, first, _ bool) string { return decodeWordPiece(&s, token, first) }), nil
	case "Metaspace":
		return eachToken(func(token string, first, _ bool) string {
			return restoreSpaces(token, s.Replacement, first && s.Scheme() != "never")
		}), nil
	case "BPEDecoder":
		return eachToken(func(token string, _, last bool) string { return restoreSpaces(token, s.Suffix, last) }), nil
	case "Replace":
		replace, err := newReplacer(s)
		return eachToken(func(token string, _, _ bool) string { return replace(token) }), err
	case "Strip":
		return eachToken(func(token string, _, _ bool) string {
			for range min(s.Start, len(token)) {
				token = strings.TrimPrefix(token, s.Content)
			}
			for range min(s.Stop, len(token)) {
				token = strings.TrimSuffix(token, s.Content)
			}
			return token
		}), nil
	case "Fuse":
		return func(tokens []string) []string { return []string{strings.Join(tokens, "")} }, nil
	case "ByteFallback":
		return decodeByteTokens, nil
	}
	return nil, errUnsupported
}

func eachToken(rewrite func(token string, first, last bool) string) decoder {
	return func(tokens []string) []string {
		for i, token := range tokens {
			tokens[i] = rewrite(token, i == 0, i == len(tokens)-1)
		}
		return tokens
	}
}

// restoreSpaces replaces a word boundary marker with a space, or with nothing at the edge of the text.
func restoreSpaces(token, marker string, atEdge bool) string {
	if atEdge {
		return strings.ReplaceAll(token, marker, "")
	}
	return strings.ReplaceAll(token, marker, " ")
}

// cleanups lists the replacements that undo the spaces before English punctuation and contractions, in order.
var cleanups = [...][2]string{
	{" .", "."}, {" ?", "?"}, {" !", "!"}, {" ,", ","}, {" ' ", "'"}, {" n't", "n't"}, {" 'm", "'m"},
	{" do not", " don't"}, {" 's", "'s"}, {" 've", "'ve"}, {" 're", "'re"},
}

func decodeWordPiece(s *tokenizerjson.Step, token string, first bool) string {
	if rest, continues := strings.CutPrefix(token, s.Prefix); !first && continues {
		token = rest
	} else if !first {
		token = " " + token
	}
	for i := 0; s.Cleanup && i < len(cleanups); i++ {
		token = strings.ReplaceAll(token, cleanups[i][0], cleanups[i][1])
	}
	return token
}

// decodeByteTokens joins each run of tokens such as <0x0A>. If a run is not valid UTF-8, each byte becomes U+FFFD.
func decodeByteTokens(tokens []string) (decoded []string) {
	var run []byte
	flush := func() {
		if !utf8.Valid(run) {
			run = []byte(strings.Repeat("\ufffd", len(run)))
		}
		if len(run) > 0 {
			decoded, run = append(decoded, string(run)), nil
		}
	}
	for _, token := range tokens {
		if len(token) == 6 && token[:3] == "<0x" && token[5] == '>' {
			if b, err := hex.DecodeString(token[3:5]); err == nil {
				run = append(run, b...)
				continue
			}
		}
		flush()
		decoded = append(decoded, token)
	}
	flush()
	return decoded
}

// replaceInvalid replaces each maximal incomplete UTF-8 sequence with one U+FFFD, as the Unicode standard recommends.
func replaceInvalid(text string) string {
	if utf8.ValidString(text) {
		return text
	}
	var b strings.Builder
	for text != "" {
		r, size := utf8.DecodeRuneInString(text)
		for r == utf8.RuneError && size < len(text) && !utf8.FullRuneInString(text[:size+1]) {
			size++
		}
		b.WriteRune(r)
		text = text[size:]
	}
	return b.String()
}
