package tokenizer

import (
	"math/rand/v2"
	"slices"
	"testing"

	"idlemesh/gpu/model/internal/subword"
)

func TestMergingInRunsChangesNoToken(t *testing.T) {
	random, letters := rand.New(rand.NewPCG(1, 2)), []string{"a", "b", "c", " ", "é"}
	for range 200 {
		v := &Tokenizer{pieces: slices.Clone(letters), ids: map[string]int32{}}
		for range random.IntN(30) {
			v.pieces = append(v.pieces, v.pieces[random.IntN(len(v.pieces))]+v.pieces[random.IntN(len(v.pieces))])
		}
		for id, piece := range v.pieces {
			v.ids[piece] = int32(id)
			v.scores = append(v.scores, float32(random.IntN(4)))
		}
		text := make([]int32, 300)
		for i := range text {
			text[i] = random.Int32N(int32(len(letters)))
		}
		want := subword.MergeBPE(slices.Clone(text), v.lookupMerge)
		if got := v.mergeInRuns(text); !slices.Equal(got, want) {
			t.Fatalf("with the pieces %q: got %d, want %d", v.pieces, got, want)
		}
	}
}
