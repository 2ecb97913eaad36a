package cases

import (
	"math"

	"idlemesh/gpu/array/grid"
	"idlemesh/gpu/array/math32"
	"idlemesh/gpu/array/math64"
	"idlemesh/gpu/array/rng"
)

//idlemesh:kernel
func Math32(a, b uint64) (out [2][9]uint64) {
	x, y := math.Float32frombits(uint32(a)), math.Float32frombits(uint32(b))
	for i := range out {
		sin, cos := math32.Sincos(x)
		out[i] = [...]uint64{
			canonical(math32.Exp(x)), canonical(math32.Log1p(x)), canonical(math32.Tanh(x)), canonical(sin), canonical(cos),
			canonical(math32.Atan2(x, y)), canonical(math32.Erf(x)), canonical(math32.Pow(x, y)),
			canonical(math32.Hypot(x, y)),
		}
		x, y = float32(int16(a*b))/3000, float32(int8(b))/16
	}
	return out
}

//idlemesh:kernel
func Math64(a, b uint64) (out [2][9]uint64) {
	x, y := math.Float64frombits(a), math.Float64frombits(b)
	for i := range out {
		sin, cos := math64.Sincos(x)
		out[i] = [...]uint64{
			canonical(math64.Exp(x)), canonical(math64.Log1p(x)), canonical(math64.Tanh(x)), canonical(sin), canonical(cos),
			canonical(math64.Atan2(x, y)), canonical(math64.Erf(x)), canonical(math64.Pow(x, y)),
			canonical(math64.Hypot(x, y)),
		}
		x, y = float64(int16(a*b))/3000, float64(int8(b))/16
	}
	return out
}

//idlemesh:kernel
func Deviates(a, b uint64) [5]uint64 {
	random := rng.New(a, b)
	x, y := random.NormPair()
	return [...]uint64{
		canonical(x), canonical(y), canonical(random.ExpFloat32()), canonical(random.Float64()),
		uint64(random.Uint32N(uint32(a) | 1)),
	}
}

//idlemesh:kernel
func Grids(a, b uint64) [4]uint64 {
	u := grid.Of[uint64, int32]([]uint64{1, 2, 3, 4, 5, 6}, 2, 3)
	y, x := int32(a), int32(b)
	return [...]uint64{u.Clamped(y, x), u.Or(y, x, 9), u.Wrapped(y%3, x%4), u.At(y&3, x&3)}
}
