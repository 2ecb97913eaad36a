package cpu

import "idlemesh/gpu/kernel"

// The methods in this file are NEON versions of the plain Go functions of the same name. They process multiples of four
// elements and leave the remainder to plain Go.

// vectors returns the length of the prefix of v that the NEON kernels process.
func (o *call) vectors(v []float32) int { return pick(o.simd, len(v)&^3, 0) }

func (o *call) dot(a, b []float32) float32 {
	var sum [1]float32
	o.scores(sum[:], a, b, 0, 1)
	return sum[0]
}

func (o *call) scores(e, q, keys []float32, width int, scale float32) {
	if o.vectors(q) < len(q) {
		scores(e, q, keys, width, scale)
		return
	}
	dotRows(len(e), len(q), &q[0], &keys[0], width, &scale, &e[0])
}

func (o *call) laneSum(a []float32) float32 {
	n := len(a) &^ (lanes - 1)
	if !o.simd || n == 0 {
		return laneSum(a)
	}
	var s [lanes]float32
	sum16(n, &a[0], &s[0])
	for j, v := range a[n:] {
		s[j] += v
	}
	return fold(&s)
}

func (o *call) exponentials(v []float32) float32 {
	n := o.vectors(v)
	if n == 0 {
		return exponentials(v)
	}
	var m float32
	max4(n, &v[0], &m)
	if m = max(m, maxOrNaN(v[n:])); m-m != 0 { // m is NaN or infinite.
		return exponentials(v)
	}
	exp4(n, &v[0], &v[0], &m)
	for j := n; j < len(v); j++ {
		v[j] = exp(v[j] - m)
	}
	return o.laneSum(v)
}

func (o *call) weightedSum(dst, weight, values []float32, width int) {
	n := o.vectors(dst)
	clear(dst[:n])
	for t := 0; t < len(weight) && n > 0; t += blockK {
		addChains(n, min(blockK, len(weight)-t), &weight[t], &values[t*width], width, &dst[0])
	}
	if n < len(dst) {
		weightedSum(dst[n:], weight, values[n:], width)
	}
}

func (o *call) divide(v []float32, by float32) {
	n := o.vectors(v)
	if n > 0 {
		divide4(n, &v[0], &by)
	}
	divide(v[n:], by)
}

func (o *call) scale(dst, a, b []float32, by float32) {
	n := pick(b != nil, o.vectors(a), 0)
	if n > 0 {
		scale4(n, &dst[0], &a[0], &b[0], &by)
	}
	scale(dst[n:], a[n:], b[n:], by)
}

func (o *call) swish(dst, a, b []float32) {
	n := o.vectors(a)
	if n > 0 {
		swiglu4(n, &dst[0], &a[0], &b[0])
	}
	swish(dst[n:], a[n:], b[n:])
}

func (o *call) add(dst, a, b []float32) {
	n := o.vectors(a)
	if n > 0 {
		add4(n, &dst[0], &a[0], &b[0])
	}
	add(dst[n:], a[n:], b[n:])
}

func (o *call) mul(dst, a, b []float32) {
	n := o.vectors(a)
	if n > 0 {
		mul4(n, &dst[0], &a[0], &b[0])
	}
	mul(dst[n:], a[n:], b[n:])
}

// unarySIMD applies f to a prefix of a if there is a SIMD kernel for f. It returns the length of that prefix.
func (o *call) unarySIMD(f kernel.Function, dst, a []float32, _, _ float32) int {
	n := pick(f == kernel.Exp, o.vectors(a), 0)
	if n > 0 {
		exp4(n, &dst[0], &a[0], new(float32))
	}
	return n
}

// affineSIMD applies the last step of layernorm to a prefix of v, and returns the length of that prefix.
func (o *call) affineSIMD(v, weight, bias []float32, by float32) int {
	n := pick(len(weight) > 0 && len(bias) > 0, o.vectors(v), 0)
	if n > 0 {
		affine4(n, &v[0], &weight[0], &bias[0], &by)
	}
	return n
}
