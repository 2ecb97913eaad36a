package tensor

import "idlemesh/gpu/kernel"

// This file has the elementwise and indexing operations of a Tape, each with its gradient rule. A rule must not change
// the gradient that it gets, because other values may share it.

var _, _ Ops = (*Recorder)(nil), (*Tape)(nil)

// Copy implements Ops.
func (t *Tape) Copy(dst, src Tensor) Tensor {
	return t.derive(t.ops.Copy(t.like(dst), src), t.needsGradient(src), func(grad Tensor) { t.accumulate(src, grad) })
}

// CopyColumns implements Ops.
func (t *Tape) CopyColumns(dst, src Tensor, first int) Tensor {
	return t.derive(t.ops.CopyColumns(t.like(dst), src, first), t.needsGradient(src), func(grad Tensor) {
		wide := t.zerosLike(src.Shaped(grad.Rows, src.Cols))
		t.ops.setColumns(wide, grad, first)
		t.accumulate(src, wide)
	})
}

// Zero implements Ops.
func (t *Tape) Zero(x Tensor) Tensor { return t.derive(t.zerosLike(x), false, nil) }

// Add implements Ops.
func (t *Tape) Add(x, y Tensor) Tensor {
	return t.derive(t.detach(t.ops.Add(x, y)), t.needsGradient(x, y), func(grad Tensor) {
		t.accumulate(x, grad)
		t.accumulate(y, grad)
	})
}

// Mul implements Ops.
func (t *Tape) Mul(x, y Tensor) Tensor {
	return t.derive(t.cheap(t.mul(x, y)), t.needsGradient(x, y), func(grad Tensor) {
		if t.needsGradient(x) {
			t.accumulate(x, t.mul(grad, y))
		}
		if t.needsGradient(y) {
			t.accumulate(y, t.mul(grad, x))
		}
	})
}

func (t *Tape) mul(x, y Tensor) Tensor { return t.detach(t.ops.Mul(x, y)) }

// AddRow implements Ops for a frozen row.
func (t *Tape) AddRow(x, row Tensor) Tensor {
	return t.derive(t.detach(t.ops.AddRow(x, row)), t.needsGradient(x), func(grad Tensor) { t.accumulate(x, grad) })
}

// MulRow implements Ops for a frozen row.
func (t *Tape) MulRow(x, row Tensor) Tensor {
	return t.derive(t.detach(t.ops.MulRow(x, row)), t.needsGradient(x), func(grad Tensor) {
		t.accumulate(x, t.detach(t.ops.MulRow(grad, row)))
	})
}

// ScaleRows implements Ops.
func (t *Tape) ScaleRows(dst, x, factors Tensor) Tensor {
	return t.derive(t.ops.ScaleRows(t.like(dst), x, factors), t.needsGradient(x, factors), func(grad Tensor) {
		if t.needsGradient(factors) {
			t.accumulate(factors, t.ops.reduce(kernel.ReduceSum, t.newValue(grad.Rows, 1), t.mul(grad, x), grad.Cols))
		}
		if t.needsGradient(x) {
			t.accumulate(x, t.ops.ScaleRows(t.like(grad), grad, factors))
		}
	})
}

// Softmax implements Ops.
func (t *Tape) Softmax(x Tensor) Tensor {
	y := t.detach(t.ops.Softmax(x))
	return t.derive(y, t.needsGradient(x), func(grad Tensor) {
		t.ops.record(kernel.SoftmaxBack, grad, y, grad)
		t.accumulate(x, t.detach(grad))
	})
}

// GELU implements Ops.
func (t *Tape) GELU(x Tensor) Tensor { return t.unary(kernel.GELUOf, x) }

// Sigmoid implements Ops.
func (t *Tape) Sigmoid(x Tensor) Tensor { return t.unary(kernel.Sigmoid, x) }

func (t *Tape) unary(f kernel.Function, x Tensor) Tensor {
	return t.derive(t.cheap(t.detach(t.ops.unary(f, x))), t.needsGradient(x), func(grad Tensor) {
		t.accumulate(x, t.timesDerivative(grad, f, x))
	})
}

// timesDerivative returns grad·f'(x).
func (t *Tape) timesDerivative(grad Tensor, f kernel.Function, x Tensor) Tensor {
	t.ops.record(kernel.UnaryBack, grad, x, grad).Params[kernel.UnaryFunction] = f
	return t.detach(grad)
}

// SigmoidGate implements Ops.
func (t *Tape) SigmoidGate(x, gate Tensor) Tensor {
	y := t.cheap(t.detach(t.ops.SigmoidGate(x, gate)))
	return t.derive(y, t.needsGradient(x, gate), func(grad Tensor) {
		t.accumulate(gate, t.timesDerivative(t.mul(grad, x), kernel.Sigmoid, gate))
		t.accumulate(x, t.detach(t.ops.SigmoidGate(grad, gate)))
	})
}

// SwiGLU implements Ops.
func (t *Tape) SwiGLU(gate, up Tensor) Tensor {
	y := t.cheap(t.detach(t.ops.SwiGLU(gate, up)))
	return t.derive(y, t.needsGradient(gate, up), func(grad Tensor) {
		both := t.newValue(2*grad.Rows, grad.Cols)
		t.ops.record(kernel.SwiGLUBack, both.Slice(0, grad.Rows), gate, up).C = grad.Operand
		t.accumulate(gate, both.Slice(0, grad.Rows))
		t.accumulate(up, both.Slice(grad.Rows, grad.Rows))
	})
}

// ClampedSwiGLU implements Ops.
func (t *Tape) ClampedSwiGLU(gate, up Tensor, alpha, limit float32) Tensor {
	y := t.cheap(t.detach(t.ops.ClampedSwiGLU(gate, up, alpha, limit)))
	return t.derive(y, t.needsGradient(gate, up), func(grad Tensor) {
		apply := func(e kernel.Expr, x, y, z Tensor) Tensor { return t.detach(t.ops.apply(e, x, y, z)) }
		within := func(x kernel.Expr) kernel.Expr { return x.Combine(kernel.LessOrEqual, kernel.Constant(limit)) }
		// With s = alpha·g, the activation is swish(s)/alpha·(u + 1).
		scale := argX.Combine(kernel.Least, kernel.Constant(limit)).Mul(kernel.Constant(alpha))
		s := apply(scale, gate, Tensor{}, Tensor{})

		byUp := argX.Mul(within(argY)).Mul(clamp(argZ, limit).Add(kernel.Constant(1)))
		t.accumulate(gate, t.timesDerivative(apply(byUp, grad, gate, up), kernel.SwishOf, s))

		byGate := argX.Mul(argY.Apply(kernel.SwishOf)).Div(kernel.Constant(alpha)).Mul(within(argZ.Apply(kernel.Abs)))
		t.accumulate(up, apply(byGate, grad, s, up))
	})
}

// RMSNorm implements Ops.
func (t *Tape) RMSNorm(dst, x, weight Tensor, epsilon float64) Tensor {
	y := t.cheap(t.detach(t.ops.RMSNorm(dst, x, weight, epsilon)))
	return t.derive(y, t.needsGradient(x, weight), func(grad Tensor) {
		gradX, gradWeight := t.rmsNormGradients(grad, x, weight, epsilon)
		t.accumulate(x, gradX)
		t.accumulate(weight, gradWeight)
	})
}

// rmsNormGradients leaves gradWeight undefined if the weight is frozen.
func (t *Tape) rmsNormGradients(grad, x, weight Tensor, epsilon float64) (gradX, gradWeight Tensor) {
	both := t.newValue(grad.Rows+1, grad.Cols)
	c := t.ops.record(kernel.RMSNormBack, both.Slice(0, grad.Rows), x, weight)
	if !t.needsGradient(weight) && t.Kernels.Has(kernel.RMSNormBackData) {
		c.Op = kernel.RMSNormBackData
	}
	c.C = grad.Operand
	c.Params[kernel.NormEpsilon] = bits(epsilon)
	return both.Slice(0, grad.Rows), both.Row(grad.Rows)
}

// Gather implements Ops.
func (t *Tape) Gather(dst, table, indices Tensor) Tensor {
	return t.derive(t.ops.Gather(t.like(dst), table, indices), t.needsGradient(table), func(grad Tensor) {
		if t.isParameter(table) {
			t.ops.ScatterAdd(t.gradient(table), grad, indices)
		} else {
			t.accumulate(table, t.ops.ScatterAdd(t.zerosLike(table), grad, indices))
		}
	})
}

// ScatterAdd implements Ops.
func (t *Tape) ScatterAdd(table, src, indices Tensor) Tensor {
	y := t.ops.ScatterAdd(t.ops.Copy(t.like(table), table), src, indices)
	return t.derive(y, t.needsGradient(table, src), func(grad Tensor) {
		t.accumulate(table, grad)
		t.accumulate(src, t.ops.Gather(t.like(src), grad, indices))
	})
}

// TopK implements Ops. The choice of the elements has no gradient.
func (t *Tape) TopK(values, indices, x Tensor) (topValues, topIndices Tensor) {
	values, indices = t.ops.TopK(t.like(values), t.like(indices), x)
	return t.derive(values, t.needsGradient(x), func(grad Tensor) {
		columns := t.like(values)
		t.ops.Convert(columns, indices)
		// Each of a row's k elements gets a row of its own, in which only its column is not zero.
		oneHot := argX.Combine(kernel.Equal, argY).Mul(argZ)
		spread := t.evaluate(oneHot, stack(columns, values.Cols, 1), stack(t.numbers(x.Cols), 1, x.Cols),
			stack(grad, values.Cols, 1))
		t.accumulate(x, t.ops.reduce(kernel.ReduceSum, t.like(x), spread.tensor(), values.Cols))
	}), indices
}

// GroupBy implements Ops.
func (t *Tape) GroupBy(groups, sorted, keys, values Tensor) (sortedKeys, sortedValues Tensor) {
	groups, sorted = t.ops.GroupBy(t.like(groups), t.like(sorted), keys, values)
	return groups, t.derive(sorted, t.needsGradient(values), func(grad Tensor) {
		// With one key in each row, the same sort tells which element each sorted value came from.
		n := keys.elements()
		origins, _ := t.ops.GroupBy(t.like(groups), t.like(grad), keys.Reshape(1), grad)
		unsorted := t.zerosLike(values.Reshape(1))
		t.accumulate(values, t.ops.ScatterAdd(unsorted, grad.Reshape(1), origins.Slice(n, n)))
	})
}
