package tensor

import (
	"math"

	"idlemesh/gpu/kernel"
)

// LayerNorm writes each row of x to dst with a mean of zero and a variance of one, times weight plus bias.
func (r *Recorder) LayerNorm(dst, x, weight, bias Tensor, epsilon float64) {
	c := r.record(kernel.LayerNorm, dst, x, weight)
	c.C = bias.Operand
	c.Params[kernel.NormEpsilon] = bits(epsilon)
}

// ExactGELU computes x = x·Φ(x) with the error function, where GELU uses the tanh approximation. It overwrites
// scratch, which has the shape of x.
func (r *Recorder) ExactGELU(x, scratch Tensor) {
	unary := func(from Tensor, f kernel.Function, p, q float64) { r.unaryWith(f, scratch, from, p, q) }
	// The unary kernel has no scaling. Two leaky ReLUs with a negation between them give -x/√2, and erf is odd.
	unary(x, kernel.LeakyReLU, 1/math.Sqrt2, 0)
	unary(scratch, kernel.Neg, 0, 0)
	unary(scratch, kernel.LeakyReLU, 1/math.Sqrt2, 0)
	unary(scratch, kernel.Erf, 0, 0)
	unary(scratch, kernel.HardSigmoid, -0.5, 0.5)
	r.Mul(x, scratch)
}

// CrossAttention attends from every row of q to all rows of keys and values.
func (r *Recorder) CrossAttention(dst, q, keys, values Tensor, o AttentionOptions) {
	c := r.attention(kernel.Attention, dst, q, keys, values, 0, o)
	c.Flags = 0
	c.Params[kernel.AttentionRows] = uint32(keys.Rows)
}
