package array

import (
	"math"

	"idlemesh/gpu/array/internal/lazy"
	"idlemesh/gpu/internal/runner/abort"
	host "idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/kernel"
)

// of applies f to arrays of any type. Each element of the result is a sum of the given number of products.
func (f bilinearFunc) of(a, b *Array, terms int) *Array {
	a, b = a.pair(b, Bool)
	switch a.dtype {
	case Bool:
		return floats(f(a.tensor(), b.tensor())).NotEqual(0)
	case Int32:
		if terms > maxExact {
			abort.Errorf("a sum of integer products has at most %d terms, not %d; use Mul and Sum", maxExact, terms)
		}
		result := f.ofIntegers(a, b, terms)
		result.origin = a.origin.with(b.origin)
		return result.checked(func() *lazy.Tensor { return f.estimate(a, b, terms) })
	case Complex64:
		x, y := a.complexParts(), b.complexParts()
		return complexes(f(x.Re, y.Re).Sub(f(x.Im, y.Im)), f(x.Re, y.Im).Add(f(x.Im, y.Re)))
	}
	return floats(f(a.tensor(), b.tensor()))
}

// estimate computes f in floats, so that the caller can tell whether the exact integer result has overflowed int32. The
// estimate is infinite where the terms are so large that their rounding could hide an overflow.
func (f bilinearFunc) estimate(a, b *Array, terms int) *lazy.Tensor {
	const trusted = 1 << 46 // A sum of terms whose magnitudes add up to this is off by much less than 2^31.
	x, y := a.rounded(), b.rounded()
	if a.bounds.times(b.bounds).magnitude() <= trusted/max(terms, 1) {
		return f(x, y)
	}
	isTrusted := f(x.Apply(kernel.Abs), y.Apply(kernel.Abs)).With(kernel.Less, trusted)
	return isTrusted.Select(f(x, y), graph().Full(float32(math.Inf(1))))
}

// MatMul is NumPy's a @ b. It multiplies the matrices in the last two axes, and broadcasts over the others. A vector
// counts as a row on the left, and as a column on the right.
func (a *Array) MatMul(b *Array) *Array {
	return a.then(func() *Array {
		left, right := a.shape(), b.shape()
		leftBatch, rightBatch := left[:max(len(left)-2, 0)], right[:max(len(right)-2, 0)]
		broadcasts := len(rightBatch) == 0 || abort.Catch(func() { host.Broadcast(leftBatch, rightBatch) }) == nil
		if len(left) == 0 || len(right) == 0 || left[len(left)-1] != right[len(rightBatch)] || !broadcasts {
			abort.Errorf("cannot multiply shapes %v and %v", left, right)
		}
		switch {
		case len(right) == 1 && len(left) <= 2 && a.wide == nil && b.wide == nil:
			return bilinearFunc((*lazy.Tensor).MatVec).of(a, b, right[0])
		case len(right) == 1:
			return a.MatMul(b.ExpandDims(1)).Squeeze(-1)
		case len(left) == 1:
			return a.ExpandDims(0).MatMul(b).Squeeze(-2)
		case a.wide != nil || b.wide != nil:
			return matMulWide(a.pair(b, Bool))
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
)

// Convolve convolves the last axis of a with a vector, or the last two with a matrix. It is numpy.convolve or
// scipy.signal.convolve2d, repeated for any earlier axes. The array counts as padded with zeros.
func (a *Array) Convolve(filter *Array, mode Mode) *Array {
	return a.then(func() *Array {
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
	return a.then(func() *Array {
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
		case ModeValid:
			if side > a.shape()[axis] {
				abort.Errorf("a filter of %v does not fit inside %v", filters.shape()[2:], a.shape()[2:])
			}
		default:
			abort.Errorf(`the mode is "full", "same" or "valid", not %q`, mode)
		}
	}
	return bilinearFunc((*lazy.Tensor).Correlate).of(padded, filters, count(filters.shape()[1:]))
}
