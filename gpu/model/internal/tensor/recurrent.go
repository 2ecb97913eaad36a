package tensor

import "idlemesh/gpu/kernel"

// CausalConv applies a depthwise causal convolution and SiLU to the rows of x. The filter has a row for each tap. The
// state holds the rows before x, and is updated.
func (r *Recorder) CausalConv(dst, x, filter, state Tensor) {
	c := r.record(kernel.CausalConv, dst, x, filter)
	c.K, c.C = uint32(filter.Rows), state.Operand
}

// DeltaRule runs the gated delta rule over the rows of qkv, and updates the state. The gates decay and beta have a column
// for each value head, and beta must lie behind decay in the same buffer.
func (r *Recorder) DeltaRule(dst, qkv, decay, beta, state Tensor) {
	c, headDim := r.record(kernel.DeltaRule, dst, qkv, decay), dst.Cols/decay.Cols
	c.N, c.K, c.L = uint32(decay.Cols), uint32(headDim), uint32((qkv.Cols-dst.Cols)/2/headDim)
	c.C, c.Params[0] = state.Operand, uint32((beta.Offset-decay.Offset)/4)
}
