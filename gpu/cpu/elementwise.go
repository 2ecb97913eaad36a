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

// binary computes the output elements from lo to hi, one run along the last axis at a time.
func (o *call) binary(lo, hi int) {
	c := o.c
	stridesA, stridesB := (*[4]uint32)(c.Params[kernel.BinaryStridesA:]), (*[4]uint32)(c.Params[kernel.BinaryStridesB:])
	const alongM, alongN, alongK, alongL = 0, 1, 2, 3
	f, stepA, stepB := c.Params[kernel.BinaryFunction], int(stridesA[alongL]), int(stridesB[alongL])
	k, n, l := int(c.K), int(c.N), int(c.L)
	for i, j := lo/l, lo%l; lo < hi; {
		// The divisions cost more than a short run, so they are repeated only when the third axis starts over.
		at := func(s *[4]uint32) int { return i/k/n*int(s[alongM]) + i/k%n*int(s[alongN]) + i%k*int(s[alongK]) }
		a, b := at(stridesA), at(stridesB)
		for end := i - i%k + k; i < end && lo < hi; i, j = i+1, 0 {
			dst := floats(o.dst)[lo:min(hi, lo+l-j)]
			o.combine(f, dst, floats(o.a)[a+j*stepA:], floats(o.b)[b+j*stepB:], stepA, stepB)
			lo += len(dst)
			a += int(stridesA[alongK])
			b += int(stridesB[alongK])
		}
	}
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

// axes holds the size of each output axis of a transpose, and its stride in the input.
type axes struct{ n, stride [4]int }

// cast converts elements in groups of four, so that two threads never write to the same word.
func (o *call) cast() {
	n := int(o.c.M) * int(o.c.N)
	o.forSpans((n+3)/4, 8, func(o *call, lo, hi int) {
		n := int(o.c.M) * int(o.c.N)
		for i := 4 * lo; i < min(n, 4*hi); i++ {
			o.put(i, o.get(i))
		}
	})
}

// get returns element i of A as a float64, which represents every element type exactly.
func (o *call) get(i int) float64 {
	switch o.c.A.Type {
	case kernel.BF16:
		b := asBytes(o.a)[2*i:]
		return float64(math.Float32frombits(uint32(b[0])<<16 | uint32(b[1])<<24))
	case kernel.I8:
		return float64(int8(asBytes(o.a)[i]))
	case kernel.I32:
		return float64(ints(o.a)[i])
	}
	return float64(floats(o.a)[i])
}

func (o *call) put(i int, v float64) {
	switch o.c.Dst.Type {
	case kernel.BF16:
		w := math.Float32bits(canon(float32(v)))
		if v == v {
			w += 0x7fff + w>>16&1
		}
		b := asBytes(o.dst)[2*i:]
		b[0], b[1] = byte(w>>16), byte(w>>24)
	case kernel.I8:
		asBytes(o.dst)[i] = byte(int8(integer(v, math.MinInt8, math.MaxInt8)))
	case kernel.I32:
		ints(o.dst)[i] = int32(integer(v, math.MinInt32, math.MaxInt32))
	default:
		floats(o.dst)[i] = canon(float32(v))
	}
}

func integer(v, lo, hi float64) int64 {
	if v != v {
		return 0
	}
	return int64(min(max(v, lo), hi))
}

// random fills the words of Dst from index 4·lo up to 4·hi with random values.
func (o *call) random(lo, hi int) {
	p := o.c.Params
	seed := [2]uint32{p[kernel.RNGSeed], p[kernel.RNGSeedHigh]}
	counter := uint64(p[kernel.RNGCounter]) | uint64(p[kernel.RNGCounterHigh])<<32
	n := int(o.c.M) * int(o.c.N)
	if p[kernel.RandomDistribution] == kernel.Uniform {
		lo += o.uniformSIMD(floats(o.dst)[4*lo:min(n, 4*hi)], counter+uint64(lo), seed) / 4
	}
	for i := lo; i < hi; i++ {
		c := counter + uint64(i)
		w := philox([4]uint32{uint32(c), uint32(c >> 32)}, seed)
		switch p[kernel.RandomDistribution] {
		case kernel.Uniform:
			for j, x := range w {
				w[j] = math.Float32bits(uniformOf(x))
			}
		case kernel.Normal:
			for j := 0; j < 4; j += 2 {
				r := sqrt(-2 * log(float32(w[j]>>8+1)*0x1p-24))
				s, c := sincos(float64(w[j+1]>>8) * (6.283185307179586 * 0x1p-24))
				w[j], w[j+1] = math.Float32bits(float32(r*c)), math.Float32bits(float32(r*s))
			}
		}
		copy(o.dst[4*i:min(n, 4*i+4)], w[:])
	}
}

// uniformOf returns the number in [0, 1) that a random word stands for.
func uniformOf(word uint32) float32 { return float32(word>>8) * 0x1p-24 }
