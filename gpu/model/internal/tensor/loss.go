package tensor

import "idlemesh/gpu/kernel"

// CrossEntropyOptions describe the loss of a language model.
type CrossEntropyOptions struct {
	// Logits records the logits of some rows, and gets at most RowsAtOnce of them.
	Logits     func(rows Tensor) Tensor
	RowsAtOnce int
	// Targets has an int32 for each row. A row whose target is negative has no loss.
	Targets Tensor
	// Scale multiplies the sum of the losses to give what is minimized. Zero means that no gradient is wanted.
	Scale float64
}

// CrossEntropy returns the loss of each row of x, and starts the backward pass. It takes the gradient of each part of
// the logits back to x at once, so the logits of all rows are never in memory together.
func (t *Tape) CrossEntropy(x Tensor, o CrossEntropyOptions) Tensor {
	losses := t.newValue(x.Rows, 1)
	t.finish()
	for first := 0; first < x.Rows; first += o.RowsAtOnce {
		n, rules := min(o.RowsAtOnce, x.Rows-first), len(t.rules)
		logits, targets := o.Logits(x.Slice(first, n)), o.Targets.Slice(first, n)
		t.ops.record(kernel.CrossEntropy, logits, logits, targets).Dst = losses.Slice(first, n).Operand
		if o.Scale != 0 {
			t.ops.record(kernel.CrossEntropyBack, logits, logits, targets).Params[kernel.CrossEntropyScale] = bits(o.Scale)
			t.accumulate(logits, t.detach(logits))
		}
		t.applyRules(rules)
	}
	return losses
}

// Pairs assigns the rows of a loss to pairs of a chosen and a rejected reply.
type Pairs struct {
	Count int
	// Of has the int32 number of each row's pair. Weights has β for a row of a chosen reply, and -β otherwise.
	Of, Weights Tensor
}

// PreferenceLoss returns the loss of direct preference optimization (DPO) for each pair. The policy's losses are those
// that CrossEntropy has returned for x, and the reference's are constants. The sum of the results takes the place of
// the sum of the policy's losses in the backward pass, provided that the logits have no parameters.
func (t *Tape) PreferenceLoss(x, policy, reference Tensor, p Pairs) Tensor {
	excess, dense := t.like(policy), [4]int{1}
	t.ops.binary(kernel.Minus, excess, policy, reference, [4]int{policy.Rows, 1, 1, 1}, dense, dense)
	// A pair's loss is -log sigmoid(margin), which is softplus(-margin).
	negativeMargins := t.ops.ScatterAdd(t.ops.Zero(t.newValue(p.Count, 1)), t.ops.Mul(excess, p.Weights), p.Of)
	losses := t.detach(t.ops.unary(kernel.Softplus, negativeMargins))
	if grad := t.gradient(x); grad.Exists() {
		slopes := t.ops.Gather(t.like(policy), t.detach(t.ops.Sigmoid(negativeMargins)), p.Of)
		t.setGradient(x, t.ops.ScaleRows(t.like(grad), grad, t.ops.Mul(slopes, p.Weights)))
	}
	t.finish()
	return losses
}

// Sum writes the sum of the elements of x to the single element of dst, which is device memory.
func (t *Tape) Sum(dst, x Tensor) {
	t.ops.Sum(dst, x)
	t.finish()
}
