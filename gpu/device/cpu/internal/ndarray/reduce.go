package ndarray

import (
	"math"

	"idlemesh/gpu/kernel"
)

// A reduction is an ArrayReduce command whose result has the type T.
type reduction[T number] struct {
	*Runner
	f        func(x, y T) T
	identity T
	weights  []float64 // is nil without B
}

func (r *Runner) reduce() {
	switch r.c.Dst.Type {
	case kernel.F32:
		reduceAs(r, float32(math.Inf(-1)), float32(math.Inf(1)))
	case kernel.F64:
		reduceAs(r, math.Inf(-1), math.Inf(1))
	case kernel.I32:
		reduceAs[int32](r, math.MinInt32, math.MaxInt32)
	case kernel.U32:
		reduceAs[uint32](r, 0, math.MaxUint32)
	case kernel.I64:
		reduceAs[int64](r, math.MinInt64, math.MaxInt64)
	default:
		reduceAs[uint64](r, 0, math.MaxUint64)
	}
}

// reduceAs takes the least and the greatest value of T.
func reduceAs[T number](r *Runner, least, most T) {
	m, n, k, _ := r.sizes()
	f := r.c.Params[kernel.ArrayFunction]
	identities := [...]T{kernel.Times: 1, kernel.Least: most, kernel.Most: least}
	x := &reduction[T]{r, folds[T]()[f], identities[f], as[float64](r.b)}
	switch {
	case k == 1 && n >= 2*lanes:
		r.inRanges(m, n, x.rows)
	case k < 2*lanes:
		r.inRanges(ceilDiv(m*k, blockLen), n*blockLen, x.narrowColumns)
	default:
		width := min(blockLen, roundUp(ceilDiv(m*k, r.Threads), lanes))
		strips := ceilDiv(k, width)
		r.inRanges(m*strips, n*min(k, width), func(w *worker, lo, hi int) {
			for i := lo; i < hi; i++ {
				first := i % strips * width
				x.wideColumns(w, i/strips, first, min(width, k-first))
			}
		})
	}
}

// terms converts n elements of A to T.
func (x *reduction[T]) terms(w *worker, raw vector, n int) vector {
	from := x.c.A.Type
	raw = w.converted(w.register(0), raw, n, from, from.Register())
	return w.converted(w.register(1), raw, n, from.Register(), x.c.Dst.Type)
}

// accumulate combines n terms into sums. It uses the weights only if the command has B.
func (x *reduction[T]) accumulate(w *worker, p *primitives, n int, sums, terms, weights vector) {
	if x.weights != nil {
		w.run(p.fma, n, sums, terms, weights, sums)
	} else {
		w.run2(p.binary[x.c.Dst.Type][x.c.Params[kernel.ArrayFunction]], n, sums, sums, terms)
	}
}

// prefetchDistance is in bytes, and covers the latency of memory.
const prefetchDistance = 2048

// rows reduces rows of adjacent elements.
func (x *reduction[T]) rows(w *worker, lo, hi int) {
	n, a := int(x.c.N), view{data: x.a, dtype: x.c.A.Type}
	sums, step := as[T](w.slot(0))[:lanes], blockLen
	if a.dtype == x.c.Dst.Type && len(x.a) >= (hi*n+lanes)*sizeOf[T]() { // No register limits the length.
		step = n
	}
	for row := lo; row < hi; row++ {
		for i := range sums {
			sums[i] = x.identity
		}
		for first := 0; first < n; first += step {
			count, weights := min(step, n-first), vector{}
			terms := x.terms(w, a.inPlace(w.register(transferRegister), row*n+first, count), count)
			if x.weights != nil {
				weights = vectorOf(x.weights[first:])
			}
			head := count &^ (lanes - 1)
			if head > 0 {
				w.arguments.ahead = prefetch{uintptr(terms.start) + prefetchDistance, lanes * sizeOf[T]()}
				x.accumulate(w, w.primitives, head, repeating(w.slot(0)), terms, weights)
			}
			if head < count {
				terms, weights = terms.skip(head*sizeOf[T]()), weights.skip(head&weights.mask*8)
				x.accumulate(w, plainPrimitives(), count-head, repeating(w.slot(0)), terms, weights)
			}
		}
		for width := lanes / 2; width > 0; width /= 2 {
			for i := range width {
				sums[i] = x.f(sums[i], sums[i+width])
			}
		}
		as[T](x.dst)[row] = canonical(sums[0])
	}
}

// narrowColumns computes blocks of results from several values of m.
func (x *reduction[T]) narrowColumns(w *worker, lo, hi int) {
	m, n, k, _ := x.sizes()
	a := matrixView(x.a, x.c.A.Type, m, k, n*k, 1)
	for first := lo * blockLen; first < min(hi*blockLen, m*k); first += blockLen {
		count, at, register := min(blockLen, m*k-first), a.cursor(first), w.register(transferRegister)
		x.columns(w, first, count, func(term int) vector {
			a.transfer(gathering, register, at, term*k, count)
			return whole(register)
		})
	}
}

// wideColumns computes adjacent results of one value of m.
func (x *reduction[T]) wideColumns(w *worker, m, first, count int) {
	_, n, k, _ := x.sizes()
	a := view{data: x.a, dtype: x.c.A.Type}
	x.columns(w, m*k+first, count, func(term int) vector {
		position, size := (m*n+term)*k+first, a.dtype.ElementSize()
		w.arguments.ahead = prefetch{uintptr(whole(a.data).start) + uintptr((position+k)*size), lanes * size}
		return a.inPlace(w.register(transferRegister), position, count)
	})
}

// columns computes some results side by side, given their elements of A for each n. Only the lanes that have a term
// take part, because a lane that holds the identity changes no result.
func (x *reduction[T]) columns(w *worker, first, count int, load func(term int) vector) {
	n, width := int(x.c.N), roundUp(count, lanes)
	used, t := min(n, lanes), x.c.Dst.Type
	sums := buffer[T](w, 0, used*width)
	lane := func(i int) vector { return vectorOf(sums[i*width:]) }
	for i := range sums {
		sums[i] = x.identity
	}
	for term := range n {
		var weight vector
		if x.weights != nil {
			weight = fill(w.slot(0), 8, math.Float64bits(x.weights[term]))
		}
		x.accumulate(w, w.primitives, count, lane(term%lanes), x.terms(w, load(term), count), weight)
	}
	for distance := lanes / 2; distance > 0; distance /= 2 {
		for i := 0; i < distance && i+distance < used; i++ {
			w.run2(w.binary[t][x.c.Params[kernel.ArrayFunction]], count, lane(i), lane(i), lane(i+distance))
		}
	}
	if x.weights != nil && used < lanes { // A fused product can underflow to -0, which an unused lane makes +0.
		w.run2(w.binary[t][kernel.Plus], count, lane(0), lane(0), zero)
	}
	if t.IsFloat() {
		w.run1(w.canonical[t], count, lane(0), lane(0))
	}
	copy(as[T](x.dst)[first:], sums[:count])
}

func (r *Runner) scan() {
	[typeCount]func(*Runner){
		kernel.F32: scanAs[float32], kernel.F64: scanAs[float64], kernel.I32: scanAs[int32],
		kernel.U32: scanAs[uint32], kernel.I64: scanAs[int64], kernel.U64: scanAs[uint64],
	}[r.c.Dst.Type](r)
}

func scanAs[T number](r *Runner) {
	m, n, k, _ := r.sizes()
	f := r.c.Params[kernel.ArrayFunction]
	combine, strips := folds[T]()[f], ceilDiv(k, blockLen)
	r.inRanges(m*strips, 2*n*min(k, blockLen), func(_ *worker, lo, hi int) {
		for i := lo; i < hi; i++ {
			first := i%strips*blockLen + i/strips*n*k
			dst, a := as[T](r.dst)[first:], as[T](r.a)[first:]
			if k == 1 && f == kernel.Plus {
				runningSum(dst[:n], a[:n])
			} else {
				scanColumns(combine, dst, a, n, min(blockLen, k-i%strips*blockLen), k)
			}
		}
	})
}

func runningSum[T number](dst, a []T) {
	sum := a[0]
	dst[0] = canonical(sum)
	for i := 1; i < len(a); i++ {
		sum += a[i]
		dst[i] = canonical(sum)
	}
}

func scanColumns[T number](combine func(x, y T) T, dst, a []T, rows, columns, lead int) {
	for i, x := range a[:columns] {
		dst[i] = canonical(x)
	}
	for row := 1; row < rows; row++ {
		previous, results := dst[(row-1)*lead:][:columns], dst[row*lead:][:columns]
		for i, x := range a[row*lead:][:columns] {
			results[i] = canonical(combine(previous[i], x))
		}
	}
}
