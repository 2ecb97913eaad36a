package tokenizer

import (
	"math/rand/v2"
	"slices"
	"testing"

	"idlemesh/gpu/model/internal/subword"
)

// TestMergeMatchesNaiveBPE compares MergeBPE with the quadratic algorithm, which rescans the text after every merge.
func TestMergeMatchesNaiveBPE(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for range 300 {
		tok := &Tokenizer{ids: map[string]int32{}}
		for _, p := range []string{"a", "b", "c"} {
			tok.add(p)
		}
		for range 25 {
			tok.add(tok.pieces[r.IntN(len(tok.pieces))] + tok.pieces[r.IntN(len(tok.pieces))])
		}
		for range tok.pieces {
			tok.scores = append(tok.scores, float32(r.IntN(6)))
		}
		text := make([]int32, r.IntN(60))
		for i := range text {
			text[i] = r.Int32N(3)
		}
		want := slices.Clone(text)
		for {
			at, best, into := -1, float32(-1), int32(0)
			for i := range len(want) - 1 {
				if id, score, ok := tok.lookupMerge(want[i], want[i+1]); ok && score > best {
					at, best, into = i, score, id
				}
			}
			if at < 0 {
				break
			}
			want[at] = into
			want = slices.Delete(want, at+1, at+2)
		}
		if got := subword.MergeBPE(slices.Clone(text), tok.lookupMerge); !slices.Equal(got, want) {
			t.Fatalf("%v of %v is %v, want %v", text, tok.pieces, got, want)
		}
	}
}

// TestPreTokenizerMatchesQwen checks the emulation of the lookahead in Qwen's pattern.
func TestPreTokenizerMatchesQwen(t *testing.T) {
	qwen := subword.MustCompile(subword.PreTokenizers["qwen2"].Patterns[0])
	got := preTokenize("Hello world's 12345 test!!\n\n  x", []*subword.Pattern{qwen})
	if want := []string{
		"Hello", " world", "'s", " ", "1", "2", "3", "4", "5", " test", "!!\n\n", " ", " x",
	}; !slices.Equal(got, want) {
		t.Errorf("%q\nwant %q", got, want)
	}
}

func BenchmarkEncode(b *testing.B) {
	tok := &Tokenizer{ids: map[string]int32{}, scores: []float32{0, 0, 1, 2, 3}}
	for _, p := range []string{"a", "b", "ab", "abab", "ba"} {
		tok.add(p)
	}
	text := make([]byte, 1<<16)
	for i := range text {
		text[i] = 'a' + byte(i*i%3%2)
	}
	for b.Loop() {
		tok.Encode(string(text))
	}
}
