package array

import (
	"slices"

	"idlemesh/gpu/array/internal/own"
	host "idlemesh/gpu/internal/runner/array"
)

// fold reduces each block of own.BlockLen elements along an axis of the wide array a. If isRunning is set, it computes
// a prefix scan instead, and the axis must be no longer than one block.
func (a *Array) fold(op own.Op, axis int, isRunning bool) *Array {
	shape := a.shape()
	n, inner := shape[axis], count(shape[axis+1:])
	if !isRunning {
		shape = replaced(shape, axis, ceilDiv(n, own.BlockLen))
	}
	kernel := a.kernelFor(own.FoldUint32, own.FoldInt64, own.FoldUint64, own.FoldFloat64)
	return a.wide.run(kernel, Iota(shape...), a, op, n, inner, isRunning)[0]
}

// matMulWide multiplies the matrices in the last two axes of two wide arrays of one type.
func matMulWide(a, b *Array) *Array {
	rows, depth, columns := a.Dim(-2), a.Dim(-1), b.Dim(-1)
	switch {
	case rows == 1 || columns == 1: // A kernel would have too few items, and these products take little memory.
		return a.ExpandDims(-1).Mul(b.ExpandDims(-3)).Sum(-2).as(a.dtype)
	case depth > own.DotLen:
		half := depth / 2
		first := matMulWide(a.Slice(-1, 0, half), b.Slice(-2, 0, half))
		return first.Add(matMulWide(a.Slice(-1, half, End), b.Slice(-2, half, End)))
	}
	batch := host.Broadcast(a.shape()[:a.rank()-2], b.shape()[:b.rank()-2])
	shape := func(rows, columns int) []int { return slices.Concat(batch, []int{rows, columns}) }
	left, right := a.BroadcastTo(shape(rows, depth)...), b.BroadcastTo(shape(depth, columns)...)
	kernel := a.kernelFor(own.DotUint32, own.DotInt64, own.DotUint64, own.DotFloat64)
	return a.wide.run(kernel, Iota(shape(rows, columns)...), left, right, rows, depth, columns)[0]
}
