package tokenizer

import "idlemesh/gpu/model/internal/subword"

// longWord is the number of characters above which mergeInRuns repays its pass over the vocabulary.
const longWord = 16 << 10

// mergeInRuns gives the result of subword.MergeBPE in less time and memory. SentencePiece treats a whole prompt as one
// word. However, if two bytes are never adjacent in any token of the vocabulary, no merge can join them. The prompt is
// therefore split between such bytes, and each run is merged separately.
func (t *Tokenizer) mergeInRuns(tokens []int32) (merged []int32) {
	adjacent := new([256][256]bool)
	for _, piece := range t.pieces {
		for i := 1; i < len(piece); i++ {
			adjacent[piece[i-1]][piece[i]] = true
		}
	}
	start := 0
	for end := 1; end < len(tokens); end++ {
		left, right := t.pieces[tokens[end-1]], t.pieces[tokens[end]]
		if left != "" && right != "" && !adjacent[left[len(left)-1]][right[0]] {
			merged = append(merged, subword.MergeBPE(tokens[start:end], t.lookupMerge)...)
			start = end
		}
	}
	return append(merged, subword.MergeBPE(tokens[start:], t.lookupMerge)...)
}
