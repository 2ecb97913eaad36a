package cpu

import (
	"math"
	"math/bits"
)

// A ranking is a list of elements to sort, each with its sortKey and its position. Positions break ties.
type ranking struct{ keys, positions []uint32 }

// sortKey returns a word that is smaller for a larger number. Both zeros have the same, and NaN has the largest.
func sortKey(v float32) uint32 {
	const sign = 1 << 31
	word := math.Float32bits(v)
	switch {
	case v != v:
		return math.MaxUint32
	case v < 0:
		return word
	}
	return ^(word | sign)
}

func (r ranking) at(i int) uint64 { return uint64(r.keys[i])<<32 | uint64(r.positions[i]) }

func (r ranking) set(i int, item uint64) { r.keys[i], r.positions[i] = uint32(item>>32), uint32(item) }

// sort is an American flag sort, which needs no memory beyond that of the kernel's results.
func (r ranking) sort() {
	const digitBits, fewItems = 8, 48
	if len(r.keys) <= fewItems {
		r.sortByInsertion()
		return
	}
	var differing uint64
	for i := range r.keys {
		differing |= r.at(i) ^ r.at(0)
	}
	shift := max(0, bits.Len64(differing)-digitBits)
	var next, ends [1 << digitBits]int
	for i := range r.keys {
		ends[byte(r.at(i)>>shift)]++
	}
	for digit := 1; digit < len(ends); digit++ {
		next[digit] = ends[digit-1]
		ends[digit] += next[digit]
	}
	start := 0
	for digit, end := range &ends {
		for i := next[digit]; i < end; i++ {
			item := r.at(i)
			for home := byte(item >> shift); int(home) != digit; home = byte(item >> shift) {
				displaced := r.at(next[home])
				r.set(next[home], item)
				next[home]++
				item = displaced
			}
			r.set(i, item)
		}
		if end-start > 1 {
			ranking{r.keys[start:end], r.positions[start:end]}.sort()
		}
		start = end
	}
}

func (r ranking) sortByInsertion() {
	for i := 1; i < len(r.keys); i++ {
		item, j := r.at(i), i
		for ; j > 0 && r.at(j-1) > item; j-- {
			r.set(j, r.at(j-1))
		}
		r.set(j, item)
	}
}
