package cpu

import (
	"math"
	"slices"

	"idlemesh/gpu/kernel"
)

// The methods in this file are SIMD versions of the plain Go functions of the same name. They process multiples of
// eight elements and leave the remainder to plain Go.

func (o *call) dot(a, b []float32) float32 {
	n := len(a) &^ 7
	if !o.simd || n == 0 {
		return dot(a, b)
	}
	var s [lanes]float32
	dot16(n, &a[0], &b[0], &s[0])
	for j := n; j < len(a); j++ {
		s[j%lanes] = fma(a[j], b[j], s[j%lanes])
	}
	return fold(&s)
}

func (o *call) exponentials(v []float32) float32 {
	if !o.simd || len(v) < 8 {
		return exponentials(v)
	}
	_, sum := o.exponentialsAndMaximum(v)
	return sum
}

// exponentialsAndMaximum is like exponentials, and also returns the maximum that it has subtracted. It needs SIMD.
func (o *call) exponentialsAndMaximum(v []float32) (m, sum float32) {
	n := len(v) &^ 7
	if n == 0 {
		m = maxOrNaN(v)
	} else {
		m = max8(len(v), &v[0])
	}
	if m-m != 0 { // m is NaN or infinite.
		return m, exponentials(v)
	}
	var s [lanes]float32
	exp8(n, &v[0], m, &s[0])
	if n < len(v) { // One more vector is much faster than a few emulated FMAs.
		tail := [8]float32{m, m, m, m, m, m, m, m}
		var unused [lanes]float32
		copy(tail[:], v[n:])
		exp8(8, &tail[0], m, &unused[0])
		for j := n; j < len(v); j++ {
			v[j] = tail[j-n]
			s[j%lanes] += v[j]
		}
	}
	return m, fold(&s)
}

// softmaxSIMD reports false, and does nothing, unless AVX-512 can compute a row in whole vectors.
func (o *call) softmaxSIMD(dst, a []float32) bool {
	if !o.isWide(len(a)) {
		return false
	}
	m := max16(len(a), &a[0])
	if m-m != 0 { // m is NaN or infinite.
		return false
	}
	var s [lanes]float32
	exp16(len(a), &dst[0], &a[0], m, &s[0])
	div16(len(a), &dst[0], fold(&s))
	return true
}

// swigluBackSIMD computes a prefix of both gradients, and returns its length.
func (o *call) swigluBackSIMD(dGate, dUp, gate, up, dy []float32) int {
	n := len(gate) &^ 15
	if !o.simd || !o.avx512 || n == 0 {
		return 0
	}
	swigluBack16(n, &dGate[0], &dUp[0], &gate[0], &up[0], &dy[0])
	return n
}

func (o *call) divide(v []float32, by float32) {
	n := 0
	if o.simd && len(v) >= 8 {
		n = len(v) &^ 7
		div8(n, &v[0], by)
	}
	divide(v[n:], by)
}

func (o *call) scale(dst, a, b []float32, by float32) {
	n := 0
	if o.simd && len(a) >= 8 && b != nil {
		n = len(a) &^ 7
		scaled8(n, &dst[0], &a[0], &b[0], by)
		b = b[n:]
	}
	scale(dst[n:], a[n:], b, by)
}

func (o *call) swish(dst, a, b []float32) {
	n := 0
	if o.simd && o.avx512 && len(a) >= 16 {
		n = len(a) &^ 15
		swiglu16(n, &dst[0], &a[0], &b[0])
	}
	if rest := (len(a) - n) &^ 7; o.simd && rest > 0 {
		swiglu8(rest, &dst[n], &a[n], &b[n])
		n += rest
	}
	swish(dst[n:], a[n:], b[n:])
}

func (o *call) weightedSum(dst, weight, values []float32, width int) {
	n := 0
	if o.simd {
		n = len(dst) &^ 7
		clear(dst[:n])
	}
	for t := 0; t < len(weight) && n > 0; t += blockK {
		accumulateColumns(min(blockK, len(weight)-t), &weight[t], values[t*width:], width, dst[:n])
	}
	if n < len(dst) {
		weightedSum(dst[n:], weight, values[n:], width)
	}
}

// accumulateColumns adds to sums the product of the k-element vector x and the first k rows of b. len(sums) must be a
// multiple of 8. It uses the widest kernel that fits, because more independent accumulators hide FMA latency.
func accumulateColumns(k int, x *float32, b []float32, stride int, sums []float32) {
	for n := 0; len(sums) > 0; b, sums = b[n:], sums[n:] {
		switch {
		case len(sums) >= 64:
			n = 64
			gemvCols64(k, x, &b[0], stride, &sums[0])
		case len(sums) >= 32:
			n = 32
			gemvCols32(k, x, &b[0], stride, &sums[0])
		case len(sums) >= 16:
			n = 16
			gemvCols16(k, x, &b[0], stride, &sums[0])
		default:
			n = 8
			gemvCols8(k, x, &b[0], stride, &sums[0])
		}
	}
}

func (o *call) add(dst, a, b []float32) {
	if o.isWide(len(a)) {
		plus16(len(a), &dst[0], &a[0], &b[0])
		return
	}
	n := 0
	if o.simd && len(a) >= 8 {
		n = len(a) &^ 7
		add8(n, &dst[0], &a[0], &b[0])
	}
	add(dst[n:], a[n:], b[n:])
}

func (o *call) mul(dst, a, b []float32) {
	if o.isWide(len(a)) {
		times16(len(a), &dst[0], &a[0], &b[0])
		return
	}
	n := 0
	if o.simd && len(a) >= 8 {
		n = len(a) &^ 7
		mul8(n, &dst[0], &a[0], &b[0])
	}
	mul(dst[n:], a[n:], b[n:])
}

func (o *call) rotate(x, y, cos, sin []float32) {
	n := 0
	if o.simd && len(x) >= 8 {
		n = len(x) &^ 7
		rotate8(n, &x[0], &y[0], &cos[0], &sin[0])
	}
	rotate(x[n:], y[n:], cos[n:], sin[n:])
}

func (o *call) scores(e, q, keys []float32, width int, scale float32) {
	if !o.simd || len(q)%8 != 0 {
		scores(e, q, keys, width, scale)
		return
	}
	scores8(len(e), len(q), &q[0], &keys[0], width, scale, &e[0])
}

// unarySIMD applies f to a prefix of a if there is a SIMD kernel for f. It returns the length of that prefix.
func (o *call) unarySIMD(f kernel.Function, dst, a []float32, p, q float32) int {
	n := len(a) &^ 7
	if !o.simd || n == 0 {
		return 0
	}
	if o.isWide(n) && unaryWide(f, dst[:n], a) {
		return n
	}
	switch f {
	case kernel.Neg:
		o.combineWith(kernel.Times, dst[:n], a, -1)
	case kernel.Square:
		mul8(n, &dst[0], &a[0], &a[0])
	case kernel.Abs:
		abs8(n, &dst[0], &a[0])
	case kernel.Sqrt:
		sqrt8(n, &dst[0], &a[0])
	case kernel.Floor:
		floor8(n, &dst[0], &a[0])
	case kernel.Ceil:
		ceil8(n, &dst[0], &a[0])
	case kernel.Round:
		round8(n, &dst[0], &a[0])
	case kernel.Sign:
		sign8(n, &dst[0], &a[0])
	case kernel.Log:
		log8(n, &dst[0], &a[0])
	case kernel.Reciprocal:
		combineSIMD(kernel.Over, dst[:n], []float32{1}, a, 0, 1)
	case kernel.Sin:
		sincos8(n, &dst[0], nil, &a[0], 1)
	case kernel.Cos:
		sincos8(n, nil, &dst[0], &a[0], 1)
	case kernel.Tanh:
		tanh8(n, &dst[0], &a[0])
	case kernel.Exp:
		expo8(n, &dst[0], &a[0])
	case kernel.Sigmoid:
		sigmoid8(n, &dst[0], &a[0])
	case kernel.Rectify:
		relu8(n, &dst[0], &a[0])
	case kernel.SwishOf:
		silu8(n, &dst[0], &a[0])
	case kernel.GELUOf:
		gelu8(n, &dst[0], &a[0])
	case kernel.Erf:
		erf8(n, &dst[0], &a[0])
	case kernel.HardSigmoid:
		clamp8(n, &dst[0], &a[0], p, q, 0, 1)
	case kernel.Clip:
		if !(p <= q) {
			return 0
		}
		clamp8(n, &dst[0], &a[0], 1, math.Float32frombits(1<<31), p, q) // Adding -0 changes no number.
	default:
		return 0
	}
	return n
}

func (o *call) laneSum(a []float32) float32 {
	n := len(a) &^ 7
	if !o.simd || n == 0 {
		return laneSum(a)
	}
	var s [lanes]float32
	sum16(n, &a[0], &s[0])
	for j := n; j < len(a); j++ {
		s[j%lanes] += a[j]
	}
	return fold(&s)
}

// affineSIMD applies the last step of layernorm to a prefix of v, and returns the length of that prefix.
func (o *call) affineSIMD(v, weight, bias []float32, by float32) int {
	n := len(v) &^ 7
	if !o.simd || n == 0 || len(weight) == 0 || len(bias) == 0 {
		return 0
	}
	affine8(n, &v[0], &weight[0], &bias[0], by)
	return n
}

func (o *call) combine(f kernel.Function, dst, a, b []float32, sa, sb int) {
	if o.isWide(len(dst)) && combineWide(f, dst, a, b, sa, sb) {
		return
	}
	if o.simd && len(dst) >= 8 && f != kernel.PReLU && max(sa, sb) <= 1 {
		combineSIMD(f, dst, a, b, sa, sb)
	} else {
		combineStrided(f, dst, a, b, sa, sb)
	}
}

// combineSIMD is combineStrided for strides of 0 and 1, and for every function but PReLU.
func combineSIMD(f kernel.Function, dst, a, b []float32, sa, sb int) {
	n := len(dst) &^ 7
	if f == kernel.Times && sa == 1 && sb == 0 && b[0] == 1 { // This is how a view is copied.
		canon8(n, &dst[0], &a[0])
		combineStrided(f, dst[n:], a[n:], b, 1, 0)
		return
	}
	var repeated [2][8]float32
	x, y := firstVector(a, sa, &repeated[0]), firstVector(b, sb, &repeated[1])
	switch f { // A table of functions would move the arrays to the heap.
	case kernel.Plus:
		binaryPlus8(n, &dst[0], x, y, 32*sa, 32*sb)
	case kernel.Minus:
		binaryMinus8(n, &dst[0], x, y, 32*sa, 32*sb)
	case kernel.Times:
		binaryTimes8(n, &dst[0], x, y, 32*sa, 32*sb)
	case kernel.Over:
		binaryOver8(n, &dst[0], x, y, 32*sa, 32*sb)
	case kernel.Least:
		binaryLeast8(n, &dst[0], x, y, 32*sa, 32*sb)
	case kernel.Equal:
		binaryEqual8(n, &dst[0], x, y, 32*sa, 32*sb)
	case kernel.NotEqual:
		binaryNotEqual8(n, &dst[0], x, y, 32*sa, 32*sb)
	case kernel.Less:
		binaryLess8(n, &dst[0], x, y, 32*sa, 32*sb)
	case kernel.LessOrEqual:
		binaryLessOrEqual8(n, &dst[0], x, y, 32*sa, 32*sb)
	case kernel.Most:
		binaryMost8(n, &dst[0], x, y, 32*sa, 32*sb)
	}
	combineStrided(f, dst[n:], a[n*sa:], b[n*sb:], sa, sb)
}

func (o *call) largest(v []float32) int {
	n := len(v) &^ 7
	if !o.simd || n == 0 {
		return largest(v)
	}
	m := max8(len(v), &v[0])
	if m != m {
		return largest(v)
	}
	return slices.Index(v, m)
}

// axpy multiplies the vector x by a scalar and adds the result to v.
func (o *call) axpy(v, x []float32, by float32) {
	n := 0
	if o.simd && len(v) >= 8 {
		n = len(v) &^ 7
		axpy8(n, &v[0], &x[0], by)
	}
	axpy(v[n:], x[n:], by)
}

// adamwSIMD applies the AdamW update to a prefix of the elements and returns the length of that prefix.
func (o *call) adamwSIMD(w, g, m, v []float32, shrink float32) int {
	n := len(w) &^ 7
	if !o.simd || n == 0 {
		return 0
	}
	b1, b2 := o.param(kernel.AdamWBeta1), o.param(kernel.AdamWBeta2)
	rate, eps := o.param(kernel.AdamWRate), o.param(kernel.AdamWEpsilon)
	c1, c2 := o.param(kernel.AdamWCorrection1), o.param(kernel.AdamWCorrection2)
	adamw8(n, &w[0], &g[0], &m[0], &v[0], -rate, b1, 1-b1, b2, 1-b2, eps, c1, c2, shrink)
	return n
}

// firstVector returns the first eight elements of an operand with a stride of 1, or fills repeated for a stride of 0.
func firstVector(v []float32, stride int, repeated *[8]float32) *float32 {
	if stride != 0 {
		return &v[0]
	}
	x := v[0]
	*repeated = [8]float32{x, x, x, x, x, x, x, x}
	return &repeated[0]
}

// chooseSIMD computes a prefix of choose's result, and returns the length of that prefix.
func (o *call) chooseSIMD(dst, condition, yes, no []float32) int {
	n := len(dst) &^ 7
	if !o.simd || n == 0 {
		return 0
	}
	var repeated [3][8]float32
	sc, sy, sn := strideOf(condition), strideOf(yes), strideOf(no)
	select8(n, &dst[0], firstVector(condition, sc, &repeated[0]), firstVector(yes, sy, &repeated[1]),
		firstVector(no, sn, &repeated[2]), 32*sc, 32*sy, 32*sn)
	return n
}

// castSIMD converts a prefix of the elements from lo to hi, and returns the length of that prefix.
func (o *call) castSIMD(lo, hi int) int {
	n := (hi - lo) &^ 7
	from, to := o.c.A.Type, o.c.Dst.Type
	switch {
	case !o.simd || n == 0:
		return 0
	case from == kernel.I32 && to == kernel.F32:
		toFloat8(n, &floats(o.dst)[lo], &ints(o.a)[lo])
	case from == kernel.F32 && to == kernel.I32:
		toInt8(n, &ints(o.dst)[lo], &floats(o.a)[lo])
	default:
		return 0
	}
	return n
}

// fmaSIMD computes a prefix of the result of call.fma, and returns the length of that prefix.
func (o *call) fmaSIMD(dst, a, b, c []float32) int {
	n := len(dst) &^ 7
	if !o.simd || n == 0 {
		return 0
	}
	var repeated [8]float32
	fma8(n, &dst[0], firstVector(a, strideOf(a), &repeated), &b[0], &c[0], 32*strideOf(a))
	return n
}

// maxOrNaN may differ from the plain function in the sign of a zero.
func (o *call) maxOrNaN(v []float32) float32 {
	if !o.simd || len(v) < 8 {
		return maxOrNaN(v)
	}
	return max8(len(v), &v[0])
}

// uniformSIMD fills a prefix of dst with the uniform numbers from a counter on, and returns the length of that prefix.
func (o *call) uniformSIMD(dst []float32, counter uint64, key [2]uint32) int {
	n := len(dst) &^ 15
	if !o.simd || n == 0 {
		return 0
	}
	if o.avx512 && n%64 == 0 {
		uniform64(n, &dst[0], counter, key[0], key[1])
		return n
	}
	var keys [10][2]uint32
	for i := range keys {
		keys[i], key = key, nextPhiloxKey(key)
	}
	uniform16(n, &dst[0], &[4]uint64{counter, counter + 2, counter + 1, counter + 3}, &keys)
	return n
}

// normalSIMD is like uniformSIMD for normal numbers.
func (o *call) normalSIMD(dst []float32, counter uint64, key [2]uint32) int {
	n := o.uniformSIMD(dst, counter, key)
	if n > 0 {
		boxMuller8(n/2, &dst[0])
	}
	return n
}

// sincosSIMD computes the sines and cosines of a prefix of the angles a·scale, and returns the length of that prefix.
func (o *call) sincosSIMD(sin, cos, a []float32, scale float64) int {
	n := len(a) &^ 7
	if !o.simd || n == 0 {
		return 0
	}
	sincos8(n, &sin[0], &cos[0], &a[0], scale)
	return n
}

func (o *call) transposeMatrix(to []float32, toStride int, from []float32, fromStride, rows, columns int) {
	if o.simd {
		transposeSIMD(to, toStride, from, fromStride, rows, columns)
	} else {
		transposeMatrix(to, toStride, from, fromStride, rows, columns)
	}
}

// minOrNaN is the counterpart of maxOrNaN.
func (o *call) minOrNaN(v []float32) float32 {
	if !o.simd || len(v) < 8 {
		return reduceStrided(kernel.ReduceMin, v, len(v), 1)
	}
	return min8(len(v), &v[0])
}
