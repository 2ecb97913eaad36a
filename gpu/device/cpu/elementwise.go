package cpu

import (
	"math"

	"idlemesh/gpu/kernel"
)

func (o *call) unary(lo, hi int) {
	p, q := o.param(kernel.UnaryP), o.param(kernel.UnaryQ)
	o.apply(o.c.Params[kernel.UnaryFunction], floats(o.dst)[lo:hi], floats(o.a)[lo:hi], p, q)
}

func (o *call) apply(f kernel.Function, dst, a []float32, p, q float32) {
	n := o.unarySIMD(f, dst, a, p, q)
	for i, v := range a[n:] {
		dst[n+i] = canon(apply(f, v, p, q))
	}
}

func apply(f kernel.Function, v, p, q float32) float32 {
	switch f {
	case kernel.Neg:
		return -v
	case kernel.Abs:
		return float32(math.Abs(float64(v)))
	case kernel.Square:
		return float32(v * v)
	case kernel.Sqrt:
		return sqrt(v)
	case kernel.Reciprocal:
		return 1 / v
	case kernel.LeakyReLU:
		if v < 0 {
			return float32(p * v)
		}
		return v
	case kernel.Rectify:
		return activate(kernel.FlagReLU, v)
	case kernel.HardSigmoid:
		return clamp(float32(p*v)+q, 0, 1)
	case kernel.HardSwish:
		return float32(v * clamp(float32(p*v)+q, 0, 1))
	case kernel.Clip:
		return clamp(v, p, q)
	case kernel.Floor:
		return float32(math.Floor(float64(v)))
	case kernel.Ceil:
		return float32(math.Ceil(float64(v)))
	case kernel.Round:
		return float32(math.RoundToEven(float64(v)))
	case kernel.Sign:
		return sign(v)
	}
	return transcendental(f, v, p)
}

// transcendental evaluates the unary functions whose results are bit-exact on CPUs but may differ on GPUs.
func transcendental(f kernel.Function, v, p float32) float32 {
	switch f {
	case kernel.Exp:
		return exp(v)
	case kernel.Log:
		return log(v)
	case kernel.Sin:
		s, _ := sincos(float64(v))
		return s
	case kernel.Cos:
		_, c := sincos(float64(v))
		return c
	case kernel.Tanh:
		return tanh(v)
	case kernel.Sigmoid:
		return sigmoid(v)
	case kernel.Erf:
		return erf(v)
	case kernel.ELU:
		if v < 0 {
			return float32(p * (exp(v) - 1))
		}
		return v
	case kernel.Softplus:
		return activate(kernel.FlagReLU, v) + log(1+exp(-float32(math.Abs(float64(v)))))
	case kernel.SwishOf:
		return silu(v)
	}
	return gelu(v)
}

func clamp(v, lo, hi float32) float32 {
	switch {
	case v < lo:
		return lo
	case v > hi:
		return hi
	}
	return v
}

func sign(v float32) float32 {
	switch {
	case v > 0:
		return 1
	case v < 0:
		return -1
	}
	return v // ±0 or NaN
}

// The larger and smaller functions propagate NaN, and return x if the arguments are equal.
func larger(x, y float32) float32 {
	if y > x || y != y {
		return y
	}
	return x
}

func smaller(x, y float32) float32 {
	if y < x || y != y {
		return y
	}
	return x
}

// combineStrided applies a function of the binary kernel to elements of a and b that are sa and sb apart.
func combineStrided(f kernel.Function, dst, a, b []float32, sa, sb int) {
	for j := range dst {
		dst[j] = canon(combine(f, a[j*sa], b[j*sb]))
	}
}

func combine(f kernel.Function, x, y float32) float32 {
	switch f {
	case kernel.Plus:
		return x + y
	case kernel.Minus:
		return x - y
	case kernel.Times:
		return float32(x * y)
	case kernel.Over:
		return x / y
	case kernel.Least:
		return smaller(x, y)
	case kernel.Most:
		return larger(x, y)
	case kernel.Equal:
		return truth(x == y)
	case kernel.NotEqual:
		return truth(x != y)
	case kernel.Less:
		return truth(x < y)
	case kernel.LessOrEqual:
		return truth(x <= y)
	}
	if x < 0 {
		return float32(x * y)
	}
	return x
}

func truth(holds bool) float32 { return float32(pick(holds, 1, 0)) }

// combineWith applies a function of the binary kernel to each element of a and one number.
func (o *call) combineWith(f kernel.Function, dst, a []float32, number float32) {
	o.combine(f, dst, a, []float32{number}, 1, 0)
}

// fma sets dst to a·b + c, rounded once. The factor a has the length of dst, or one element for all.
func (o *call) fma(dst, a, b, c []float32) {
	for j := o.fmaSIMD(dst, a, b, c); j < len(dst); j++ {
		dst[j] = canon(fma(a[j*strideOf(a)], b[j], c[j]))
	}
}

// transpose permutes the axes of A, splitting the rows of Dst among threads.
func (o *call) transpose() {
	c := o.c
	from := [4]int{int(c.M), int(c.N), int(c.K), int(c.L)}
	strides := [4]int{from[1] * from[2] * from[3], from[2] * from[3], from[3], 1}
	for i := range 4 {
		axis := c.Params[kernel.TransposePermutation] >> (4 * i) & 15
		o.axes.n[i], o.axes.stride[i] = from[axis], strides[axis]
	}
	n := &o.axes.n
	o.forRows(n[0]*n[1]*n[2], 2*n[3], func(o *call, i int) {
		n, s := &o.axes.n, &o.axes.stride
		a := o.a[i/n[2]/n[1]*s[0]+i/n[2]%n[1]*s[1]+i%n[2]*s[2]:]
		dst := row(o.dst, i, n[3])
		for j := range dst {
			dst[j] = a[j*s[3]]
		}
	})
}
