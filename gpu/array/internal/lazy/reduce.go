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
	// productBlock is the length of the blocks into which a matmul's long inner axis is split.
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
	partial := t.inBlocks(axis, block).reduceOnce(f, axis+1).Reshape(Replaced(t.Shape(), axis, n/block)...)
	if rest := n % block; rest > 0 {
		partial = Concat(axis, partial, t.Range(axis, n-rest, n).reduceOnce(f, axis))
	}
	return partial.Reduce(f, axis)
}

// blockLength returns the length, at most limit, of the blocks for an axis of length n. It prefers a divisor of n,
// because a remainder can cost a copy.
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
	return t.Range(axis, 0, count*length).Reshape(Replaced(t.Shape(), axis, count, length)...)
}

// Replaced returns a shape that has the given lengths in the place of one axis.
func Replaced(shape []int, axis int, lengths ...int) []int {
	result := make([]int, len(shape)-1+len(lengths))
	copy(result, shape[:axis])
	copy(result[axis:], lengths)
	copy(result[axis+len(lengths):], shape[axis+1:])
	return result
}

func (t *Tensor) reduceOnce(f kernel.Function, axis int) *Tensor {
	compute := func(m *machine.Machine, in []*machine.Value) *machine.Value {
		if in[0].IsDense() {
			return reduceDense(m, f, in[0], axis)
		}
		order := layoutOf(in[0])
		return order.leave(reduceDense(m, f, m.Dense(order.enter(in[0])), slices.Index(order, axis)))
	}
	return t.graph.computeHeavy(Replaced(t.Shape(), axis, 1), t.Len(), compute, t)
}

func reduceDense(m *machine.Machine, f kernel.Function, x *machine.Value, axis int) *machine.Value {
	outer, n, inner := array.Count(x.Shape[:axis]), x.Shape[axis], array.Count(x.Shape[axis+1:])
	out := m.Empty(array.Float32, Replaced(x.Shape, axis, 1)...)
	c := kernel.Command{Op: kernel.Reduce, Dst: m.Address(out), A: m.Address(x),
		M: uint32(outer), N: uint32(n), K: uint32(inner), Params: [10]uint32{kernel.ReduceFunction: f}}
	m.Queue(&c, kernel.Cost{FLOP: uint64(outer * n * inner), Bytes: uint64(wordBytes * outer * (n + 1) * inner)})
	return out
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

// MatVec returns the product of t, a matrix or a vector, with the vector u. As in NumPy, a vector adds no axis to the
// result.
func (t *Tensor) MatVec(u *Tensor) *Tensor {
	shape, depth := t.shape[:len(t.shape)-1], u.len
	rows := array.Count(shape)
	if depth == 0 || depth > productBlock {
		return t.Reshape(rows, depth).MatMul(u.Reshape(depth, 1)).Reshape(shape...)
	}
	compute := func(m *machine.Machine, in []*machine.Value) *machine.Value {
		if len(shape) == 0 {
			return m.MatVec(in[0].Unsqueeze(0), in[1], shape)
		}
		return m.MatVec(in[0], in[1], shape)
	}
	return t.graph.computeHeavy(shape, t.len, compute, t, u)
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
