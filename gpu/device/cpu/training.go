package cpu

import (
	"idlemesh/gpu/kernel"
)

func (o *call) train(m, n int) {
	c := o.c
	switch c.Op {
	case kernel.Conv2DBackData:
		w := c.Window()
		o.forRows(m*int(c.K), w.OutHigh*w.OutWide*w.Kernel[0]*w.Kernel[1]*n, (*call).conv2dBackData)
	case kernel.Conv2DBackFilter:
		w := c.Window()
		o.forRows(n*int(c.K)/int(max(c.L, 1)), m*w.OutHigh*w.OutWide*w.Kernel[0]*w.Kernel[1], (*call).conv2dBackFilter)
	case kernel.RMSNormBack, kernel.RMSNormBackData, kernel.LayerNormBack:
		o.normBack(m, n)
	case kernel.SoftmaxBack:
		o.forRows(m, 4*n, (*call).softmaxBack)
	case kernel.CrossEntropy:
		o.forRows(m, 20*n, (*call).xent)
	case kernel.CrossEntropyBack:
		o.forRows(m, 20*n, (*call).xentBack)
	case kernel.UnaryBack:
		o.forSpans(m*n, 40, (*call).unaryBack)
	case kernel.SwiGLUBack:
		o.forSpans(m*n, 40, (*call).swigluBack)
	case kernel.GetRowsBack:
		o.forSpans(n, min(m, grain), (*call).getRowsBack)
	case kernel.AttentionBack:
		o.forRows(int(c.L), grain, (*call).attentionBack)
	case kernel.SGD:
		o.forSpans(m*n, 8, (*call).sgd)
	case kernel.AdamW:
		o.forSpans(m*n, 30, (*call).adamw)
	case kernel.ClipNorm:
		o.forSpans(m*n, 2, (*call).clipNorm)
	}
}

// normBack computes the input gradient of each row, then the weight gradients, which need the per-row statistics from
// the first pass.
func (o *call) normBack(m, n int) {
	s := o.getScratch()
	defer o.scratch.Put(s)
	s.image = grow(s.image, 2*m)
	o.stats = s.image
	o.forRows(m, 12*n, (*call).normRowBack)
	if o.c.Op == kernel.RMSNormBackData {
		return
	}
	o.forSpans(n, min(4*m, grain/128), (*call).normWeightsBack)
}

func (o *call) normRowBack(i int) {
	n := int(o.c.N)
	dst, a, dy := frow(o.dst, i, n), frow(o.a, i, n), frow(o.d, i, n)
	s := o.getScratch()
	defer o.scratch.Put(s)
	s.a, s.b = grow(s.a, n), grow(s.b, n)
	h, g := s.a, s.b
	mean, layer := float32(0), o.c.Op == kernel.LayerNormBack
	if layer {
		mean = o.laneSum(a) / float32(n)
	}
	o.combineWith(kernel.Minus, h, a, mean)
	inv := 1 / sqrt(o.dot(h, h)/float32(n)+o.param(kernel.NormEpsilon))
	o.stats[2*i], o.stats[2*i+1] = inv, mean
	o.combineWith(kernel.Times, h, h, inv)
	if o.b != nil {
		o.mul(g, dy, floats(o.b)[:n])
	} else {
		g = dy
	}
	projection := o.dot(g, h) / float32(n)
	if layer {
		mean = o.laneSum(g) / float32(n)
	}
	o.combineWith(kernel.Minus, dst, g, mean)
	o.combineWith(kernel.Times, h, h, projection)
	o.combine(kernel.Minus, dst, dst, h, 1, 1)
	o.combineWith(kernel.Times, dst, dst, inv)
}

func (o *call) normWeightsBack(lo, hi int) {
	m, n, width := int(o.c.M), int(o.c.N), hi-lo
	s := o.getScratch()
	defer o.scratch.Put(s)
	s.a = grow(s.a, 3*width)
	clear(s.a)
	h, weights, biases := s.a[:width], s.a[width:2*width], s.a[2*width:]
	for i := range m {
		dy := frow(o.d, i, n)[lo:hi]
		o.combineWith(kernel.Minus, h, frow(o.a, i, n)[lo:hi], o.stats[2*i+1])
		o.combineWith(kernel.Times, h, h, o.stats[2*i])
		o.fma(weights, dy, h, weights)
		o.add(biases, biases, dy)
	}
	copy(frow(o.dst, m, n)[lo:], weights)
	if o.c.Op == kernel.LayerNormBack {
		copy(frow(o.dst, m+1, n)[lo:], biases)
	}
}

func (o *call) softmaxBack(i int) {
	n := int(o.c.N)
	y, dy := frow(o.a, i, n), frow(o.b, i, n)
	s := o.getScratch()
	defer o.scratch.Put(s)
	s.a = grow(s.a, n)
	o.combineWith(kernel.Minus, s.a, dy, o.dot(y, dy))
	o.mul(frow(o.dst, i, n), y, s.a)
}

// class returns the target class of row i, and false if it is out of range.
func (o *call) class(i int) (int, bool) {
	t := ints(o.b)[i]
	return int(t), t >= 0 && uint32(t) < o.c.N
}

func (o *call) xent(i int) {
	n := int(o.c.N)
	dst := floats(o.dst)[i:]
	t, ok := o.class(i)
	if !ok {
		dst[0] = 0
		return
	}
	a := frow(o.a, i, n)
	s := o.getScratch()
	defer o.scratch.Put(s)
	s.a = grow(s.a, n)
	copy(s.a, a)
	dst[0] = canon(float32(maxOrNaN(a)+log(o.exponentials(s.a))) - a[t])
}

func (o *call) xentBack(i int) {
	n := int(o.c.N)
	dst := frow(o.dst, i, n)
	t, ok := o.class(i)
	if !ok {
		clear(dst)
		return
	}
	scale := o.param(kernel.CrossEntropyScale)
	if o.c.Params[kernel.CrossEntropyScale] == 0 {
		scale = 1
	}
	copy(dst, frow(o.a, i, n))
	o.divide(dst, o.exponentials(dst))
	dst[t]--
	o.combineWith(kernel.Times, dst, dst, scale)
}

func (o *call) unaryBack(lo, hi int) {
	dst, a, dy := floats(o.dst), floats(o.a), floats(o.b)
	f, p := o.c.Params[kernel.UnaryFunction], o.param(kernel.UnaryP)
	for i := lo; i < hi; i++ {
		dst[i] = canon(float32(dy[i] * derivative(f, a[i], p)))
	}
}

// derivative returns the derivative of f at v.
func derivative(f kernel.Function, v, p float32) float32 {
	switch f {
	case kernel.Neg:
		return -1
	case kernel.Abs:
		return sign(v)
	case kernel.Square:
		return 2 * v
	case kernel.Sqrt:
		return 0.5 / sqrt(v)
	case kernel.Reciprocal:
		return -1 / float32(v*v)
	case kernel.Exp:
		return exp(v)
	case kernel.Log:
		return 1 / v
	case kernel.Sin:
		_, c := sincos(float64(v))
		return c
	case kernel.Cos:
		s, _ := sincos(float64(v))
		return -s
	case kernel.Tanh:
		t := tanh(v)
		return 1 - float32(t*t)
	case kernel.Erf:
		return float32(0x1.20dd76p+0 * exp(-float32(v*v)))
	}
	return activationDerivative(f, v, p)
}

// activationDerivative returns the derivative of the activation function f at v.
func activationDerivative(f kernel.Function, v, p float32) float32 {
	switch f {
	case kernel.Sigmoid:
		s := sigmoid(v)
		return float32(s * float32(1-s))
	case kernel.Softplus:
		return sigmoid(v)
	case kernel.SwishOf:
		s := sigmoid(v)
		return float32(s * fma(v, 1-s, 1))
	case kernel.GELUOf:
		u := float32(0x1.6e4e26p-5 * v)
		s := sigmoid(float32(0x1.988454p+0 * fma(u, float32(v*v), v)))
		du := float32(0x1.988454p+0 * fma(float32(3*u), v, 1))
		return float32(s * fma(float32(v*du), 1-s, 1))
	}
	switch {
	case v > 0:
		return 1
	case v != v:
		return v
	case f == kernel.LeakyReLU:
		return p
	case f == kernel.ELU:
		return float32(p * exp(v))
	}
	return 0
}

// swigluBack applies vector operations to blocks that stay in the L1 cache.
func (o *call) swigluBack(lo, hi int) {
	const block = 512
	n := int(o.c.M) * int(o.c.N)
	results := floats(o.dst)
	lo += o.swigluBackSIMD(results[lo:], results[n+lo:], floats(o.a)[lo:hi], floats(o.b)[lo:], floats(o.d)[lo:])
	if lo == hi {
		return
	}
	s := o.getScratch()
	defer o.scratch.Put(s)
	s.a, s.b = grow(s.a, block), grow(s.b, block)
	ones := s.b
	for i := range ones {
		ones[i] = 1
	}
	for ; lo < hi; lo += block {
		end := min(hi, lo+block)
		gate, up, dy := floats(o.a)[lo:end], floats(o.b)[lo:end], floats(o.d)[lo:end]
		dGate, dUp := results[lo:end], results[n+lo:n+end]

		sigmoids, derivatives := dUp, s.a[:end-lo]
		o.apply(kernel.Sigmoid, sigmoids, gate, 0, 0)
		o.combine(kernel.Minus, derivatives, ones, sigmoids, 1, 1)
		o.fma(derivatives, gate, derivatives, ones)
		o.mul(derivatives, sigmoids, derivatives)
		o.mul(dGate, dy, up)
		o.mul(dGate, dGate, derivatives)

		o.mul(dUp, gate, sigmoids)
		o.mul(dUp, dy, dUp)
	}
}

// getRowsBack accumulates columns lo to hi of every gradient row into the embedding table's gradient.
func (o *call) getRowsBack(lo, hi int) {
	n := int(o.c.N)
	a, dst := floats(o.a), floats(o.dst)
	if n == 1 {
		addElements(dst[:o.c.K], a, ints(o.b)[:o.c.M])
		return
	}
	for i, id := range ints(o.b)[:o.c.M] {
		if id < 0 || uint32(id) >= o.c.K {
			continue
		}
		to := dst[int(id)*n:][:n]
		for j := lo; j < hi; j++ {
			to[j] = canon(to[j] + a[i*n+j])
		}
	}
}

// addElements is getRowsBack for a table with one column, as in a histogram or a sparse matrix's product.
func addElements(table, terms []float32, ids []int32) {
	terms = terms[:len(ids)]
	for i, id := range ids {
		if uint(id) < uint(len(table)) {
			table[id] = canon(table[id] + terms[i])
		}
	}
}

func (o *call) sgd(lo, hi int) {
	w, g := floats(o.dst)[lo:hi], floats(o.a)[lo:hi]
	rate, mu, decay := o.param(kernel.SGDRate), o.param(kernel.SGDMomentum), o.param(kernel.SGDDecay)
	if decay != 0 {
		s := o.getScratch()
		defer o.scratch.Put(s)
		s.a = grow(s.a, len(w))
		o.fma(s.a, []float32{decay}, w, g)
		g = s.a
	}
	if o.d != nil {
		velocity := floats(o.d)[lo:hi]
		o.fma(velocity, []float32{mu}, velocity, g)
		g = velocity
	}
	o.fma(w, []float32{-rate}, g, w)
}

func (o *call) adamw(lo, hi int) {
	n := int(o.c.M) * int(o.c.N)
	w, grad, m, v := floats(o.dst), floats(o.a), floats(o.d), floats(o.d)[n:]
	rate, eps, decay := o.param(kernel.AdamWRate), o.param(kernel.AdamWEpsilon), o.param(kernel.AdamWDecay)
	b1, b2 := o.param(kernel.AdamWBeta1), o.param(kernel.AdamWBeta2)
	c1, c2 := o.param(kernel.AdamWCorrection1), o.param(kernel.AdamWCorrection2)
	shrink := -float32(rate * decay)
	lo += o.adamwSIMD(w[lo:hi], grad[lo:], m[lo:], v[lo:], shrink)
	for i := lo; i < hi; i++ {
		g := grad[i]
		m[i] = canon(fma(b1, m[i], float32((1-b1)*g)))
		v[i] = canon(fma(b2, v[i], float32((1-b2)*float32(g*g))))
		step := float32(m[i]/c1) / float32(sqrt(float32(v[i]/c2))+eps)
		w[i] = canon(fma(-rate, step, fma(shrink, w[i], w[i])))
	}
}

func (o *call) clipNorm(lo, hi int) {
	n, most, scale := sqrt(floats(o.b)[0]), o.param(kernel.ClipNormLimit), float32(1)
	if n > most || n != n {
		scale = most / n
	}
	dst, a := floats(o.dst), floats(o.a)
	for i := lo; i < hi; i++ {
		dst[i] = canon(float32(a[i] * scale))
	}
}
