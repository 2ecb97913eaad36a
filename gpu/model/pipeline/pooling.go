package pipeline

import (
	"math"
	"slices"
)

// Poolings returns the ways to turn the hidden states of a text into one vector, named as in sentence-transformers.
func Poolings() []string {
	return []string{"mean", "cls", "max", "lasttoken", "weightedmean", "mean_sqrt_len_tokens"}
}

// pool reduces the hidden states of a text, without its padding, to a vector of the given width.
func pool(mode string, states []float32, width int) []float32 {
	switch mode {
	case "cls":
		return slices.Clone(states[:width])
	case "lasttoken":
		return slices.Clone(states[len(states)-width:])
	case "max":
		v := slices.Clone(states[:width])
		for i, x := range states {
			v[i%width] = max(v[i%width], x)
		}
		return v
	}
	v, weight, total := make([]float32, width), float32(1), float32(0)
	for row := range slices.Chunk(states, width) {
		for i, x := range row {
			v[i] += weight * x
		}
		total += weight
		if mode == "weightedmean" {
			weight++
		}
	}
	if mode == "mean_sqrt_len_tokens" {
		total = float32(math.Sqrt(float64(total)))
	}
	return divide(v, total)
}

func normalize(v []float32) []float32 {
	sum := 0.0
	for _, x := range v {
		sum += float64(x) * float64(x)
	}
	return divide(v, float32(max(math.Sqrt(sum), 1e-12)))
}

func divide(v []float32, by float32) []float32 {
	for i := range v {
		v[i] /= by
	}
	return v
}
