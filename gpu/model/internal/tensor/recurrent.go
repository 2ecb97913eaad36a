package tensor

import "idlemesh/gpu/kernel"

// CausalConv applies a depthwise causal convolution and SiLU to the rows of x. The filter has a row for each tap. The
// state holds the rows before x, and is updated.
func (r *Recorder) CausalConv(dst, x, filter, state Tensor) {
	c := r.record(kernel.CausalConv, dst, x, filter)
	c.K, c.C = uint32(filter.Rows), state.Operand
}

// DeltaGates holds what determines the gates of the delta rule. Each tensor has a column for each value head.
type DeltaGates struct {
	// A head's state decays by exp(Rate·softplus(Alpha + Bias)) with each token. Bias and Rate have one row.
	Alpha, Bias, Rate Tensor
	// A token updates the state with the weight sigmoid(Beta).
	Beta Tensor
}

// logDecay is the logarithm of a token's decay, for the operands Alpha, Bias and Rate.
var logDecay = argX.Add(argY).Apply(kernel.Softplus).Mul(argZ)

// ActivateGates replaces Alpha with the decays, and Beta with the weights of the updates.
func (r *Recorder) ActivateGates(g DeltaGates) {
	r.apply(logDecay.Apply(kernel.Exp), g.Alpha, g.Bias, g.Rate)
	r.Sigmoid(g.Beta)
}

// DeltaRule runs the gated delta rule over the rows of qkv, and updates the state. The gates decay and beta come from
// ActivateGates, and beta must lie behind decay in the same buffer.
func (r *Recorder) DeltaRule(dst, qkv, decay, beta, state Tensor) {
	headDim := dst.Cols / decay.Cols
	c := r.record(kernel.DeltaRule, dst, qkv, decay)
	c.N, c.K, c.L = uint32(decay.Cols), uint32(headDim), uint32((qkv.Cols-dst.Cols)/2/headDim)
	c.C = state.Operand
	c.Params[kernel.DeltaRuleBetaIndex] = uint32((beta.Offset - decay.Offset) / 4)
}
