package tensor

import "idlemesh/gpu/kernel"

// eachSequence calls do with the rows of consecutive sequences that have the given lengths.
func eachSequence(lengths []int, do func(first, n int)) {
	first := 0
	for _, n := range lengths {
		do(first, n)
		first += n
	}
}

// CausalConv applies a depthwise causal convolution and SiLU to x, whose rows are whole sequences of the given lengths.
// Each sequence starts from a state of zeros. The filter is frozen, so only x gets a gradient.
func (t *Tape) CausalConv(x, filter Tensor, lengths []int) Tensor {
	y, state := t.like(x), t.newValue(filter.Rows-1, x.Cols)
	eachSequence(lengths, func(first, n int) {
		t.ops.CausalConv(y.Slice(first, n), x.Slice(first, n), filter, t.ops.Zero(state))
	})
	// eachTap calls do for the rows that a tap of the filter connects.
	eachTap := func(do func(input, output, n int, weights Tensor)) {
		eachSequence(lengths, func(first, n int) {
			for lag := range min(n, filter.Rows) {
				do(first, first+lag, n-lag, filter.Row(filter.Rows-1-lag))
			}
		})
	}
	return t.derive(y, t.needsGradient(x), func(grad Tensor) {
		addWeighted := argX.Add(argY.Mul(argZ))
		sums := t.zerosLike(x)
		eachTap(func(input, output, n int, weights Tensor) {
			t.ops.apply(addWeighted, sums.Slice(output, n), x.Slice(input, n), weights)
		})
		gradSums := t.timesDerivative(grad, kernel.SwishOf, sums)
		gradX := t.zerosLike(x)
		eachTap(func(input, output, n int, weights Tensor) {
			t.ops.apply(addWeighted, gradX.Slice(input, n), gradSums.Slice(output, n), weights)
		})
		t.accumulate(x, gradX)
	})
}

// DeltaRule activates the gates and runs the gated delta rule over qkv, whose rows are whole sequences of the given
// lengths. It returns a new tensor with the shape of dst. The gates' Bias and Rate are frozen.
//
// The sequences run as one. The first token of each has a decay of zero, which erases the state of the one before.
func (t *Tape) DeltaRule(dst, qkv Tensor, g DeltaGates, lengths []int) Tensor {
	rows, headDim := dst.Rows, dst.Cols/g.Alpha.Cols
	both, own := t.newValue(2*rows, g.Alpha.Cols), g
	own.Alpha = t.ops.Copy(both.Slice(0, rows), g.Alpha)
	own.Beta = t.ops.Copy(both.Slice(rows, rows), g.Beta)
	t.ops.ActivateGates(own)
	eachSequence(lengths, func(first, _ int) { t.ops.Zero(own.Alpha.Row(first)) })
	y, state := t.like(dst), t.ops.Zero(t.newValue(dst.Cols, headDim))
	for first := 0; first < rows; first += kernel.MaxDeltaTokens {
		n := min(kernel.MaxDeltaTokens, rows-first)
		t.ops.DeltaRule(y.Slice(first, n), qkv.Slice(first, n), own.Alpha.Slice(first, n), own.Beta.Slice(first, n), state)
	}
	return t.derive(y, t.needsGradient(qkv, g.Alpha, g.Beta), func(grad Tensor) {
		const logOfZero = -200 // The kernels' exp gives exactly zero for this.
		logDecays := t.detach(t.ops.apply(logDecay, g.Alpha, g.Bias, g.Rate))
		eachSequence(lengths, func(first, _ int) { t.ops.fill(logDecays.Row(first), logOfZero) })
		betas := t.detach(t.ops.Sigmoid(g.Beta))
		gradQKV, gradLogDecays, gradBetas := t.deltaRuleGradients(grad, qkv, logDecays, betas)

		t.accumulate(qkv, gradQKV)
		biased := t.detach(t.ops.AddRow(g.Alpha, g.Bias))
		t.accumulate(g.Alpha, t.timesDerivative(t.ops.MulRow(gradLogDecays, g.Rate), kernel.Softplus, biased))
		t.accumulate(g.Beta, t.timesDerivative(gradBetas, kernel.Sigmoid, g.Beta))
	})
}
