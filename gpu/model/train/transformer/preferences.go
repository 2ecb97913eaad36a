package transformer

import (
	"slices"

	"idlemesh/gpu/model/internal/tensor"
)

// addPreferences divides a batch of pairs into passes. The gradient of a reply depends on the loss of the other reply,
// so the two are in the same pass.
func (n *Network) addPreferences(lists *indexLists, batch []Sequence) (passes []pass) {
	for len(batch) > 0 {
		count := n.sequencesOfPass(batch)
		p := lists.addPass(len(passes), bucketsInOrder(batch[:count]))
		p.pairs = lists.addPairs(batch[:count], n.beta)
		passes, batch = append(passes, p), batch[count:]
	}
	return passes
}

// sequencesOfPass returns how many sequences at the start of a batch fit one pass as whole pairs. One pair always does.
func (n *Network) sequencesOfPass(batch []Sequence) (count int) {
	for count = 2; count < len(batch); count += 2 {
		slots := 0
		for _, bucket := range bucketsInOrder(batch[:count+2]) {
			slots += len(bucket) * len(bucket[0].Tokens)
		}
		if slots > n.capacity() {
			break
		}
	}
	return count
}

// bucketsInOrder puts sequences into buckets without reordering them.
func bucketsInOrder(sequences []Sequence) (buckets [][]Sequence) {
	for len(sequences) > 0 {
		count := 1
		for count < len(sequences) && fitsBucket(sequences[count], len(sequences[0].Tokens)) {
			count++
		}
		buckets, sequences = append(buckets, sequences[:count]), sequences[count:]
	}
	return buckets
}

// addPairs assigns the scored rows of some pairs to those pairs.
func (l *indexLists) addPairs(sequences []Sequence, beta float64) tensor.Pairs {
	var pairs, weights []int32
	for i, s := range sequences {
		weight := beta
		if i%2 == 1 {
			weight = -beta
		}
		pairs = append(pairs, slices.Repeat([]int32{int32(i / 2)}, s.Targets())...)
		weights = append(weights, slices.Repeat([]int32{floatBits(weight)}, s.Targets())...)
	}
	if len(pairs) == 0 { // The pass then has one row without a loss.
		pairs, weights = []int32{0}, []int32{0}
	}
	return tensor.Pairs{Count: len(sequences) / 2, Of: l.add(pairs), Weights: l.addFloats(weights)}
}
