package tensor

import (
	"math"

	"idlemesh/gpu/kernel"
)

// ClipNorm scales x down so that its norm is at most the limit. It overwrites the single element of scratch.
func (r *Recorder) ClipNorm(x, scratch Tensor, limit float64) {
	r.reduce(kernel.ReduceSquares, scratch.Shaped(1, 1), x, x.elements())
	r.record(kernel.ClipNorm, x, x, scratch).Params[kernel.ClipNormLimit] = bits(limit)
}

// AdamWOptions are the hyperparameters of one step of AdamW.
type AdamWOptions struct {
	Step                               int // counted from 1
	Rate, Beta1, Beta2, Epsilon, Decay float64
}

// AdamW updates parameters and their moments, which are the first moments of all followed by the second.
func (r *Recorder) AdamW(parameters, gradients, moments Tensor, o AdamWOptions) {
	c := r.record(kernel.AdamW, parameters, gradients, Tensor{})
	c.C = moments.Operand
	c.Params = [10]uint32{
		kernel.AdamWRate:        bits(o.Rate),
		kernel.AdamWBeta1:       bits(o.Beta1),
		kernel.AdamWBeta2:       bits(o.Beta2),
		kernel.AdamWEpsilon:     bits(o.Epsilon),
		kernel.AdamWDecay:       bits(o.Decay),
		kernel.AdamWCorrection1: bits(1 - math.Pow(o.Beta1, float64(o.Step))),
		kernel.AdamWCorrection2: bits(1 - math.Pow(o.Beta2, float64(o.Step))),
	}
}
