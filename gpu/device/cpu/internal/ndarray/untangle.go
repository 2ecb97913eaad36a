package ndarray

import (
	"unsafe"

	"idlemesh/gpu/kernel"
)

const (
	vectorBytes     = 32
	untanglingWords = 15
)

// An untangling holds the arguments of the assembly, which depends on its layout.
type untangling struct {
	vectors int
	to      [2]unsafe.Pointer
	p, q    stream
	roots   [2]unsafe.Pointer
	// rootStep is zero if all elements have one root, which then fills a vector. The factor always does.
	rootStep int
	factor   unsafe.Pointer
}

// A stream is a complex operand. Its vectors are step bytes apart, and order permutes the words of each.
type stream struct {
	parts [2]unsafe.Pointer
	step  int
	order *[vectorBytes / 4]int32
}

var (
	ascending  = [...]int32{0, 1, 2, 3, 4, 5, 6, 7}
	descending = map[int]*[8]int32{4: {7, 6, 5, 4, 3, 2, 1, 0}, 8: {6, 7, 4, 5, 2, 3, 0, 1}} // by the element's size
)

func (r *Runner) untangle() {
	if r.c.Dst.Type == kernel.F32 {
		untangleAs[float32](r)
	} else {
		untangleAs[float64](r)
	}
}

// A spectrum holds the operands of an ArrayUntangle command.
type spectrum[T float] struct {
	from, to, roots [2][]T
	n, l, results   int
	isInverse       bool
	factor          T
}

func untangleAs[T float](r *Runner) {
	m, n, _, l := r.sizes()
	s := &spectrum[T]{
		from: [2][]T{as[T](r.a), as[T](r.b)}, to: [2][]T{as[T](r.dst), as[T](r.d)},
		roots: halfCircle[T](&r.Shared.roots, r.c.Dst.Type, n), n: n, l: l, results: n + 1, factor: 0.5,
	}
	if r.c.Flags&kernel.Inverse != 0 {
		s.isInverse, s.results, s.factor = true, n, T(0.5/float64(n))
	}
	r.inRanges(m*s.results*l, 2, func(w *worker, lo, hi int) {
		for lo < hi {
			lo += s.compute(w, r.c.Dst.Type, lo, hi)
		}
	})
}

// compute stores some results from position i on and before the end, and returns their number.
func (s *spectrum[T]) compute(w *worker, t kernel.DType, i, end int) (count int) {
	row, k, column := i/s.l/s.results, i/s.l%s.results, i%s.l
	first := row*(2*s.n+1-s.results)*s.l + column
	p, q, direction := first+k%s.n*s.l, first+(s.n-k)%s.n*s.l, 1
	if s.isInverse {
		p, q, direction = first+(s.n-k)*s.l, first+k*s.l, -1
	}
	count = min(end-i, s.l-column)
	if s.l == 1 {
		count = min(end-i, s.n-k)
	}
	size := sizeOf[T]()
	width, assembly := vectorBytes/size, w.transforms[t].untangle
	if count < width || k == 0 && (s.isInverse || s.l == 1) || assembly == nil {
		s.computeOne(i, k, p, q)
		return 1
	}
	repeated := func(slot int, x T) unsafe.Pointer {
		for j := range width {
			as[T](w.slot(slot))[j] = x
		}
		return whole(w.slot(slot)).start
	}
	u := &w.untangling
	*u = untangling{vectors: count / width, to: addresses(s.to, i), factor: repeated(0, s.factor)}
	if s.l == 1 {
		u.p, u.q, u.roots, u.rootStep = s.stream(p, direction), s.stream(q, -direction), addresses(s.roots, k), vectorBytes
	} else {
		u.p, u.q = s.stream(p, 1), s.stream(q, 1)
		u.roots = [2]unsafe.Pointer{repeated(1, s.roots[0][k]), repeated(2, s.roots[1][k])}
	}
	assembly((*[untanglingWords]int)(unsafe.Pointer(u)))
	if count%width != 0 && count > width { // The last vector overlaps the one before it.
		s.compute(w, t, i+count-width, i+count)
	}
	return count
}

func addresses[T float](parts [2][]T, i int) [2]unsafe.Pointer {
	return [2]unsafe.Pointer{unsafe.Pointer(&parts[0][i]), unsafe.Pointer(&parts[1][i])}
}

func (s *spectrum[T]) stream(i, direction int) stream {
	if direction > 0 {
		return stream{addresses(s.from, i), vectorBytes, &ascending}
	}
	return stream{addresses(s.from, i+1-vectorBytes/sizeOf[T]()), -vectorBytes, descending[sizeOf[T]()]}
}

func (s *spectrum[T]) computeOne(i, k, atP, atQ int) {
	p, q := complexOf[T]{s.from[0][atP], s.from[1][atP]}, complexOf[T]{s.from[0][atQ], s.from[1][atQ]}
	if s.isInverse && k == 0 {
		p.im, q.im = 0, 0
	}
	t := complexOf[T]{p.re - q.re, p.im + q.im}.times(complexOf[T]{s.roots[0][k], s.roots[1][k]})
	s.to[0][i], s.to[1][i] = canonical(s.factor*((p.re+q.re)+t.im)), canonical(s.factor*((p.im-q.im)-t.re))
}
