package array

import (
	"math"

	"idlemesh/gpu/internal/runner/abort"
)

// AsType converts the elements. A float becomes an integer by truncation; one beyond the range of 32 or 64 bits counts
// as the nearest value within it, and NaN becomes zero. An integer that does not fit wraps, as in NumPy.
//
// It also gives a type to the result of a constructor, as in Linspace(0, 1, n).AsType(Float64). That loses no digit,
// even after operations on it.
func (a *Array) AsType(t DType) *Array {
	return a.then(func() *Array {
		if !t.isValid() {
			abort.Errorf("%v is not a type", t)
		}
		describe := func() (operation, []*Array) { return func(x []*Array) *Array { return x[0].as(t) }, nil }
		if t.isWide() {
			return a.widened().as(t).inheritingGuards(describe, a)
		}
		if t.isNarrow() {
			return a.bare().as(t)
		}
		if t.isInteger() && a.isRounded() {
			a.formula.useAsIntegers()
		}
		return a.as(t).derived(describe, a)
	})
}

// Widen is the same as [Array.AsType].
func (a *Array) Widen(t DType) *Array { return a.AsType(t) }

// as returns a typed array with the elements of a.
func (a *Array) as(t DType) *Array {
	abort.On(a.failure())
	if t.isWide() {
		a.noteWidened()
	}
	storage := t.storage()
	switch {
	case t == a.dtype && a.typing == typed:
		return a
	case t == Bool && a.dtype != Bool:
		return a.NotEqual(0)
	case t.kind() == complexKind:
		return &Array{dtype: t, re: a.re.Cast(storage), im: a.partAs(a.im, storage)}
	}
	a.requireReal()
	if a.dtype.isWhole() && t.isWhole() {
		return integers(t, a.re.Cast(t.storageFor(a.bounds)), a.bounds)
	}
	return newArray(t, a.re.Cast(storage))
}

// settled returns a with the type that it has unless it meets another.
func (a *Array) settled() *Array { return a.as(a.dtype) }

// fitted converts integers or booleans to the integer type t, and aborts if that cannot hold one of them. It waits for
// the device if the bounds leave that open.
func (a *Array) fitted(t DType) *Array {
	if a.dtype == t || a.Size() == 0 || commonType(a.dtype, t) == t {
		return a.as(t)
	}
	limits := t.limits()
	limits.high = min(limits.high, math.Nextafter(math.MaxInt64, 0))
	if !limits.contains(a.bounds) && a.Less(int(limits.low)).Or(a.Greater(t.largest())).anyHolds() {
		abort.Errorf("the elements range from %v to %v, which does not fit in %v", a.Min(), a.Max(), t)
	}
	return a.as(t)
}

// largest returns the greatest value of an integer type.
func (t DType) largest() uint64 {
	if t.kind() == signedKind {
		return math.MaxInt64 >> (64 - 8*t.width())
	}
	return math.MaxUint64 >> (64 - 8*t.width())
}

// filled returns an array of a shape that repeats a number, in the type of a.
func (a *Array) filled(value Operand, shape ...int) *Array {
	return toArray(value).as(a.dtype).BroadcastTo(shape...)
}
