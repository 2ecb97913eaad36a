package lazy

import (
	"slices"

	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/internal/runner/machine"
	"idlemesh/gpu/kernel"
)

const (
	// maxTerms is the longest axis that one command reduces. A sum then has at most 256 terms in each of its lanes.
	maxTerms = 4096
	// reduceBlock is the length of the blocks of a longer axis. Blocks keep a sum accurate, and all cores busy.
	reduceBlock = 512
	// productBlock is the same for the inner axis of a matmul.
	productBlock = 4096
	// flopPerElement is the arithmetic that takes a device as long as a pass over one element in memory.
	flopPerElement = 64
)

// Reduce folds an axis that is not empty to length 1, with a function of the reduce kernel.
func (t *Tensor) Reduce(f kernel.Function, axis int) *Tensor {
	n := t.Shape()[axis]
	switch {
	case n == 1:
		return t
	case n <= maxTerms:
		return t.reduceOnce(f, axis)
	}
	block := blockLength(n, reduceBlock)
	partial := t.inBlocks(axis, block).reduceOnce(f, axis+1).Reshape(replaced(t.Shape(), axis, n/block)...)
	if rest := n % block; rest > 0 {
		partial = Concat(axis, partial, t.Range(axis, n-rest, n).reduceOnce(f, axis))
	}
	return partial.Reduce(f, axis)
}

// blockLength returns a length of at most limit. It prefers a divisor of n, because a remainder can cost a copy.
func blockLength(n, limit int) int {
	for length := limit; length >= limit/4; length-- {
		if n%length == 0 {
			return length
		}
	}
	return limit
}

// inBlocks splits an axis into the number of whole blocks and their length.
func (t *Tensor) inBlocks(axis, length int) *Tensor {
	count := t.Shape()[axis] / length
	return t.Range(axis, 0, count*length).Reshape(replaced(t.Shape(), axis, count, length)...)
}

// replaced returns a shape that has the given lengths in the place of one axis.
func replaced(shape []int, axis int, lengths ...int) []int {
	return slices.Concat(shape[:axis], lengths, shape[axis+1:])
}

func (t *Tensor) reduceOnce(f kernel.Function, axis int) *Tensor {
	compute := func(m *machine.Machine, in []*machine.Value) *machine.Value {
		order := layoutOf(in[0])
		x, at := order.enter(in[0]), slices.Index(order, axis)
		c := kernel.Command{Op: kernel.Reduce, Params: [10]uint32{kernel.ReduceFunction: f},
			M: uint32(array.Count(x.Shape[:at])), N: uint32(x.Shape[at]), K: uint32(array.Count(x.Shape[at+1:]))}
		return order.leave(m.Launch(c, replaced(x.Shape, at, 1), x))
	}
	return t.graph.computeHeavy(replaced(t.Shape(), axis, 1), t.Len(), compute, t)
}

// MatMul multiplies the matrices in the last two axes, and broadcasts over the others.
func (t *Tensor) MatMul(u *Tensor) *Tensor {
	left, right := len(t.Shape())-2, len(u.Shape())-2
	rows, depth, columns := t.Shape()[left], u.Shape()[right], u.Shape()[right+1]
	shape := append(array.Broadcast(t.Shape()[:left], u.Shape()[:right]), rows, columns)
	switch {
	case depth == 0:
		return t.graph.Full(0, shape...)
	case rows*columns == 1 && depth > productBlock: // A matmul would add these products on one core, without vectors.
		return t.Mul(u.swap(right, right+1)).Reduce(kernel.ReduceSum, len(shape)-1)
	case depth > 2*productBlock && rows*columns <= productBlock:
		return t.matMulInBlocks(u, shape)
	}
	compute := func(m *machine.Machine, in []*machine.Value) *machine.Value {
		if columns <= shortAxis && rows > shortAxis && (left+right == 0 || columns == 1 && left == right) { // See layoutFor.
			return m.MatMul(in[1].Move(-2, -1), in[0].Move(-2, -1), machine.Epilogue{}).Move(-2, -1)
		}
		return m.MatMul(in[0], in[1], machine.Epilogue{})
	}
	work := array.Count(shape) * (1 + 2*depth/flopPerElement)
	return t.graph.computeHeavy(shape, work, compute, t, u)
}

// matMulInBlocks computes a small product with a long inner axis as a batch of partial products (split-K).
func (t *Tensor) matMulInBlocks(u *Tensor, shape []int) *Tensor {
	left, right := len(t.Shape())-1, len(u.Shape())-2
	depth := t.Shape()[left]
	partial := t.inBlocks(left, productBlock).swap(left-1, left).MatMul(u.inBlocks(right, productBlock))
	product := partial.Reduce(kernel.ReduceSum, len(shape)-2).Reshape(shape...)
	if start := depth - depth%productBlock; start < depth {
		return product.Add(t.Range(left, start, depth).MatMul(u.Range(right, start, depth)))
	}
	return product
}

func (t *Tensor) swap(a, b int) *Tensor {
	axes := make([]int, len(t.Shape()))
	for i := range axes {
		axes[i] = i
	}
	axes[a], axes[b] = b, a
	return t.Transpose(axes...)
}
