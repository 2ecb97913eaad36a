package passage

import (
	"cmp"
	"math"
	"slices"
	"strings"
)

// weight returns the BM25 weight of a term, without length normalization: inverse document frequency times saturated
// term frequency.
func (x *Index) weight(t term) float64 {
	const saturation = 1.2
	docFreq, n := float64(x.docFreq[t.feature]), float64(t.n)
	idf := math.Log(1 + (float64(len(x.passages))-docFreq+0.5)/(docFreq+0.5))
	return idf * n * (saturation + 1) / (n + saturation)
}

// normalizeLengths applies pivoted length normalization, so that scores favour neither long nor short passages. It
// divides each passage's vector by the mean of the vector's own norm and the average norm of all passages.
func (x *Index) normalizeLengths() {
	x.scales = make([]float32, len(x.passages))
	average := 0.0
	for i := range x.passages {
		sum := 0.0
		for _, t := range x.termsOf(i) {
			w := x.weight(t)
			sum += w * w
		}
		x.scales[i] = float32(math.Sqrt(sum))
		average += math.Sqrt(sum) / float64(len(x.passages))
	}
	for i, length := range x.scales {
		x.scales[i] = float32(2 / (float64(length) + average))
	}
}

// termsOf returns the terms of passage i.
func (x *Index) termsOf(i int) []term {
	first := 0
	if i > 0 {
		first = x.ends[i-1]
	}
	return x.terms[first:x.ends[i]]
}

// A question is a sparse unit vector of term weights.
type question struct {
	weight map[feature]float64
	asked  map[feature]bool // terms that appear literally in the question
}

// question converts a question to weighted terms and drops stop words. Each pair of adjacent words is also added as a
// single term at half weight, so that "time out" matches "timeout".
func (x *Index) question(text string) question {
	q, asking := question{map[feature]float64{}, map[feature]bool{}}, map[feature]bool{}
	words([]byte(stopWords), func(f feature) { asking[f] = true })
	take := func(f feature, share float64) {
		if q.weight[f] == 0 && !asking[f] && x.docFreq[f] > 0 {
			q.weight[f] = share * x.weight(term{f, 1})
		}
	}
	words([]byte(text), func(f feature) { take(f, 1) })
	for f := range q.weight {
		q.asked[f] = true
	}
	fields := strings.Fields(text)
	for i := range len(fields) - 1 {
		words([]byte(fields[i]+fields[i+1]), func(f feature) { take(f, 0.5) })
	}
	sum := 0.0
	for _, w := range q.weight {
		sum += w * w
	}
	for f := range q.weight {
		q.weight[f] /= math.Sqrt(sum)
	}
	return q
}

const stopWords = "how what why when where which who whose whom does do did is are was were be been being can could " +
	"should would will may might must has have had an the in of on at to and or not for from by with as it its " +
	"this that these those there then than if so but about into between me my we you your they them their"

// rank rescores the candidates using their exact terms, which removes the effect of hash collisions. It returns the
// best k candidates that match at least one term. Each score is scaled by the fraction of the question's words that
// the passage contains. Test files rank lower.
func (x *Index) rank(q question, candidates []int32, k int) []Hit {
	const testPenalty = 0.7
	var hits []Hit
	for _, id := range candidates {
		score, found := 0.0, 0
		for _, t := range x.termsOf(int(id)) {
			if w := q.weight[t.feature]; w > 0 {
				score += w * x.weight(t) * float64(x.scales[id])
				if q.asked[t.feature] {
					found++
				}
			}
		}
		if score == 0 {
			continue
		}
		score *= float64(1+found) / float64(1+len(q.asked))
		if strings.Contains(x.passages[id].File, "test") {
			score *= testPenalty
		}
		hits = append(hits, Hit{x.passages[id], score})
	}
	slices.SortStableFunc(hits, func(a, b Hit) int { return cmp.Compare(b.Score, a.Score) })
	return hits[:min(k, len(hits))]
}
