package ndarray

import "idlemesh/gpu/kernel"

// resolve returns the position that an index names on an axis, and whether there is one.
func resolve(index, length int) (position int, ok bool) {
	position = index + length&(index>>63)
	return position, uint(position) < uint(length)
}

func (r *Runner) gather() {
	[...]func(*Runner){
		1: gatherAs[uint8], 2: gatherAs[uint16], 4: gatherAs[uint32], 8: gatherAs[uint64],
	}[r.c.A.Type.ElementSize()](r)
}

func gatherAs[T any](r *Runner) {
	m, n, k, l := r.sizes()
	r.inRanges(m*n, 4+k, func(_ *worker, lo, hi int) {
		for lo < hi {
			first := lo % n
			count := min(n-first, hi-lo)
			dst, table := as[T](r.dst)[lo*k:][:count*k], as[T](r.a)[lo/n*l*k:][:l*k]
			if r.c.B.Type == kernel.I32 {
				gatherRows(dst, table, as[int32](r.b)[first:][:count], k)
			} else {
				gatherRows(dst, table, as[int64](r.b)[first:][:count], k)
			}
			lo += count
		}
	})
}

func gatherRows[T any, I int32 | int64](dst, table []T, indices []I, width int) {
	if width == 1 {
		for i, index := range indices {
			var x T
			if position, ok := resolve(int(index), len(table)); ok {
				x = table[position]
			}
			dst[i] = x
		}
		return
	}
	rows := len(table) / width
	for i, index := range indices {
		if position, ok := resolve(int(index), rows); ok {
			copy(dst[i*width:][:width], table[position*width:])
		} else {
			clear(dst[i*width:][:width])
		}
	}
}

func (r *Runner) scatter() {
	size := r.c.A.Type.ElementSize()
	switch {
	case r.c.Flags&kernel.Accumulate != 0 && r.c.A.Type == kernel.F32:
		scatterAs[float32](r)
	case r.c.Flags&kernel.Accumulate != 0 && r.c.A.Type == kernel.F64:
		scatterAs[float64](r)
	default:
		[...]func(*Runner){1: scatterAs[uint8], 2: scatterAs[uint16], 4: scatterAs[uint32], 8: scatterAs[uint64]}[size](r)
	}
}

// scatterAs gives each thread its own columns, so that the rows keep their order.
func scatterAs[T number](r *Runner) {
	_, n, k, l := r.sizes()
	width := max(blockLen/8, ceilDiv(k, r.Threads))
	r.Host.Parallel(ceilDiv(k, width), func(strip int) {
		first := strip * width
		s := scattered[T]{
			as[T](r.dst)[first:], as[T](r.a)[first:], l, min(width, k-first), k, r.c.Flags&kernel.Accumulate != 0,
		}
		if r.c.B.Type == kernel.I32 {
			s.at(as[int32](r.b)[:n])
		} else {
			s.at(as[int64](r.b)[:n])
		}
	})
}

// A scattered value holds some columns of an ArrayScatter command.
type scattered[T number] struct {
	dst, a              []T
	rows, columns, lead int
	adds                bool
}

func (s scattered[T]) at[I int32 | int64](indices []I) {
	if s.lead == 1 && s.adds {
		addAt(s.dst[:s.rows], s.a[:len(indices)], indices)
		return
	}
	for i, index := range indices {
		position, ok := resolve(int(index), s.rows)
		switch {
		case !ok:
		case s.lead == 1:
			s.dst[position] = s.a[i]
		case s.adds:
			sums := s.dst[position*s.lead:][:s.columns]
			for j, x := range s.a[i*s.lead:][:s.columns] {
				sums[j] = canonical(sums[j] + x)
			}
		default:
			copy(s.dst[position*s.lead:][:s.columns], s.a[i*s.lead:])
		}
	}
}

// addAt is the loop of a histogram or of a sparse product.
func addAt[T number, I int32 | int64](sums, terms []T, indices []I) {
	for i, index := range indices {
		if position, ok := resolve(int(index), len(sums)); ok {
			sum := sums[position] + terms[i]
			if sum != sum {
				sum = canonical(sum)
			}
			sums[position] = sum
		}
	}
}
