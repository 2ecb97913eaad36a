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
	descending = [...][8]int32{{7, 6, 5, 4, 3, 2, 1, 0}, {6, 7, 4, 5, 2, 3, 0, 1}} // for F32 and F64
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
		u := untangler[T]{spectrum: s, w: w, assembly: w.transforms[r.c.Dst.Type].untangle}
		w.untangling.factor = u.repeated(0, s.factor)
		row, k, column := lo/l/s.results, lo/l%s.results, lo%l
		for lo < hi {
			count := u.compute(lo, hi, row, k, column)
			lo += count
			if l == 1 {
				k += count
			} else if column += count; column == l {
				k, column = k+1, 0
			}
			if k == s.results {
				row, k = row+1, 0
			}
		}
	})
}

// An untangler computes a part of a spectrum on one thread.
type untangler[T float] struct {
	*spectrum[T]
	w        *worker
	assembly func(*[untanglingWords]int)
}

func (u *untangler[T]) repeated(slot int, x T) unsafe.Pointer {
	elements := as[T](u.w.slot(slot)[:vectorBytes])
	for i := range elements {
		elements[i] = x
	}
	return unsafe.Pointer(&elements[0])
}

// compute stores some results from position i on and before the end, and returns their number. The other arguments are
// the coordinates of i.
func (u *untangler[T]) compute(i, end, row, k, column int) (count int) {
	first := row*(2*u.n+1-u.results)*u.l + column
	p, q, direction := first+k*u.l, first+(u.n-k)*u.l, 1
	switch {
	case u.isInverse:
		p, q, direction = q, p, -1
	case k == 0 || k == u.n:
		p, q = first, first
	}
	count = min(end-i, u.l-column)
	if u.l == 1 {
		count = min(end-i, u.n-k)
	}
	width, a := vectorBytes/sizeOf[T](), &u.w.untangling
	if count < width || k == 0 && (u.isInverse || u.l == 1) || u.assembly == nil {
		u.computeOne(i, k, p, q)
		return 1
	}
	run := func(skipped, vectors int) {
		a.vectors, a.to = vectors, addresses(&u.to, i+skipped)
		if u.l == 1 {
			u.aim(&a.p, p+direction*skipped, direction)
			u.aim(&a.q, q-direction*skipped, -direction)
			a.roots, a.rootStep = addresses(&u.roots, k+skipped), vectorBytes
		} else {
			u.aim(&a.p, p+skipped, 1)
			u.aim(&a.q, q+skipped, 1)
			a.roots, a.rootStep = [2]unsafe.Pointer{u.repeated(1, u.roots[0][k]), u.repeated(2, u.roots[1][k])}, 0
		}
		u.assembly((*[untanglingWords]int)(unsafe.Pointer(a)))
	}
	run(0, count/width)
	if count%width != 0 { // The last vector overlaps the one before it.
		run(count-width, 1)
	}
	return count
}

func addresses[T float](parts *[2][]T, i int) [2]unsafe.Pointer {
	return [2]unsafe.Pointer{unsafe.Pointer(&parts[0][i]), unsafe.Pointer(&parts[1][i])}
}

// aim makes a stream read the inputs from position i on, in some direction.
func (s *spectrum[T]) aim(to *stream, i, direction int) {
	to.step, to.order = direction*vectorBytes, &ascending
	if direction < 0 {
		i, to.order = i+1-vectorBytes/sizeOf[T](), &descending[sizeOf[T]()/8]
	}
	to.parts = addresses(&s.from, i)
}

func (s *spectrum[T]) computeOne(i, k, atP, atQ int) {
	p, q := complexOf[T]{s.from[0][atP], s.from[1][atP]}, complexOf[T]{s.from[0][atQ], s.from[1][atQ]}
	if s.isInverse && k == 0 {
		p.im, q.im = 0, 0
	}
	t := complexOf[T]{p.re - q.re, p.im + q.im}.times(complexOf[T]{s.roots[0][k], s.roots[1][k]})
	s.to[0][i], s.to[1][i] = canonical(s.factor*((p.re+q.re)+t.im)), canonical(s.factor*((p.im-q.im)-t.re))
}
