package passage

import (
	"math"
	"slices"
	"strings"
)

// weight returns the BM25 weight of a term, without length normalization: inverse document frequency times saturated
// term frequency.
func (x *Index) weight(t term) float64 {
	const saturation = 1.2
	n := float64(t.n)
	return x.vocabulary[t.word].idf * n * (saturation + 1) / (n + saturation)
}

func (x *Index) updateIDF() {
	for i, w := range x.vocabulary {
		docFreq := float64(w.docFreq)
		x.vocabulary[i].idf = math.Log(1 + (float64(len(x.passages))-docFreq+0.5)/(docFreq+0.5))
	}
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
	weight map[wordID]float64
	asked  map[wordID]bool // terms that appear literally in the question
}

// question converts a question to weighted terms and drops stop words. Each pair of adjacent words is also added as a
// single term at half weight, so that "time out" matches "timeout".
func (x *Index) question(text string) question {
	q, asking := question{map[wordID]float64{}, map[wordID]bool{}}, map[feature]bool{}
	words(stopWords, func(f feature) { asking[f] = true })
	take := func(f feature, share float64) {
		if id, isKnown := x.ids[f]; isKnown && q.weight[id] == 0 && !asking[f] {
			q.weight[id] = share * x.weight(term{id, 1})
		}
	}
	words(text, func(f feature) { take(f, 1) })
	for f := range q.weight {
		q.asked[f] = true
	}
	fields := strings.Fields(text)
	for i := range len(fields) - 1 {
		words(fields[i]+fields[i+1], func(f feature) { take(f, 0.5) })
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

// match writes a passage's weight for each term of the question to row, and reports whether it has any. The columns are
// those of the terms. Each weight is scaled by the fraction of the question's words that the passage contains. Test
// files rank lower.
func (x *Index) match(q question, columns []wordID, passage int, row []float32) bool {
	const testPenalty = 0.7
	clear(row)
	found, hasAny := 0, false
	for _, t := range x.termsOf(passage) {
		column, ok := slices.BinarySearch(columns, t.word)
		if !ok {
			continue
		}
		row[column], hasAny = float32(x.weight(t)), true
		if q.asked[t.word] {
			found++
		}
	}
	if !hasAny {
		return false
	}
	scale := x.scales[passage] * float32(1+found) / float32(1+len(q.asked))
	if strings.Contains(x.passages[passage].File, "test") {
		scale *= testPenalty
	}
	for i := range row {
		row[i] *= scale
	}
	return true
}
