package array

import (
	"math"
	"math/bits"
	"slices"

	"idlemesh/gpu/array/internal/lazy"
	"idlemesh/gpu/array/internal/own"
	"idlemesh/gpu/internal/runner/abort"
	host "idlemesh/gpu/internal/runner/array"
)

// BitAnd returns a & x. Like BitOr, BitXor and the shifts, it takes integers or booleans, and a module that calls it
// needs a provider that runs own kernels. A chain of them is fastest on Uint32.
func (a *Array) BitAnd(x Operand) *Array { return a.bitwise(own.And, x, (*Array).And) }

// BitOr returns a | x.
func (a *Array) BitOr(x Operand) *Array { return a.bitwise(own.Or, x, (*Array).Or) }

// BitXor returns a ^ x.
func (a *Array) BitXor(x Operand) *Array { return a.bitwise(own.Xor, x, (*Array).NotEqual) }

// ShiftLeft returns a << x. As in NumPy, a count that is negative or beyond the width shifts all bits out.
func (a *Array) ShiftLeft(x Operand) *Array { return a.bitwise(own.ShiftLeft, x, nil) }

// ShiftRight returns a >> x, which repeats the sign of a signed type.
func (a *Array) ShiftRight(x Operand) *Array { return a.bitwise(own.ShiftRight, x, nil) }

// BitNot returns NumPy's ~a.
func (a *Array) BitNot() *Array {
	return a.then(func() *Array {
		a.requireBits()
		if a.dtype == Bool {
			return a.Not()
		}
		return a.from(unchecked).Neg().Sub(1).withinBits(interval{^a.bounds.high, ^a.bounds.low}, a.origin)
	})
}

func (a *Array) requireBits() {
	if !a.dtype.isWhole() {
		abort.Errorf("a bit operation takes integers or booleans, not %v; convert that with AsType", a.dtype)
	}
}

// withinBits attaches bounds and an origin to a, the result of a bit operation. Only Int32 arrays have either.
func (a *Array) withinBits(bounds interval, o origin) *Array {
	if a.dtype != Int32 {
		return a
	}
	return a.within(bounds).from(o)
}

// bitwise applies an operation from own.And to own.ShiftRight. Two boolean operands use logical instead, or are treated
// as integers if logical is nil.
func (a *Array) bitwise(op own.Op, x Operand, logical binaryFunc) *Array {
	least := Bool
	if logical == nil {
		least = Int32
	}
	return a.binary(x, least, func(a, b *Array) *Array {
		a.requireBits()
		switch {
		case a.dtype == Bool:
			return logical(a, b)
		case a.wide != nil:
			return a.call(a.kernelFor(own.BitwiseUint32, own.BitwiseInt64, own.BitwiseUint64, nil), op, a, b)
		}
		host.Broadcast(a.shape(), b.shape()) // Check shapes here, or the error would name an internal kernel.
		word := runKernel(own.BitwiseInt32, slices.Concat([]any{op}, a.limbArguments(), b.limbArguments())...)[0]
		result := word.asInt32(bitwiseBounds(op, a.bounds, b.bounds))
		result.origin = a.origin.with(b.origin)
		if op != own.ShiftLeft {
			return result
		}
		return result.checked(func() *lazy.Tensor {
			const surelyWraps = 33
			return a.rounded().Mul(floats(b.rounded().Clip(0, surelyWraps)).Mul(math.Ln2).Exp().tensor())
		})
	})
}

// bitwiseBounds returns the bounds that the result of an operation has before it wraps.
func bitwiseBounds(op own.Op, a, b interval) interval {
	const width = 32
	switch {
	case op == own.ShiftLeft && b.high >= width:
		return anyInt32()
	case op == own.ShiftLeft:
		return a.times(interval{0, 1 << max(b.high, 0)})
	case op == own.ShiftRight:
		least := min(max(b.low, 0), width)
		return interval{min(a.low>>least, 0), max(a.high>>least, 0)}
	case op == own.And && a.low >= 0 && (b.low < 0 || a.high <= b.high):
		return interval{0, a.high}
	case op == own.And && b.low >= 0:
		return interval{0, b.high}
	}
	both := a.union(b)
	largest := 1<<bits.Len(uint(max(both.high, ^both.low))) - 1
	if both.low >= 0 {
		return interval{0, largest}
	}
	return interval{^largest, largest}
}
