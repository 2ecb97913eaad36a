package elementary_test

import (
	"flag"
	"math"
	"math/big"
	"math/rand/v2"
	"testing"

	"idlemesh/gpu/array/math32"
	"idlemesh/gpu/array/math64"
)

var samples = flag.Int("samples", 500, "arguments for each function of float64; those of float32 get 200 times as many")

// A function has two arguments, of which most ignore the second.
type function struct {
	name string
	// These bound the errors in units of the last place, as docs/reference/go-kernels.md does.
	bound32, bound64 float64
	of32             func(x, y float32) float32
	of64, standard   func(x, y float64) float64
	// exact is called only if the standard result is finite and not zero, and the arguments are within limit.
	exact func(x, y float64) *big.Float
	limit float64
}

func unary[T, R any](f func(T) R) func(x, y T) R { return func(x, _ T) R { return f(x) } }

func functions() []function {
	const all = math.MaxFloat64
	row := func(name string, bound32, bound64 float64, of32 func(float32) float32, of64, standard func(float64) float64,
		reference func(x float64) *big.Float, limit float64,
	) function {
		return function{name, bound32, bound64, unary(of32), unary(of64), unary(standard), unary(reference), limit}
	}
	of := func(f func(*big.Float) *big.Float) func(float64) *big.Float {
		return func(x float64) *big.Float { return f(exact(x)) }
	}
	other := func(x float64) *big.Float { return exact(0).Sqrt(sub(exact(1), mul(exact(x), exact(x)))) }
	return []function{
		row("Exp", 1.5, 1.5, math32.Exp, math64.Exp, math.Exp, of(exp), 750),
		row("Expm1", 3, 3, math32.Expm1, math64.Expm1, math.Expm1, of(expm1), 750),
		row("Log", 1.5, 1.5, math32.Log, math64.Log, standardLog, log, all),
		row("Log1p", 2, 2, math32.Log1p, math64.Log1p, math.Log1p,
			func(x float64) *big.Float { return log1p(exact(x), math.Log1p(x)) }, all),
		row("Sin", 3, 3, math32.Sin, math64.Sin, math.Sin, of(sin), all),
		row("Cos", 3, 3, math32.Cos, math64.Cos, math.Cos, of(cos), all),
		row("Tan", 5, 5, math32.Tan, math64.Tan, math.Tan,
			func(x float64) *big.Float { return quo(sin(exact(x)), cos(exact(x))) }, all),
		row("Asin", 4, 4, math32.Asin, math64.Asin, math.Asin,
			func(x float64) *big.Float { return atan2(exact(x), other(x), math.Asin(x)) }, 1),
		row("Acos", 4, 4, math32.Acos, math64.Acos, math.Acos,
			func(x float64) *big.Float { return atan2(other(x), exact(x), math.Acos(x)) }, 1),
		row("Atan", 3, 3, math32.Atan, math64.Atan, math.Atan,
			func(x float64) *big.Float { return atan2(exact(x), exact(1), math.Atan(x)) }, all),
		row("Tanh", 4, 4, math32.Tanh, math64.Tanh, math.Tanh,
			func(x float64) *big.Float { return quo(expm1(exact(2*x)), add(exp(exact(2*x)), exact(1))) }, 100),
		row("Erf", 2, 2, math32.Erf, math64.Erf, math.Erf, of(erf), 7),
		{"Atan2", 3, 3, math32.Atan2, math64.Atan2, standardAtan2,
			func(y, x float64) *big.Float { return atan2(exact(y), exact(x), standardAtan2(y, x)) }, all},
		{"Hypot", 1.5, 1.5, math32.Hypot, math64.Hypot, math.Hypot, func(x, y float64) *big.Float {
			return exact(0).Sqrt(add(mul(exact(x), exact(x)), mul(exact(y), exact(y))))
		}, all},
		{"Pow", 8, 40, math32.Pow, math64.Pow, math.Pow, func(x, y float64) *big.Float {
			return mul(exact(math.Copysign(1, math.Pow(x, y))), exp(mul(exact(y), log(math.Abs(x)))))
		}, all},
	}
}

// standardLog mends math.Log, whose assembly for amd64 is wrong for subnormal numbers.
func standardLog(x float64) float64 {
	if math.Abs(x) < 0x1p-1022 {
		return math.Log(x*0x1p64) - 64*math.Ln2
	}
	return math.Log(x)
}

// standardAtan2 mends the sign of math.Atan2, which is wrong if y/x underflows and x is negative.
func standardAtan2(y, x float64) float64 { return math.Copysign(math.Atan2(y, x), y) }

// arguments returns all pairs of special values, followed by n random pairs. The numbers of a width lie between
// 2^-span and 2^span.
func arguments(name string, n int, span float64) (pairs [][2]float64) {
	special := []float64{0, 0.5, 1, 2, 3, 1 << 24, 1<<53 - 1, math.Inf(1), math.NaN()}
	special = append(special, math.Exp2(-span), math.Exp2(span-60))
	for _, x := range special {
		for _, y := range special {
			pairs = append(pairs, [2]float64{x, y}, [2]float64{-x, y}, [2]float64{x, -y}, [2]float64{-x, -y})
		}
	}
	rng := rand.New(rand.NewPCG(1, 2))
	signed := func() float64 { return 2*rng.Float64() - 1 }
	number := func() float64 {
		switch rng.IntN(5) {
		case 0:
			return signed() * math.Exp2(span*signed())
		case 1:
			return math.Round(math.Exp2(24*rng.Float64())) * math.Pi / 2
		case 2:
			return 1 + signed()*math.Exp2(-20*rng.Float64())
		}
		return signed() * math.Exp2(11*rng.Float64()-1)
	}
	for range n {
		x, y := number(), number()
		if name == "Pow" && rng.IntN(2) == 0 { // The error is greatest for results near the ends of the range.
			x = math.Abs(x)
			y = span * signed() / math.Log2(x)
		}
		pairs = append(pairs, [2]float64{x, y})
	}
	if name != "Pow" && name != "Atan2" && name != "Hypot" {
		for i := range pairs {
			pairs[i][1] = 1
		}
	}
	return pairs
}

// isSpecial reports whether a result must match exactly, with its sign.
func isSpecial(x float64) bool { return x == 0 || x-x != 0 }

func isSame(a, b float64) bool { return math.Float64bits(a) == math.Float64bits(b) || a != a && b != b }

func TestErrorsOfFloat32AreWithinTheirBounds(t *testing.T) {
	for _, f := range functions() {
		var worst float64
		for _, pair := range arguments(f.name, 200**samples, 149) {
			x, y := float32(pair[0]), float32(pair[1])
			got, want := float64(f.of32(x, y)), f.standard(float64(x), float64(y))
			var ulps float64
			if !isSame(got, float64(float32(want))) {
				ulps = math.Abs(got-want) / math.Ldexp(1, max(math.Ilogb(want), -126)-23)
			}
			if !(ulps <= f.bound32) || isSpecial(want) && !isSame(got, want) {
				t.Fatalf("%s(%g, %g) = %g, want %g; the error is %.2f ulp", f.name, x, y, got, want, ulps)
			}
			worst = max(worst, ulps)
		}
		t.Logf("%s: %.2f ulp", f.name, worst)
	}
}

func TestErrorsOfFloat64AreWithinTheirBounds(t *testing.T) {
	for _, f := range functions() {
		var worst float64
		for _, pair := range arguments(f.name, *samples, 1074) {
			x, y := pair[0], pair[1]
			got, want := f.of64(x, y), f.standard(x, y)
			if isSpecial(want) || isSpecial(x) || isSpecial(y) || math.Abs(x) > f.limit {
				if !isSame(got, want) && (isSpecial(want) || !(math.Abs(got/want-1) < 1e-12)) {
					t.Fatalf("%s(%g, %g) = %g, want %g", f.name, x, y, got, want)
				}
				continue
			}
			reference := f.exact(x, y)
			ulp := exact(math.Ldexp(1, max(reference.MantExp(nil)-1, -1022)-52))
			ulps, _ := quo(sub(exact(got), reference), ulp).Float64()
			if !(math.Abs(ulps) <= f.bound64) {
				t.Fatalf("%s(%g, %g) = %g, want %.20g; the error is %.2f ulp", f.name, x, y, got, reference, ulps)
			}
			worst = max(worst, math.Abs(ulps))
		}
		t.Logf("%s: %.2f ulp", f.name, worst)
	}
}
