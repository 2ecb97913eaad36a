package array

import (
	"math"

	"idlemesh/gpu/array/internal/lazy"
	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/kernel"
)

// An origin says where the integers of an Int32 array come from, and so what happens if a result needs more than 32
// bits. A result has the greatest origin of its operands, as it has their widest type in NumPy.
type origin int8

const (
	fromConstant  origin = iota - 2 // A Go number or a boolean adapts to the other operand.
	from32Bits                      // The author has asked for int32, which wraps silently.
	fromDefault                     // NumPy would have int64, so the first wrap gets a notice.
	from64BitFile                   // A wrap is an error.
	unchecked                       // The package computes modulo 2^32 on purpose, and checks the final result.
)

// with returns the origin of the result of two operands.
func (o origin) with(other origin) origin {
	if o == fromConstant && other == fromConstant {
		return fromDefault
	}
	return max(o, other)
}

// from returns a with another origin, which matters only for Int32.
func (a *Array) from(o origin) *Array {
	if a.dtype != Int32 || a.origin == o || a.err != nil {
		return a
	}
	return &Array{dtype: Int32, parts: a.parts, bounds: a.bounds, origin: o}
}

// reportsWraps reports whether an overflow of integers with this origin would still cause an error or a notice.
func (o origin) reportsWraps() bool {
	return o == from64BitFile || o == fromDefault && !hasNoticed(wrapNotice)
}

// reportWrap reports an overflow of int32: as an error for data from a 64-bit file, and otherwise as a notice.
func (o origin) reportWrap() {
	if o == from64BitFile {
		abort.Errorf("the result does not fit in int32, to which Load has narrowed a file's integers; use LoadExact " +
			"for int64, or convert with AsType(array.Float32), or with AsType(array.Int32) if it should wrap")
	}
	notice(wrapNotice, "the result wraps around in int32, where NumPy has int64; convert with Widen(array.Int64), "+
		"or with AsType(array.Int32) if it should wrap")
}

// checked tests whether the Int32 result a has overflowed, and reports that as its origin demands. It finds out by
// comparing a with estimate, which computes the same result in floats. It skips the test if the bounds rule out an
// overflow.
func (a *Array) checked(estimate func() *lazy.Tensor) *Array {
	if a.bounds != anyInt32() || !a.origin.reportsWraps() {
		return a
	}
	measured, hasWrapped := a.measure(estimate())
	if hasWrapped {
		a.origin.reportWrap()
	}
	return measured
}

// measure waits for the device to learn whether the integer array a has wrapped. It also returns a with its actual
// bounds, so that later operations need not wait again, and can often do without limbs.
func (a *Array) measure(estimate *lazy.Tensor) (measured *Array, hasWrapped bool) {
	const (
		halfAWrap     = 1 << 31
		roundingError = 1 << 6 // of an int32 as a float32
	)
	if a.Size() == 0 {
		return a, false
	}
	x := floats(a.rounded())
	wrapped := floats(estimate).Sub(x).Abs().Greater(halfAWrap).Any()
	found := Stack(0, x.Min(), x.Max(), wrapped).readPart(0, 0, 3)
	bounds := interval{int(found[0]), int(found[1])}
	if bounds.magnitude() >= maxExact {
		bounds = interval{max(bounds.low-roundingError, math.MinInt32), min(bounds.high+roundingError, math.MaxInt32)}
	}
	return a.within(bounds), found[2] != 0
}

// rounded returns the nearest float32 of each of the integers a.
func (a *Array) rounded() *lazy.Tensor {
	if a.hasLimbs() {
		return joinLimbs(a.limbs())
	}
	return a.tensor()
}

// roundingErrors returns a - rounded, where rounded holds the nearest float32 of each integer in a.
func (a *Array) roundingErrors(rounded *lazy.Tensor) *lazy.Tensor {
	high, low := a.limbs()
	return high.Scale(limbBase).Sub(rounded).Add(low)
}

// noticeRounding gives a notice if float32 changes the integers of a 64-bit file, as it does Unix times.
func (a *Array) noticeRounding() {
	if a.origin != from64BitFile || !a.hasLimbs() || hasNoticed(roundingNotice) {
		return
	}
	if booleans(a.roundingErrors(a.rounded()).With(kernel.NotEqual, 0)).anyHolds() {
		notice(roundingNotice, "a file's integers beyond 2^24 are rounded to float32; subtract an integer first, "+
			"use LoadExact, or convert with AsType(array.Float32) if they may be rounded")
	}
}
