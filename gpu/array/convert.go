package array

import (
	"math"

	"idlemesh/gpu/array/internal/lazy"
	"idlemesh/gpu/array/internal/own"
	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/kernel"
)

// AsType converts the elements. A float becomes an integer by truncation; one beyond the range counts as the nearest
// value within it, and NaN becomes zero. An integer that does not fit wraps, as in NumPy.
//
// AsType(Int32) asks for 32 bits, so later arithmetic on its result wraps without a notice. Only [Array.Widen] converts
// to a wide type from one that is not.
func (a *Array) AsType(t DType) *Array {
	return a.then(func() *Array { return a.from(from32Bits).as(t).from(from32Bits) })
}

// Widen converts the elements to any type, including the wide types Uint32, Int64, Uint64 and Float64. It follows the
// rules of [Array.AsType]. A module that calls it needs a provider that runs own kernels.
func (a *Array) Widen(t DType) *Array {
	return a.then(func() *Array { return a.from(from32Bits).convert(t, runKernel).from(from32Bits) })
}

// as converts a to the type t. It can convert to a wide type only if a is already wide.
func (a *Array) as(t DType) *Array { return a.convert(t, a.runner()) }

// runner returns the function that runs own kernels for a wide array, and nil for a narrow array.
func (a *Array) runner() runner {
	if a == nil || a.wide == nil {
		return nil
	}
	return a.wide.run
}

// convert returns the elements in another type. The runner may be nil if neither type is wide.
func (a *Array) convert(t DType, run runner) *Array {
	abort.On(a.Err())
	switch {
	case t == a.dtype:
		return a
	case !t.isValid():
		abort.Errorf("%v is not a type", t)
	case t == Bool:
		return a.NotEqual(0)
	case t == Complex64:
		return complexes(a.as(Float32).tensor(), graph().Full(0, a.shape()...))
	case a.wide != nil:
		return a.convertWide(t)
	case t.isWide():
		return a.widen(t, run)
	case a.dtype == Bool:
		return &Array{dtype: t, parts: a.parts, bounds: a.bounds, origin: fromConstant}
	case a.dtype == Int32:
		a.noticeRounding()
		return floats(a.rounded().With(kernel.Plus, 0)) // An integer may be stored as -0.
	}
	a.requireReal()
	return truncate(a.tensor())
}

// widen converts an array that is not wide to a wide type.
func (a *Array) widen(t DType, run runner) *Array {
	a.requireReal()
	switch {
	case run == nil:
		abort.Errorf("%v needs own kernels, which a module must ask for; use Widen instead of AsType", t)
	case a.dtype == Float32:
		return run(own.Float32ToFloat64, a)[0].as(t)
	case t == Uint32:
		return run(own.LimbsToUint32, a.limbArguments()...)[0]
	}
	return run(own.LimbsToInt64, a.limbArguments()...)[0].as(t)
}

// limbArguments returns the high and the low limb of a Bool or Int32 array, as two arguments for an own kernel.
func (a *Array) limbArguments() []any {
	switch {
	case a.rank() == 0 && a.bounds.low == a.bounds.high:
		return []any{a.bounds.low >> limbBits, a.bounds.low & (limbBase - 1)}
	case a.hasLimbs():
		return []any{floats(a.parts[0]), floats(a.parts[1])}
	}
	return []any{0, floats(a.tensor())}
}

// convertWide converts a wide array to another type of real numbers, by way of Int64 or Float64.
func (a *Array) convertWide(t DType) *Array {
	switch {
	case a.dtype == Float64 && t == Float32:
		return a.call(own.Float64ToFloat32, a)
	case a.dtype == Float64 && t == Uint64:
		return a.call(own.Float64ToUint64, a)
	case a.dtype == Float64:
		limits := map[DType]interval{Int32: anyInt32(), Uint32: {0, math.MaxUint32}, Int64: {math.MinInt64, math.MaxInt64}}
		return a.call(own.Float64ToInt64, a, limits[t].low, limits[t].high).as(t)
	case a.dtype == Uint32 && t == Int32:
		return a.asInt32(a.signedBounds())
	case a.dtype == Uint32:
		return a.call(own.Uint32ToInt64, a).as(t)
	case a.dtype == Uint64 && t.isFloat():
		return a.call(own.Uint64ToFloat64, a).as(t)
	case t.isFloat():
		return a.call(own.Int64ToFloat64, a).as(t)
	case t == Int64 || t == Uint64:
		return a.withBitsAs(t)
	}
	return a.call(own.Int64ToUint32, a.withBitsAs(Int64)).as(t)
}

// asInt32 reinterprets the bits of the Uint32 array a as int32. The caller knows that the values lie within bounds.
func (a *Array) asInt32(bounds interval) *Array {
	if bounds.isExact() {
		return fromWords(a.wide.words, bounds).Reshape(a.shape()...)
	}
	return fromLimbs(a.call(own.HighLimb, a).tensor(), a.call(own.LowLimb, a).tensor(), bounds)
}

// signedBounds measures the range of the Uint32 array a, read as int32, for asInt32. Waiting for the device pays off,
// because most integers turn out to need no limbs, and limbs would slow the conversion and every later operation.
func (a *Array) signedBounds() interval {
	if a.Size() == 0 {
		return interval{}
	}
	rounded := floats(a.wide.words.Floats())
	extremes := Stack(0, rounded.Min(), rounded.Max()).readPart(0, 0, 2)
	if bounds := (interval{int(extremes[0]), int(extremes[1])}); bounds.magnitude() < maxExact {
		return bounds
	}
	return anyInt32()
}

// fitted converts the elements to the type t, and aborts if that is an integer type that cannot hold one of them. It
// waits for the device to find that out.
func (a *Array) fitted(t DType, run runner) *Array {
	alwaysFits := a.dtype == t || a.dtype == Bool || t == Int64 && (a.dtype == Int32 || a.dtype == Uint32)
	switch {
	case alwaysFits || !a.isReal() || a.Size() == 0:
	case t == Int32:
		a.requireFit[int32]()
	case t == Uint32:
		a.requireFit[uint32]()
	case t == Int64:
		a.requireFit[int64]()
	case t == Uint64:
		a.requireFit[uint64]()
	}
	return a.convert(t, run)
}

// requireFit aborts unless the integer type T holds every element of a, after truncation if they are floats. It reads
// only the least and the greatest element, for which it waits for the device.
func (a *Array) requireFit[T number]() {
	extremes := Stack(0, a.Min(), a.Max())
	converted := extremes.readAs[T](0, 2) // Overflow aborts for an integer source; a float saturates.
	if !a.dtype.isFloat() {
		return
	}
	for i, x := range extremes.readAs[float64](0, 2) {
		if float64(converted[i]) != math.Trunc(x) {
			abort.Errorf("the element %v does not fit in %T; convert it with AsType to get the nearest", x, converted[i])
		}
	}
}

// float returns the elements of a real array that is not wide as float32.
func (a *Array) float() *lazy.Tensor {
	a.requireNarrow()
	return a.as(Float32).tensor()
}

// atLeast converts a for an operation that needs at least integers (t is Int32) or floats (t is Float32).
func (a *Array) atLeast(t DType) *Array {
	return a.then(func() *Array { return a.as(a.dtype.atLeast(t)) })
}

// filled returns an array of a shape that repeats a number, in the type of a.
func (a *Array) filled(value Operand, shape ...int) *Array {
	return toArray(value).convert(a.dtype, a.runner()).BroadcastTo(shape...).from(a.origin)
}
