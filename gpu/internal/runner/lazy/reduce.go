package lazy

import (
	"math"

	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/kernel"
)

const (
	// maxTerms is the longest axis that one command reduces. A sum then has at most 256 terms in each of its lanes.
	maxTerms = 4096
	// reduceBlock is the length of the blocks of a longer axis. Blocks keep a sum accurate, and all cores busy.
	reduceBlock = 512
)

// along returns the command of a kernel that sees a dense tensor as the axes before one, that axis, and those after it.
func along(op kernel.Op, shape []int, axis int) kernel.Command {
	return kernel.Command{
		Op: op, M: uint32(array.Count(shape[:axis])), N: uint32(shape[axis]), K: uint32(array.Count(shape[axis+1:])),
	}
}

// Reduce folds an axis that is not empty to length 1, with a function of array_reduce. The result has the given
// register type.
func (t *Tensor) Reduce(f kernel.Function, axis int, dtype kernel.DType) *Tensor {
	n := t.Shape()[axis]
	switch {
	case n == 1:
		return t.Cast(dtype)
	case n <= maxTerms:
		return t.reduceOnce(f, axis, dtype)
	}
	block := blockLength(n, reduceBlock)
	partial := t.inBlocks(axis, block).reduceOnce(f, axis+1, dtype).Reshape(Replaced(t.Shape(), axis, n/block)...)
	if rest := n % block; rest > 0 {
		partial = Concat(axis, partial, t.Range(axis, n-rest, n).reduceOnce(f, axis, dtype))
	}
	return partial.Reduce(f, axis, dtype)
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

func (t *Tensor) reduceOnce(f kernel.Function, axis int, dtype kernel.DType) *Tensor {
	return t.graph.computeHeavy(dtype, Replaced(t.Shape(), axis, 1), t.Len(), func(g *Graph, in []*value) *value {
		return g.inLayout(in[0], axis, func(x *value, axis int) *value {
			c, out := along(kernel.ArrayReduce, x.shape, axis), g.empty(dtype, Replaced(x.shape, axis, 1))
			c.Params[kernel.ArrayFunction] = f
			if dtype == kernel.F32 && x.dtype() == dtype { // The kernel reduce is tuned for every device.
				c.Op = kernel.Reduce
				c.Params[kernel.ReduceFunction] = [...]kernel.Function{
					kernel.Plus: kernel.ReduceSum, kernel.Times: kernel.ReduceProduct, kernel.Least: kernel.ReduceMin,
					kernel.Most: kernel.ReduceMax,
				}[f]
			}
			g.launch(c, out, x)
			return out
		})
	}, t)
}

// Scan returns the running results of a function of array_scan along an axis, for a register type.
//
// A long axis is scanned in blocks. The total of the earlier blocks is then the very number that the previous block
// ends with, so a running sum never moves against the sign of a term.
func (t *Tensor) Scan(f kernel.Function, axis int) *Tensor {
	n := t.shape[axis]
	if n <= maxTerms || t.len == 0 {
		return t.scanOnce(f, axis)
	}
	length := max(blockLength(n, maxTerms), (n-1)/kernel.MaxTerms+1)
	blocks := (n-1)/length + 1
	padded := Concat(axis, t, t.graph.Zeros(t.dtype, Replaced(t.shape, axis, blocks*length-n)...))
	inner := padded.inBlocks(axis, length).scanOnce(f, axis+1)
	ends := inner.Range(axis+1, length-1, length).scanOnce(f, axis)
	first := inner.Slice(axis, Stride{0, 1, 1}, Stride{0, 1, 1}) // Repeating an element changes no extreme.
	switch {
	case f == kernel.Plus && t.dtype.IsFloat():
		first = t.graph.Float(t.dtype, math.Copysign(0, -1), first.shape...)
	case f == kernel.Plus:
		first = t.graph.Zeros(t.dtype, first.shape...)
	case f == kernel.Times:
		first = t.graph.Integer(t.dtype, 1, first.shape...)
	}
	earlier := Concat(axis, first, ends.Range(axis, 0, blocks-1))
	return earlier.Combine(f, inner).Reshape(padded.shape...).Range(axis, 0, n)
}

func (t *Tensor) scanOnce(f kernel.Function, axis int) *Tensor {
	return t.graph.compute(t.dtype, t.shape, func(g *Graph, in []*value) *value {
		return g.inLayout(in[0], axis, func(x *value, axis int) *value {
			c, out := along(kernel.ArrayScan, x.shape, axis), x
			c.Params[kernel.ArrayFunction] = f
			if !g.canOverwrite(x) {
				out = g.empty(x.dtype(), x.shape)
			}
			g.launch(c, out, x)
			return out
		})
	}, t)
}
