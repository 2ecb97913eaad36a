package ndarray

import (
	"math"
	"sync"
	"unsafe"

	"idlemesh/gpu/kernel"
)

const (
	typeCount     = kernel.F64 + 1
	functionCount = 32
)

type (
	float   interface{ float32 | float64 }
	integer interface {
		int8 | uint8 | int16 | uint16 | int32 | uint32 | int64 | uint64
	}
	number interface{ integer | float }
)

// A primitives value holds the primitives of one instruction set. Its tables are indexed by the types of the operands.
type primitives struct {
	binary [typeCount][functionCount]primitive
	// unary has the functions of F64 that are one instruction.
	unary [functionCount]primitive
	// convert is indexed by the source and the result. It has nil where the bits stay the same.
	convert [typeCount][typeCount]primitive
	// choose computes a != 0 ? b : c, for an I32 condition.
	choose [typeCount]primitive
	// canonical copies floats, and replaces each NaN by the canonical one.
	canonical [typeCount]primitive
	// fma computes a·b + c in F64.
	fma primitive
	// polynomial evaluates in F64 at a. The coefficients start at b with the highest, and the mask of b counts them.
	polynomial primitive
	// chain continues in dst the chains of the products of rows and weights in F64. The offsets of the rows from a, in
	// elements, start at b, and the mask of b counts them. The weights start at c.
	chain primitive

	multiplyTile func(k int, a, b, dst *float64, lead int, adds bool)
	transforms   [typeCount]transformPrimitives
}

var plainPrimitives = sync.OnceValue(func() *primitives {
	p := &primitives{
		fma: plain(func(x *arguments) {
			for i := range x.n {
				*element[float64](x.dst, i) = math.FMA(*element[float64](x.a, i), *element[float64](x.b, i),
					*element[float64](x.c, i))
			}
		}),
		polynomial: plain(polynomial), chain: plain(chain), multiplyTile: multiplyTile,
	}
	addIntegers[int32](p, kernel.I32)
	addIntegers[uint32](p, kernel.U32)
	addIntegers[int64](p, kernel.I64)
	addIntegers[uint64](p, kernel.U64)
	addFloats[float32](p, kernel.F32)
	addFloats[float64](p, kernel.F64)
	p.convert[kernel.I8][kernel.I32] = conversion[int8, int32]()
	p.convert[kernel.U8][kernel.I32] = conversion[uint8, int32]()
	p.convert[kernel.I16][kernel.I32] = conversion[int16, int32]()
	p.convert[kernel.U16][kernel.I32] = conversion[uint16, int32]()
	p.convert[kernel.I32][kernel.I8] = conversion[int32, int8]()
	p.convert[kernel.I32][kernel.U8] = conversion[int32, uint8]()
	p.convert[kernel.I32][kernel.I16] = conversion[int32, int16]()
	p.convert[kernel.I32][kernel.U16] = conversion[int32, uint16]()
	for f, g := range map[kernel.Function]func(float64) float64{
		kernel.Neg: func(x float64) float64 { return -x }, kernel.Abs: math.Abs, kernel.Sqrt: math.Sqrt,
		kernel.Floor: math.Floor, kernel.Ceil: math.Ceil, kernel.Round: math.RoundToEven, kernel.Sign: sign,
	} {
		p.unary[f] = ofOne(g)
	}
	return p
})

func plain(f func(*arguments)) primitive {
	return func(words *[11]int) { f((*arguments)(unsafe.Pointer(words))) }
}

func ofOne[T, R any](f func(T) R) primitive {
	return plain(func(x *arguments) {
		for i := range x.n {
			*element[R](x.dst, i) = f(*element[T](x.a, i))
		}
	})
}

func ofTwo[T, R any](f func(x, y T) R) primitive {
	return plain(func(x *arguments) {
		for i := range x.n {
			*element[R](x.dst, i) = f(*element[T](x.a, i), *element[T](x.b, i))
		}
	})
}

func conversion[T, R number]() primitive {
	return plain(func(x *arguments) {
		for i := range x.n {
			*element[R](x.dst, i) = R(*element[T](x.a, i))
		}
	})
}

func truth(holds bool) int32 {
	if holds {
		return 1
	}
	return 0
}

// folds returns the functions by which a reduction or a scan can combine elements.
func folds[T number]() [kernel.Most + 1]func(x, y T) T {
	return [...]func(x, y T) T{
		kernel.Plus:  func(x, y T) T { return x + y },
		kernel.Times: func(x, y T) T { return x * y },
		kernel.Least: func(x, y T) T {
			if y < x || y != y {
				return y
			}
			return x
		},
		kernel.Most: func(x, y T) T {
			if y > x || y != y {
				return y
			}
			return x
		},
	}
}

func addNumbers[T number](p *primitives, t kernel.DType) {
	binary := &p.binary[t]
	for f, g := range folds[T]() {
		if g != nil {
			binary[f] = ofTwo(g)
		}
	}
	binary[kernel.Minus] = ofTwo(func(x, y T) T { return x - y })
	binary[kernel.Equal] = ofTwo(func(x, y T) int32 { return truth(x == y) })
	binary[kernel.NotEqual] = ofTwo(func(x, y T) int32 { return truth(x != y) })
	binary[kernel.Less] = ofTwo(func(x, y T) int32 { return truth(x < y) })
	binary[kernel.LessOrEqual] = ofTwo(func(x, y T) int32 { return truth(x <= y) })
	p.choose[t] = plain(func(x *arguments) {
		for i := range x.n {
			chosen := x.c
			if *element[int32](x.a, i) != 0 {
				chosen = x.b
			}
			*element[T](x.dst, i) = *element[T](chosen, i)
		}
	})
	p.convert[t][kernel.F32] = conversion[T, float32]()
	p.convert[t][kernel.F64] = conversion[T, float64]()
	p.convert[t][t] = nil
}

func addIntegers[T integer](p *primitives, t kernel.DType) {
	addNumbers[T](p, t)
	binary := &p.binary[t]
	binary[kernel.Over] = ofTwo(func(x, y T) T { quotient, _ := divide(x, y); return quotient })
	binary[kernel.Modulo] = ofTwo(func(x, y T) T { _, rest := divide(x, y); return rest })
	binary[kernel.BitAnd] = ofTwo(func(x, y T) T { return x & y })
	binary[kernel.BitOr] = ofTwo(func(x, y T) T { return x | y })
	binary[kernel.BitXor] = ofTwo(func(x, y T) T { return x ^ y })
	binary[kernel.ShiftLeft] = ofTwo(func(x, y T) T { return x << uint64(y) })
	binary[kernel.ShiftRight] = ofTwo(func(x, y T) T { return x >> uint64(y) })
	if t.ElementSize() == 4 {
		p.convert[t][kernel.I64], p.convert[t][kernel.U64] = conversion[T, int64](), conversion[T, uint64]()
	} else {
		p.convert[t][kernel.I32], p.convert[t][kernel.U32] = conversion[T, int32](), conversion[T, uint32]()
	}
}

// divide returns the floored quotient and its remainder, or zeros for a divisor of zero.
func divide[T integer](x, y T) (quotient, rest T) {
	if y == 0 {
		return 0, 0
	}
	quotient, rest = x/y, x%y
	if rest != 0 && rest < 0 != (y < 0) {
		return quotient - 1, rest + y
	}
	return quotient, rest
}

func addFloats[T float](p *primitives, t kernel.DType) {
	addNumbers[T](p, t)
	p.binary[t][kernel.Over] = ofTwo(func(x, y T) T { return x / y })
	p.binary[t][kernel.Modulo] = ofTwo(modulo[T])
	p.canonical[t] = ofOne(canonical[T])
	p.convert[t][kernel.I32] = saturation[T, int32](math.MinInt32, math.MaxInt32)
	p.convert[t][kernel.U32] = saturation[T, uint32](0, math.MaxUint32)
	p.convert[t][kernel.I64] = saturation[T, int64](math.MinInt64, math.MaxInt64)
	p.convert[t][kernel.U64] = saturation[T, uint64](0, math.MaxUint64)
	p.transforms[t] = plainTransforms[T]()
}

func saturation[T float, R integer](least, most R) primitive {
	return ofOne(func(x T) R {
		switch {
		case x != x:
			return 0
		case x <= T(least):
			return least
		case x >= T(most):
			return most
		}
		return R(x)
	})
}

// canonical replaces a NaN by the canonical one, and keeps every other number.
func canonical[T number](x T) T {
	const nan32, nan64 = 0x7fc00000, 0x7ff8000000000000
	switch {
	case x == x:
		return x
	case sizeOf[T]() == 4:
		return T(math.Float32frombits(nan32))
	}
	return T(math.Float64frombits(nan64))
}

func sign(x float64) float64 {
	if x == 0 || x != x {
		return x
	}
	return math.Copysign(1, x)
}

// modulo returns the remainder that has the sign of y.
func modulo[T float](x, y T) T {
	rest := T(remainder(math.Abs(float64(x)), math.Abs(float64(y))))
	switch {
	case rest == 0:
		return T(math.Copysign(0, float64(y)))
	case x < 0:
		rest = -rest
	}
	if rest < 0 != (y < 0) {
		return rest + y
	}
	return rest
}

// remainder returns the exact remainder of two magnitudes. Each step finds 50 bits of the quotient, where math.Mod
// finds one.
func remainder(x, y float64) float64 {
	const step = 1 << 50
	if !(x <= math.MaxFloat64 && y > 0) {
		return math.NaN()
	}
	multiple := y
	for multiple*step < x {
		multiple *= step
	}
	for ; x >= y; multiple /= step {
		x = math.FMA(-math.Floor(x/multiple), multiple, x)
		if x < 0 {
			x += multiple
		}
	}
	return x
}

func polynomial(x *arguments) {
	coefficients := unsafe.Slice((*float64)(x.b.start), x.b.mask)
	for i := range x.n {
		at, sum := *element[float64](x.a, i), coefficients[0]
		for _, c := range coefficients[1:] {
			sum = math.FMA(sum, at, c)
		}
		*element[float64](x.dst, i) = sum
	}
}

func chain(x *arguments) {
	offsets, weights := unsafe.Slice((*int)(x.b.start), x.b.mask), unsafe.Slice((*float64)(x.c.start), x.b.mask)
	sums := unsafe.Slice((*float64)(x.dst.start), x.n)
	for term, offset := range offsets {
		for i, v := range unsafe.Slice(element[float64](x.a, offset), x.n) {
			sums[i] = math.FMA(v, weights[term], sums[i])
		}
	}
}

// counted returns the operand of a primitive that is a list.
func counted[T any](list []T) vector {
	return vector{unsafe.Pointer(unsafe.SliceData(list)), len(list)}
}
