package fourier

import (
	"idlemesh/gpu/array/internal/lazy"
	"idlemesh/gpu/kernel"
)

// earlyStageWeights returns a matrix for each frequency that the stages before the given one keep. For an inverse, the
// matrices are the transposes of the forward ones.
func (r realPlan) earlyStageWeights(stage int) *lazy.Tensor {
	return r.cached(realKey{r.Transform, "early stage", stage}, func() *lazy.Tensor {
		weights := r.stage(Transform{N: r.N}, r.radices[:stage], r.radices[stage])
		if stage == 0 {
			weights = weights.Range(1, 0, r.keptDigits()).Range(3, 0, 1) // The input has no imaginary part.
		} else {
			weights = weights.Range(0, 0, weights.Shape()[0]/r.radices[0]*r.keptDigits())
		}
		done, outputs := weights.Shape()[0], 2*weights.Shape()[1]
		depth := weights.Len() / (done * outputs)
		factors := r.graph.Upload(r.outputFactors(stage, done*outputs/2), done, outputs, 1)
		weights = weights.Reshape(done, outputs, depth).Mul(factors)
		if r.Inverse { // Flattening copies the view, so that no matmul has to transpose it.
			return weights.Transpose(0, 2, 1).Reshape(weights.Len()).Reshape(done, depth, outputs)
		}
		return weights
	})
}

// outputFactors returns a factor for the real and the imaginary part of each frequency that an early stage computes.
func (r realPlan) outputFactors(stage, frequencies int) []float32 {
	factors := make([]float32, 0, 2*frequencies)
	for position := range frequencies {
		re, im := float32(1), float32(1)
		// If the first digit of a frequency k is zero or half of the radix, the stages keep both k and -k. The inverse
		// halves them, because it would otherwise count each of them twice.
		if r.Inverse && stage == 0 && 2*position%r.radices[0] == 0 {
			re, im = 0.5, 0.5
		}
		// A frequency in the upper half of the span stands for its negative, whose value is the conjugate.
		if stage == len(r.radices)-1 && r.frequencyAt(position) > r.span/2 {
			im = -im
		}
		factors = append(factors, re, im)
	}
	return factors
}

// lastStageWeights returns a matrix for each half of the span, whose rows are the parts and then the last digit of
// frequency. For a frequency k in the upper half, the stage reads the vector of span-k instead. The matrix for that
// half therefore conjugates its input, and uses the butterfly's row for the next digit.
func (r realPlan) lastStageWeights() *lazy.Tensor {
	return r.cached(realKey{r.Transform, "last stage", 0}, func() *lazy.Tensor {
		butterfly, digits := r.stage(Transform{N: r.N}, nil, r.last), r.lastDigits()
		lower, shifted := butterfly.Range(1, 0, digits), butterfly.Range(1, 1, digits+1)
		upper := lazy.Concat(3, shifted.Range(3, 0, 1), shifted.Range(3, 1, 2).Apply(kernel.Neg))
		return lazy.Concat(0, lower, upper).Transpose(0, 2, 1, 3, 4).Reshape(2, 1, 2*digits, 2*r.last).Scale(r.Scale)
	})
}
