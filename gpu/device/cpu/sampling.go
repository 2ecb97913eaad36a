package cpu

import (
	"cmp"
	"math"
	"slices"

	"idlemesh/gpu/kernel"
)

func (o *call) argmax(i int) { ints(o.dst)[i] = int32(o.largest(frow(o.a, i, int(o.c.N)))) }

// largest returns the lowest index of the largest element, or 0 if all elements are NaN.
func largest(v []float32) int {
	best := -1
	for i, x := range v {
		if x == x && (best < 0 || x > v[best]) {
			best = i
		}
	}
	return max(best, 0)
}

// topk selects the k largest elements of row i using a min-heap.
func (o *call) topk(i int) {
	n, k := int(o.c.N), int(o.c.K)
	a := frow(o.a, i, n)
	heap := ints(row(o.d, i, k))
	for j := range heap {
		heap[j] = int32(j)
	}
	for j := k/2 - 1; j >= 0 && k < n; j-- {
		siftDown(a, heap, j)
	}
	for j := k; j < n; j++ {
		if better(a, int32(j), heap[0]) {
			heap[0] = int32(j)
			siftDown(a, heap, 0)
		}
	}
	dst := row(o.dst, i, k)
	for j, id := range heap {
		dst[j] = sortKey(a[id])
	}
	ranking{keys: dst, positions: row(o.d, i, k)}.sort()
	for j, id := range heap {
		dst[j] = bitsOf(a)[id]
	}
}

// rank compares indices x and y by descending value. Ties go by index, and NaN sorts last.
func rank(v []float32, x, y int32) int {
	if c := cmp.Compare(v[y], v[x]); c != 0 {
		return c
	}
	return cmp.Compare(x, y)
}

func better(v []float32, x, y int32) bool { return rank(v, x, y) < 0 }

func siftDown(v []float32, heap []int32, i int) {
	for {
		worst := 2*i + 1
		if worst >= len(heap) {
			return
		}
		if worst+1 < len(heap) && better(v, heap[worst], heap[worst+1]) {
			worst++
		}
		if better(v, heap[worst], heap[i]) {
			return
		}
		heap[i], heap[worst] = heap[worst], heap[i]
		i = worst
	}
}

func (o *call) sample(i int) {
	n := int(o.c.N)
	a, temperature := frow(o.a, i, n), o.param(kernel.SampleTemperature)
	best := o.largest(a)
	if !(temperature > 0) {
		ints(o.dst)[i] = int32(best)
		return
	}
	p := o.c.Params
	seed := [2]uint32{p[kernel.RNGSeed], p[kernel.RNGSeedHigh]}
	counter := (uint64(p[kernel.RNGCounter]) | uint64(p[kernel.RNGCounterHigh])<<32) + uint64(i)
	word := philox([4]uint32{uint32(counter), uint32(counter >> 32)}, seed)[0]
	s := o.getScratch()
	defer o.scratch.Put(s)
	s.a, s.b = grow(s.a, n), grow(s.b, 4*n)
	o.softmaxWeights(s.a, a, a[best], temperature)
	ints(o.dst)[i] = int32(o.sampleIndex(a, s.a, bitsOf(s.b), float64(word>>8)/(1<<24)))
}

// softmaxWeights sets w to the unnormalized probabilities exp((a - m)/temperature), where m is the maximum of a.
func (o *call) softmaxWeights(w, a []float32, m, temperature float32) {
	for j, x := range a {
		switch {
		case x == m:
			w[j] = 0
		case x == x:
			w[j] = (x - m) / temperature
		default:
			w[j] = float32(math.Inf(-1))
		}
	}
	for j := o.unarySIMD(kernel.Exp, w, w, 0, 0); j < len(w); j++ {
		w[j] = exp(w[j])
	}
}

// radixArgsort returns the indices of the logits, sorted by descending value with NaN last. The result aliases the
// spare buffer, which must be four times as long as the input. Radix sort is used because a comparison sort of the
// logits would take longer than computing them.
func radixArgsort(a []float32, spare []uint32) []int32 {
	const digit = 1<<11 - 1
	n := len(a)
	order, keys, nextOrder, nextKeys := row(spare, 0, n), row(spare, 1, n), row(spare, 2, n), row(spare, 3, n)
	var counts [3][digit + 1]uint32
	for i, x := range a {
		key := math.Float32bits(x)
		if x == 0 {
			key = 0
		}
		key ^= ^uint32(int32(key)>>31) >> 1
		if x != x {
			key = math.MaxUint32
		}
		order[i], keys[i] = uint32(i), key
		counts[0][key&digit]++
		counts[1][key>>11&digit]++
		counts[2][key>>22]++
	}
	for pass := range counts {
		at, sum := &counts[pass], uint32(0)
		for d, count := range at {
			at[d], sum = sum, sum+count
		}
		for i, key := range keys {
			to := &at[key>>(11*pass)&digit]
			nextOrder[*to], nextKeys[*to] = order[i], key
			*to++
		}
		order, keys, nextOrder, nextKeys = nextOrder, nextKeys, order, keys
	}
	return ints(order)
}

// sampleIndex applies top-k and top-p filtering to the logits, and then samples one of the remaining indices by
// weight. The slice "a" holds the logits, w holds their weights, and u is a uniform random number in [0, 1).
func (o *call) sampleIndex(a, w []float32, spare []uint32, u float64) int {
	k, topp, order := int(o.c.K), o.param(kernel.SampleTopP), ints(spare[:len(w)])
	for i := range order {
		order[i] = int32(i)
	}
	if nucleus := topp > 0 && topp < 1; nucleus || k > 0 {
		if len(a) < 256 {
			slices.SortFunc(order, func(x, y int32) int { return rank(a, x, y) })
		} else {
			order = radixArgsort(a, spare)
		}
		if k > 0 {
			order = order[:k]
		}
		if nucleus {
			order = prefix(w, order, float64(topp)*totalWeight(w, order))
		}
	}
	point, run, last := u*totalWeight(w, order), 0.0, 0
	for _, i := range order {
		if w[i] > 0 {
			last = int(i)
		}
		if run += float64(w[i]); run > point {
			break
		}
	}
	return last
}

// prefix returns the shortest prefix of the sorted indices whose weights add up to at least the given threshold.
func prefix(w []float32, order []int32, enough float64) []int32 {
	run := 0.0
	for i, id := range order {
		if run += float64(w[id]); run >= enough {
			return order[:i+1]
		}
	}
	return order
}

func totalWeight(w []float32, order []int32) float64 {
	sum := 0.0
	for _, i := range order {
		sum += float64(w[i])
	}
	return sum
}

// philox is the counter-based RNG Philox4x32-10 from Salmon et al., "Parallel random numbers: as easy as 1, 2, 3".
func philox(ctr [4]uint32, key [2]uint32) [4]uint32 {
	for range 10 {
		x, y := uint64(ctr[0])*0xD2511F53, uint64(ctr[2])*0xCD9E8D57
		ctr = [4]uint32{uint32(y>>32) ^ ctr[1] ^ key[0], uint32(y), uint32(x>>32) ^ ctr[3] ^ key[1], uint32(x)}
		key = nextPhiloxKey(key)
	}
	return ctr
}

func nextPhiloxKey(key [2]uint32) [2]uint32 {
	return [2]uint32{key[0] + 0x9E3779B9, key[1] + 0xBB67AE85}
}
