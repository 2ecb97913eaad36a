package whisper

import (
	"math"
	"math/rand/v2"
	"slices"
)

// maxFirstTimestamp keeps the first segment from starting later than one second into the window.
const maxFirstTimestamp = 50

func forbid(logits []float32) {
	for i := range logits {
		logits[i] = -math.MaxFloat32
	}
}

func argmax(logits []float32) (best int) {
	for i, v := range logits {
		if v > logits[best] {
			best = i
		}
	}
	return best
}

// logSumExp returns the logarithm of the softmax's denominator. It skips negligible terms, which are most of them.
func logSumExp(logits []float32) float64 {
	largest, sum := logits[argmax(logits)], 0.0
	for _, v := range logits {
		if v >= largest-20 {
			sum += math.Exp(float64(v - largest))
		}
	}
	return float64(largest) + math.Log(sum)
}

// constrain forbids the tokens that must not follow the ones generated so far. These are the rules of OpenAI's decoder:
// text lies between two timestamps, and timestamps never decrease.
func (v vocabulary) constrain(logits []float32, generated []int32) {
	first, n := v.firstTimestamp(), len(generated)
	for _, id := range v.Suppress {
		logits[id] = -math.MaxFloat32
	}
	forbid(logits[v.End+1 : first])
	if n == 0 {
		forbid(logits[:first])
		forbid(logits[first+maxFirstTimestamp+1:])
		return
	}
	latest := first
	for _, id := range generated {
		latest = max(latest, id)
	}
	switch {
	case generated[n-1] < first: // A segment must not be empty, or the window would never advance.
		forbid(logits[first : latest+1])
	case n == 1 || generated[n-2] >= first: // The timestamp opened a segment.
		forbid(logits[first:])
	default: // The timestamp closed a segment, so the next one may start at the same time.
		forbid(logits[:v.End])
		forbid(logits[first:latest])
	}
	if logSumExp(logits[first:]) > float64(logits[argmax(logits[:first])]) {
		forbid(logits[:first])
	}
}

// sample picks a token, greedily if the temperature is zero.
func sample(logits []float32, temperature float32, rng *rand.Rand) int32 {
	best := argmax(logits)
	if temperature == 0 {
		return int32(best)
	}
	cumulative, total := make([]float64, len(logits)), 0.0
	for i, v := range logits {
		if scaled := float64(v-logits[best]) / float64(temperature); scaled > -20 {
			total += math.Exp(scaled)
		}
		cumulative[i] = total
	}
	i, _ := slices.BinarySearch(cumulative, (1-rng.Float64())*total)
	return int32(min(i, len(logits)-1))
}
