package ndarray

import "idlemesh/gpu/kernel"

// A tile holds several transforms side by side, so that every operation is one on whole vectors. Each of its elements
// is a cache line of real parts and one of imaginary parts, with one lane for each transform.

type line = [cacheLine]byte

// A transformPrimitives value holds what a transform needs of one instruction set, for one type.
type transformPrimitives struct {
	// pass is indexed by the radix. It runs a pass of m·s butterflies from the tile x to y, with the table of passRoots.
	pass [6]func(m, s int, x, y, roots *byte)
	// rotate multiplies n elements of a tile by those of another.
	rotate func(n int, tile, roots *byte)
	// transpose moves so many groups, which are a step apart. A group has 16 bytes in each of 32 bytes' worth of rows,
	// and is written as columns. The steps and the distances between rows are in bytes.
	transpose func(groups int, to *byte, toLead, toStep int, from *byte, fromLead, fromStep int)
	// copyLines copies n cache lines.
	copyLines func(n int, to *byte, toStep int, from *byte, fromStep int)
	// split fills n elements of a tile from runs of pairs that are step bytes apart, and merge does the opposite.
	split, merge func(n int, tile, pairs *byte, step int)
	// untangle gets the words of an untangling. It is nil if there is no assembly.
	untangle func(*[untanglingWords]int)
}

func (r *Runner) fft() {
	if r.c.Dst.Type == kernel.F32 {
		fftAs[float32](r)
	} else {
		fftAs[float64](r)
	}
}

// A placement says where the elements of a command's transforms are. The transforms are numbered over M, K and L.
type placement struct {
	starts view
	step   int
	// toImaginary is the distance from a real part to its imaginary one, or zero if they are in different operands.
	toImaginary int
}

// inPairs returns the placement of an operand that has an axis for the two parts before L.
func (p placement) inPairs() placement {
	p.starts.strides[1] *= 2
	p.starts.strides[2] *= 2
	return placement{p.starts, 2 * p.step, p.starts.lengths[3]}
}

func fftAs[T float](r *Runner) {
	m, n, k, l := r.sizes()
	t, width := r.c.Dst.Type, cacheLine/sizeOf[T]()
	in := placement{view{lengths: [4]int{1, m, k, l}, strides: [4]int{0, n * k * l, l, 1}}, k * l, 0}
	out, twiddles := in, r.c.Flags&kernel.Twiddle != 0
	if twiddles {
		out.starts.strides, out.step = [4]int{0, n * k * l, n * l, 1}, l
	}
	from, to := [2][]T{as[T](r.a), as[T](r.b)}, [2][]T{as[T](r.dst), as[T](r.d)}
	if r.c.Flags&kernel.FromPairs != 0 {
		in, from[1] = in.inPairs(), from[0][l:]
	}
	if r.c.Flags&kernel.ToPairs != 0 {
		out, to[1] = out.inPairs(), to[0][l:]
	}
	roots, tiles := passRoots[T](&r.Shared.roots, t, n), ceilDiv(m*k*l, width)
	var table []line
	if twiddles {
		table = twiddleTable[T](r)
	}
	r.inRanges(tiles, 4*n*width, func(w *worker, lo, hi int) {
		p := &w.transforms[t]
		both := buffer[line](w, 0, 4*n+1)
		for i := lo; i < hi; i++ {
			tile, spare := both[:2*n], both[2*n+1:]
			first := i * width
			count := min(width, m*k*l-first)
			if count < width || len(from[1]) == 0 {
				clear(tile)
			}
			moveParts(gathering, p, tile, from, &in, first, count)
			tile, spare = transform(p, tile, spare, roots)
			if twiddles {
				p.rotate(n, &tile[0][0], &twiddlesOf[T](spare, table, first, k, l)[0][0])
			}
			w.run1(w.canonical[t], 2*n*width, vectorOf(tile), vectorOf(tile))
			moveParts(scattering, p, tile, to, &out, first, count)
		}
	})
}

// transform runs all passes, and returns the tile with the results and then the other one.
func transform[T float](p *transformPrimitives, x, y []line, roots []T) (result, spare []line) {
	for n, s := len(x)/2, 1; n > 1; {
		radix := kernel.Radix(n)
		n /= radix
		p.pass[radix](n, s, &x[0][0], &y[0][0], &bytesOf(roots)[0])
		x, y, roots = y, x, roots[2*(radix+n*(radix-1)):]
		s *= radix
	}
	return x, y
}

// twiddleTable returns the twiddle factors of a command as one tile for each group of adjacent values of k. It returns
// nil if they would take too much memory.
func twiddleTable[T float](r *Runner) []line {
	_, n, k, _ := r.sizes()
	key, width := rootKey{r.c.Dst.Type, n, k}, cacheLine/sizeOf[T]()
	if table := r.Shared.roots.find(key); table != nil {
		return as[line](table)
	}
	groups := ceilDiv(k, width)
	if groups*2*n*cacheLine > maxCachedBytes/2 {
		return nil
	}
	table := as[line](alignedBytes(groups * 2 * n * cacheLine))
	for group := range groups { // A stopped launch would leave blocks of parallel work undone.
		twiddlesOf[T](table[group*2*n:][:2*n], nil, group*width, k, 1)
	}
	r.Shared.roots.add(key, bytesOf(table))
	return table
}

// twiddlesOf returns the twiddle factors of a tile whose first transform has the given number. They are a part of the
// table if that has such a tile, and are otherwise put together in room.
func twiddlesOf[T float](room, table []line, first, k, l int) []line {
	n, width := len(room)/2, cacheLine/sizeOf[T]()
	if at := first % k; table != nil && l == 1 && at%width == 0 && at+width <= k {
		return table[at/width*2*n:]
	}
	to := as[T](bytesOf(room))
	for lane := range width {
		at := (first + lane) / l % k
		if table != nil {
			copyEvery(to[lane:], width, as[T](bytesOf(table[at/width*2*n:]))[at%width:], width, 2*n)
			continue
		}
		for i := range n {
			re, im := root(i*at, n*k)
			to[2*i*width+lane], to[(2*i+1)*width+lane] = T(re), T(im)
		}
	}
	return room
}

func plainTransforms[T float]() transformPrimitives {
	p := transformPrimitives{
		rotate: rotate[T], transpose: transpose[T], copyLines: copyLines, split: split[T], merge: merge[T],
	}
	for radix := 2; radix < len(p.pass); radix++ {
		p.pass[radix] = func(m, s int, x, y, roots *byte) { pass[T](radix, m, s, x, y, roots) }
	}
	return p
}
