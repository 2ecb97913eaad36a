package array

import (
	"idlemesh/gpu/internal/runner/abort"
	host "idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/internal/runner/lazy"
	"idlemesh/gpu/kernel"
)

// A bilinearFunc returns sums of products of one element of x and one of y, as a matmul or a convolution does.
type bilinearFunc func(x, y *lazy.Tensor) *lazy.Tensor

// of applies f to arrays of any type. Each element of the result is a sum of the given number of products.
func (f bilinearFunc) of(a, b *Array, terms int) *Array {
	t := resultType(a, b)
	switch {
	case t.isWhole():
		return f.ofIntegers(a.as(t), b.as(t), terms)
	case t.kind() == floatKind:
		return newArray(t, f(a.as(t).tensor(), b.as(t).tensor()))
	}
	a, b = a.partsBeside(b), b.partsBeside(a)
	switch {
	case a.isReal():
		return Complex(f.of(a, b.Real(), terms), f.of(a, b.Imag(), terms))
	case b.isReal():
		return Complex(f.of(a.Real(), b, terms), f.of(a.Imag(), b, terms))
	}
	x, y := f.of(a.Real(), b, terms), f.of(a.Imag(), b, terms)
	return Complex(x.Real().Sub(y.Imag()), x.Imag().Add(y.Real()))
}

// ofIntegers computes in floats if those hold every sum exactly, because devices multiply them faster.
func (f bilinearFunc) ofIntegers(a, b *Array, terms int) *Array {
	exact, register := a.bounds.times(b.bounds).times(between(0, terms)), kernel.I64
	switch size := exact.union(a.bounds).union(b.bounds).magnitude(); {
	case size <= 1<<24:
		register = kernel.F32
	case size < maxExact && !graph().Target().GPU:
		register = kernel.F64
	}
	sums := f(a.re.Cast(register), b.re.Cast(register))
	return integers(Int64, sums.Cast(Int64.storageFor(exact)), exact).as(a.dtype)
}

// MatMul is NumPy's a @ b. It multiplies the matrices in the last two axes, and broadcasts over the others. A vector
// counts as a row on the left, and as a column on the right.
func (a *Array) MatMul(b *Array) *Array {
	return a.binary(b, func(a, b *Array) *Array {
		left, right := a.shape(), b.shape()
		leftBatch, rightBatch := left[:max(len(left)-2, 0)], right[:max(len(right)-2, 0)]
		broadcasts := len(rightBatch) == 0 || abort.Catch(func() { host.Broadcast(leftBatch, rightBatch) }) == nil
		if len(left) == 0 || len(right) == 0 || left[len(left)-1] != right[len(rightBatch)] || !broadcasts {
			abort.Errorf("cannot multiply shapes %v and %v", left, right)
		}
		switch {
		case len(right) == 1 && len(left) <= 2:
			return bilinearFunc((*lazy.Tensor).MatVec).of(a, b, right[0])
		case len(right) == 1:
			return a.MatMul(b.ExpandDims(1)).Squeeze(-1)
		case len(left) == 1:
			return a.ExpandDims(0).MatMul(b).Squeeze(-2)
		}
		return bilinearFunc((*lazy.Tensor).MatMul).of(a, b, left[len(left)-1])
	})
}

// A Mode says which part of a convolution to return.
type Mode string

// These are the modes. A string constant such as "same" can stand for each.
const (
	ModeFull  Mode = "full"  // every position at which the filter overlaps the array
	ModeSame  Mode = "same"  // the middle of that, with the shape of the array
	ModeValid Mode = "valid" // the positions at which the filter lies inside the array

	// These modes are like ModeSame, but continue the array a b c beyond its ends as numpy.pad does.
	ModeEdge      Mode = "edge"      // a a | a b c | c c
	ModeReflect   Mode = "reflect"   // c b | a b c | b a
	ModeSymmetric Mode = "symmetric" // b a | a b c | c b
	ModeWrap      Mode = "wrap"      // b c | a b c | a b
)

// Convolve convolves the last axis of a with a vector, or the last two with a matrix. It is numpy.convolve or
// scipy.signal.convolve2d, repeated for any earlier axes. The array counts as padded with zeros, unless the
// mode names another border.
func (a *Array) Convolve(filter *Array, mode Mode) *Array {
	return a.binary(filter, func(a, filter *Array) *Array {
		if filter.rank() < 1 || filter.rank() > min(2, a.rank()) || filter.Size() == 0 {
			abort.Errorf("cannot convolve shape %v with shape %v: a filter has one or two axes, and is not empty",
				a.shape(), filter.shape())
		}
		if filter.rank() == 1 {
			return a.ExpandDims(-2).Convolve(filter.ExpandDims(0), mode).Squeeze(-2)
		}
		batch := a.Shape()[:a.rank()-2]
		images := a.Reshape(count(batch), 1, a.Dim(-2), a.Dim(-1))
		flipped := filter.Reshape(-1).Flip(0).Reshape(1, 1, filter.Dim(0), filter.Dim(1))
		result := images.correlate(flipped, mode, func(side int) int { return side / 2 })
		return result.Reshape(append(batch, result.shape()[2:]...)...)
	})
}

// Conv2D is a convolutional layer, like PyTorch's conv2d with a stride of 1. The axes of a and of the filters are their
// number, the channels, the height and the width. Unlike Convolve, it does not flip the filters.
func (a *Array) Conv2D(filters *Array, mode Mode) *Array {
	return a.binary(filters, func(a, filters *Array) *Array {
		if a.rank() != 4 || filters.rank() != 4 || a.Dim(1) != filters.Dim(1) || count(filters.shape()[2:]) == 0 {
			abort.Errorf("images of shape %v and filters of shape %v need four axes, and equally many channels",
				a.shape(), filters.shape())
		}
		return a.correlate(filters, mode, func(side int) int { return (side - 1) / 2 })
	})
}

// correlate pads images as the mode demands, and slides the filters over them. In ModeSame, centre returns the position
// in a filter that lies over the output element. NumPy and PyTorch disagree about it for filters of even length.
func (a *Array) correlate(filters *Array, mode Mode, centre func(side int) int) *Array {
	padded := a
	for axis := 2; axis < 4; axis++ {
		side := filters.shape()[axis]
		switch mode {
		case ModeFull:
			padded = padded.Pad(axis, side-1, side-1)
		case ModeSame:
			padded = padded.Pad(axis, centre(side), side-1-centre(side))
		case ModeEdge, ModeReflect, ModeSymmetric, ModeWrap:
			padded = padded.extend(axis, centre(side), side-1-centre(side), mode)
		case ModeValid:
			if side > a.shape()[axis] {
				abort.Errorf("a filter of %v does not fit inside %v", filters.shape()[2:], a.shape()[2:])
			}
		default:
			abort.Errorf(`the mode is "full", "same", "valid", "edge", "reflect", "symmetric" or "wrap", not %q`, mode)
		}
	}
	return bilinearFunc((*lazy.Tensor).Correlate).of(padded, filters, count(filters.shape()[1:]))
}

// extend continues an axis at both ends, as a mode with a border says.
func (a *Array) extend(axis, before, after int, mode Mode) *Array {
	n := a.shape()[axis]
	if n == 0 {
		return a.Pad(axis, before, after)
	}
	border := func(start, length int) *Array {
		positions := Arange(length).Add(start)
		period := max(2*n-2, 1)
		switch mode {
		case ModeEdge:
			positions = positions.Clip(0, n-1)
		case ModeWrap:
			positions = positions.Mod(n)
		case ModeReflect:
			positions = positions.Mod(period).Minimum(positions.Neg().Mod(period))
		default:
			positions = positions.Mod(2 * n).Minimum(positions.BitNot().Mod(2 * n))
		}
		return a.gather(axis, positions)
	}
	return Concat(axis, border(-before, before), a, border(n, after))
}
