package cpu

import (
	"math"

	"idlemesh/gpu/kernel"
)

// param returns Params[i] as a float32.
func (o *call) param(i int) float32 { return math.Float32frombits(o.c.Params[i]) }

func (o *call) rmsnorm(i int) {
	n := int(o.c.N)
	dst, a := frow(o.dst, i, n), frow(o.a, i, n)
	inv := 1 / sqrt(o.dot(a, a)/float32(n)+o.param(kernel.NormEpsilon))
	var b []float32
	if o.b != nil {
		b = floats(o.b)[:n]
	}
	o.scale(dst, a, b, inv)
}

// scale multiplies each element of the input by a scalar and stores the result in dst. If b is not nil, each result
// is also multiplied by the matching element of b.
func scale(dst, a, b []float32, by float32) {
	for j, v := range a {
		v = float32(by * v)
		if b != nil {
			v = float32(v * b[j])
		}
		dst[j] = canon(v)
	}
}

func (o *call) layernorm(i int) {
	n := int(o.c.N)
	dst, a := frow(o.dst, i, n), frow(o.a, i, n)
	mean := [1]float32{o.laneSum(a) / float32(n)}
	o.combine(kernel.Minus, dst, a, mean[:], 1, 0)
	inv := 1 / sqrt(o.dot(dst, dst)/float32(n)+o.param(kernel.NormEpsilon))
	b, c := floats(o.b), floats(o.d)
	for j := o.affineSIMD(dst, b, c, inv); j < n; j++ {
		v := float32(inv * dst[j])
		switch {
		case o.b != nil && o.d != nil:
			v = fma(v, b[j], c[j])
		case o.b != nil:
			v = float32(v * b[j])
		case o.d != nil:
			v += c[j]
		}
		dst[j] = canon(v)
	}
}

func (o *call) logSoftmax(i int) {
	n := int(o.c.N)
	dst, a := frow(o.dst, i, n), frow(o.a, i, n)
	s := o.getScratch()
	defer o.scratch.Put(s)
	s.a = grow(s.a, n)
	copy(s.a, a)
	m := maxOrNaN(a)
	sum := log(o.exponentials(s.a))
	for j, v := range a {
		if v == m {
			v = 0
		} else {
			v -= m
		}
		dst[j] = canon(v - sum)
	}
}

// maxOrNaN returns the largest element of v, or NaN if any element is NaN.
func maxOrNaN(v []float32) float32 {
	m := float32(math.Inf(-1))
	for _, x := range v {
		if x != x {
			return x
		}
		m = max(m, x)
	}
	return m
}

func divide(v []float32, by float32) {
	for j, x := range v {
		v[j] = canon(x / by)
	}
}

func (o *call) softmax(i int) {
	n := int(o.c.N)
	dst, a := frow(o.dst, i, n), frow(o.a, i, n)
	if !o.softmaxSIMD(dst, a) {
		copy(dst, a)
		o.divide(dst, o.exponentials(dst))
	}
}

// exponentials replaces v with exp(v - max(v)) and returns the sum, which is NaN if any element is NaN.
func exponentials(v []float32) float32 {
	m := float32(math.Inf(-1))
	for _, x := range v {
		if x > m || x != x {
			m = x
		}
		if x != x {
			break
		}
	}
	for j, x := range v {
		if x == m {
			v[j] = 1
		} else {
			v[j] = exp(x - m)
		}
	}
	return laneSum(v)
}

func (o *call) pairwise(lo, hi int) {
	dst, a, b := floats(o.dst), floats(o.a), floats(o.b)
	do := (*call).add
	if o.c.Op == kernel.Mul {
		do = (*call).mul
	}
	if o.c.Flags&kernel.ByRow == 0 {
		do(o, dst[lo:hi], a[lo:hi], b[lo:hi])
		return
	}
	for n := int(o.c.N); lo < hi; {
		at := lo % n
		end := min(hi, lo+n-at)
		do(o, dst[lo:end], a[lo:end], b[at:])
		lo = end
	}
}

func add(dst, a, b []float32) {
	for i, v := range a {
		dst[i] = canon(v + b[i])
	}
}

func mul(dst, a, b []float32) {
	for i, v := range a {
		dst[i] = canon(float32(v * b[i]))
	}
}

func (o *call) swiglu(lo, hi int) {
	o.swish(floats(o.dst)[lo:hi], floats(o.a)[lo:hi], floats(o.b)[lo:hi])
}

func swish(dst, a, b []float32) {
	for i, v := range a {
		dst[i] = canon(silu(v) * b[i])
	}
}

func (o *call) fill(lo, hi int) {
	dst := o.dst[lo:hi]
	dst[0] = o.c.Params[kernel.FillBits]
	for done := 1; done < len(dst); {
		done += copy(dst[done:], dst[:done])
	}
}

func (o *call) copy(lo, hi int) {
	n := int(o.c.N)
	from, to := max(n, int(o.c.Params[kernel.CopyLeadA])), max(n, int(o.c.Params[kernel.CopyLeadDst]))
	for i, j := lo/n, lo%n; lo < hi; i, j = i+1, 0 {
		lo += copy(o.dst[i*to+j:], o.a[i*from+j:][:min(n-j, hi-lo)])
	}
}
