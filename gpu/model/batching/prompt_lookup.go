package batching

// longMatch is the match length beyond which guesses count as equally reliable.
const longMatch = 8

// matchPriors holds, for each match length, the probability of a right guess that is assumed for a new sequence.
var matchPriors = [longMatch + 1]float64{1: 0.2, 0.35, 0.5, 0.6, 0.7, 0.75, 0.8, 0.9}

// A promptLookup guesses that a sequence goes on as it did where its last tokens occurred before. It scores a guess
// for every generated token, whether that guess was used or not, so it learns what pays without spending anything.
type promptLookup struct {
	latest   map[int32]int32 // for each token, the position after its latest occurrence
	previous []int32         // for each position, the position after the occurrence of its token before that, or 0
	rates    [longMatch + 1]hitRate
	// The current match has the given length, and guesses the token at position next.
	next, length int
}

// draft returns the guesses that are expected to pay.
func (l *promptLookup) draft(tokens []int32, promptLen, limit int, plainRate float64) []int32 {
	l.catchUp(tokens, promptLen)
	if l.length == 0 {
		return nil
	}
	n := draftLength(min(limit, len(tokens)-l.next), rowCost, plainRate, func(i int) float64 {
		length := min(l.length+i, longMatch)
		return l.rates[length].estimate(matchPriors[length])
	})
	return tokens[l.next:][:n]
}

// catchUp indexes the new tokens, and scores the guesses for those that were generated.
func (l *promptLookup) catchUp(tokens []int32, promptLen int) {
	if l.latest == nil {
		l.latest = map[int32]int32{}
	}
	for i := len(l.previous); i < len(tokens); i++ {
		hit := l.length > 0 && tokens[l.next] == tokens[i]
		if l.length > 0 {
			l.rates[min(l.length, longMatch)].observe(hit)
		}
		l.previous = append(l.previous, l.latest[tokens[i]])
		l.latest[tokens[i]] = int32(i + 1)
		if hit && l.length >= longMatch {
			l.next++
		} else if i >= promptLen-1 {
			l.search(tokens[:i+1])
		}
	}
}

// search finds the longest earlier match of the last tokens. Of equally long ones, it takes the one that comes first
// after the previous match, because an edited text resumes shortly after the edit.
func (l *promptLookup) search(tokens []int32) {
	const mostCandidates = 256
	n, old := len(tokens), l.next
	l.length = 0
	for end, tried := int(l.previous[n-1]), 0; end > 0 && tried < mostCandidates; tried++ {
		length := 1
		for length < min(end, 2*longMatch) && tokens[end-1-length] == tokens[n-1-length] {
			length++
		}
		if length > l.length || length == l.length && end >= old {
			l.next, l.length = end, length
		}
		end = int(l.previous[end-1])
	}
}
