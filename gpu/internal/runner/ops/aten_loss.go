package ops

import (
	"iter"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/internal/runner/machine"
	"idlemesh/gpu/kernel"
)

// The operators in this file return the sum of the cross-entropies of a matrix's rows, followed by the gradients of
// that sum. The backward pass only scales those, so it needs no logits. The argument target has each row's class, or
// the attribute ignore_index for a row that does not count.

// These sizes decide the order of the sums, so they are the same for every target.
const (
	maxLogits    = 1 << 25 // in one part, unless it then has too few rows for an efficient matmul
	minLogitRows = 512
	// classBlockLen is the number of rows of the weights that one matmul reads, and that are widened at a time.
	classBlockLen = 16 * kernel.ChainLength
)

func crossEntropyOperators() []operator {
	return []operator{
		{"CrossEntropy", func(c *call) []*value {
			loss, gradient := c.crossEntropy(c.real(c.arg("logits")).Donate(), c.arg("target"), c.wants(1))
			return []*value{loss, gradient}
		}},
		{"LinearCrossEntropy", linearCrossEntropy},
	}
}

// crossEntropy returns the loss of some rows, and optionally its gradient, which may overwrite the logits.
func (c *call) crossEntropy(logits, target *value, wantsGradient bool) (loss, gradient *value) {
	if logits.Rank() != 2 || logits.Len() == 0 || logits.Dim(1) > maxExact || target.Type.IsFloat() ||
		target.Len() != logits.Dim(0) {
		abort.Errorf("logits of shape %v do not match targets %v%v", logits.Shape, target.Type, target.Shape)
	}
	rows, classes, ignored := logits.Dim(0), logits.Dim(1), int64(c.Int("ignore_index", -100))
	found := c.Compute(func(in []*array.Array) []*array.Array {
		positions, labels := array.New(array.Int64, rows, 1), array.New(array.Float32, rows, 1)
		for row, class := range in[0].I {
			switch {
			case class == ignored:
				labels.F[row] = -1
			case class < 0 || class >= int64(classes):
				abort.Errorf("target %d is out of range for %d classes", class, classes)
			default:
				positions.I[row], labels.F[row] = int64(row*classes)+class, float32(class)
			}
		}
		return []*array.Array{positions, labels}
	}, target)
	positions, labels := found[0], found[1]

	// The target's probability can underflow, but the largest cannot. It is the reciprocal of the softmax's divisor.
	const classAxis = 1 << 1
	gap := c.sub(c.max(logits, classAxis), c.Gather(c.Reshape(logits, rows*classes), 0, positions))
	probabilities := c.Softmax(kernel.Softmax, logits)
	counts := number(0).Combine(kernel.LessOrEqual, x1)
	losses := c.Express(counts.Select(x0.Sub(x2.Apply(kernel.Log)), number(0)),
		gap, labels, c.max(probabilities, classAxis))
	loss = c.Reshape(c.sum(losses, axesFrom(losses, 0)))
	if !wantsGradient {
		return loss, nil
	}
	minusOneHot := x0.Sub(x1.Combine(kernel.Equal, x2))
	return loss, c.Express(minusOneHot.Mul(counts), probabilities.Donate(), labels, c.Iota(classes))
}

// linearCrossEntropy takes input [rows, width], weight [classes, width] and an optional bias in place of the logits, of
// which it holds only some rows at a time. It returns the loss and the gradients of these three.
func linearCrossEntropy(c *call) []*value {
	x, weight, bias, target := c.arg("input"), c.arg("weight"), c.optionalArg("bias"), c.arg("target")
	if x.Rank() != 2 || weight.Rank() != 2 || x.Dim(1) != weight.Dim(1) || x.Len() == 0 || weight.Len() == 0 ||
		target.Len() != x.Dim(0) {
		abort.Errorf("shapes %v, %v and %v do not match", x.Shape, weight.Shape, target.Shape)
	}
	x, target = c.Matrix(x), c.exact(target)
	classes, wantsGradient := weight.Dim(0), c.wants(1) || c.wants(2) || c.wants(3)
	var loss, gradX, gradWeight, gradBias *value
	if c.wants(1) {
		gradX = c.Empty(array.Float32, x.Shape...)
	}
	if c.wants(2) {
		gradWeight = c.Empty(array.Float32, weight.Shape...)
	}
	var scaled kernel.Op
	for _, isComputed := range []bool{true, gradX != nil, gradWeight != nil} {
		if isComputed {
			scaled = c.layerKernel(x, weight.Move(0, 1))
		}
	}
	for first, count := range c.Parts(x.Dim(0), 1, max(minLogitRows, maxLogits/classes)) {
		rows := span{first, count}
		logits := c.Empty(array.Float32, count, classes)
		for block := range c.classBlocks(classes, scaled) {
			e := machine.Epilogue{Scaled: scaled}
			if bias != nil {
				e.Bias = block.of(bias, 0)
			}
			c.MatMulInto(block.of(logits, 1), rows.of(x, 0), block.of(weight, 0).Move(0, 1), e)
		}
		part, gradient := c.crossEntropy(logits.Donate(), rows.of(target, 0), wantsGradient)
		loss = c.accumulate(loss, part)
		for block := range c.classBlocks(classes, scaled) {
			if gradX != nil {
				e := machine.Epilogue{Accumulate: block.start > 0, Scaled: scaled}
				c.MatMulInto(rows.of(gradX, 0), block.of(gradient, 1), block.of(weight, 0), e)
			}
			if gradWeight != nil {
				e := machine.Epilogue{Accumulate: first > 0, Scaled: scaled}
				c.MatMulInto(block.of(gradWeight, 0), block.of(gradient, 1).Move(0, 1), rows.of(x, 0), e)
			}
		}
		if c.wants(3) {
			gradBias = c.accumulate(gradBias, c.Reshape(c.sum(gradient, 1), classes))
		}
	}
	c.release(loss, gradBias)
	return []*value{loss, gradX, gradWeight, gradBias}
}

// classBlocks yields the blocks of classes. Values that the loop's body creates last only for their iteration.
func (c *call) classBlocks(classes int, scaled kernel.Op) iter.Seq[span] {
	length := classBlockLen
	if scaled != 0 { // Each block quantizes the other operand again, and the weights need no widening.
		length *= 4 / scaled.IntegerBytes()
	}
	return func(yield func(span) bool) {
		for i := range c.Parts(ceilDiv(classes, length), 1, 1) {
			start := i * length
			if !yield(span{start, min(length, classes-start)}) {
				return
			}
		}
	}
}

// accumulate adds a term to a total, which may be nil. It moves the caller's reference from the old total to the new
// one.
func (c *call) accumulate(total, term *value) *value {
	if total != nil {
		term = c.add(total, term)
	}
	return c.replace([]*value{total}, []*value{term})[0]
}
