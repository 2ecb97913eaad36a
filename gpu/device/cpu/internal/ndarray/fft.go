package ndarray

import (
	"math"
	"unsafe"

	"idlemesh/gpu/device/cpu/internal/fma32"
	"idlemesh/gpu/kernel"
)

// A tile holds several transforms side by side, so that every operation is one on whole vectors. Each of its elements
// is a cache line of real parts and one of imaginary parts, with one lane for each transform.

type line = [cacheLine]byte

// A transformPrimitives value holds what a transform needs of one instruction set, for one type.
type transformPrimitives struct {
	// pass is indexed by the radix. It runs a pass of m·s butterflies from the tile x to y, with the table of passRoots.
	pass [6]func(m, s int, x, y, roots *byte)
	// rotate multiplies n elements of a tile by those of another.
	rotate func(n int, tile, roots *byte)
	// transpose reads so many groups of 16 bytes from each of 32 bytes' worth of rows, and writes them as columns. The
	// distances between rows are in bytes.
	transpose func(groups int, to *byte, toLead int, from *byte, fromLead int)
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
}

func fftAs[T float](r *Runner) {
	m, n, k, l := r.sizes()
	t, width := r.c.Dst.Type, cacheLine/sizeOf[T]()
	in := placement{view{lengths: [4]int{1, m, k, l}, strides: [4]int{0, n * k * l, l, 1}}, k * l}
	out, twiddles := in, r.c.Flags&kernel.Twiddle != 0
	if twiddles {
		out.starts.strides, out.step = [4]int{0, n * k * l, n * l, 1}, l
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
			if count < width || r.b == nil {
				clear(tile)
			}
			moveParts(gathering, p, tile, [2][]T{as[T](r.a), as[T](r.b)}, &in, first, count)
			tile, spare = transform(p, tile, spare, roots)
			if twiddles {
				p.rotate(n, &tile[0][0], &twiddlesOf[T](spare, table, first, k, l)[0][0])
			}
			w.run1(w.canonical[t], 2*n*width, vectorOf(tile), vectorOf(tile))
			moveParts(scattering, p, tile, [2][]T{as[T](r.dst), as[T](r.d)}, &out, first, count)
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

// moveParts copies some transforms between their real and imaginary parts in memory and a tile. It skips an empty part.
func moveParts[T float](
	d direction, p *transformPrimitives, tile []line, parts [2][]T, at *placement, first, count int,
) {
	var starts [cacheLine / 4]int
	n, width, cursor := len(tile)/2, cacheLine/sizeOf[T](), at.starts.cursor(first)
	for lane := range count {
		starts[lane] = at.starts.position(&cursor)
		cursor.advance(1, &at.starts.lengths)
	}
	isFull := count == width
	isAdjacent := isFull && starts[width-1]-starts[0] == width-1
	for part, data := range parts {
		elements, done := as[T](bytesOf(tile[part:])), 0
		switch {
		case len(data) == 0:
			continue
		case isAdjacent:
			moveLines(d, tile[part:], bytesOf(data[starts[0]:]), at.step*sizeOf[T](), n)
			continue
		case isFull && at.step == 1:
			done = moveRows(d, p, elements, data[starts[0]:], n)
		}
		for lane := 0; lane < count && done < n; lane++ {
			inTile, inMemory := elements[2*done*width+lane:], data[starts[lane]+done*at.step:]
			if d == gathering {
				copyEvery(inTile, 2*width, inMemory, at.step, n-done)
			} else {
				copyEvery(inMemory, at.step, inTile, 2*width, n-done)
			}
		}
	}
}

// moveLines copies one part of n elements, whose lanes are adjacent in memory too.
func moveLines(d direction, tile []line, data []byte, step, n int) {
	for i := range n {
		inMemory := (*line)(data[i*step:])
		if d == gathering {
			tile[2*i] = *inMemory
		} else {
			*inMemory = tile[2*i]
		}
	}
}

// moveRows copies one part of transforms that are consecutive rows in memory. It returns how many elements it has
// copied, which are all but a few at the end.
func moveRows[T float](d direction, p *transformPrimitives, tile, rows []T, n int) (done int) {
	const tileLead = 2 * cacheLine
	size := sizeOf[T]()
	side, width := 32/size, cacheLine/size
	done = n / side * side
	for lane := 0; d == gathering && lane < width && done > 0; lane += side {
		p.transpose(done*size/16, &bytesOf(tile[lane:])[0], tileLead, &bytesOf(rows[lane*n:])[0], n*size)
	}
	for i := 0; d == scattering && i < done; i += side {
		p.transpose(cacheLine/16, &bytesOf(rows[i:])[0], n*size, &bytesOf(tile[2*i*width:])[0], tileLead)
	}
	return done
}

func plainTransforms[T float]() transformPrimitives {
	p := transformPrimitives{rotate: rotate[T], transpose: transpose[T]}
	for radix := 2; radix < len(p.pass); radix++ {
		p.pass[radix] = func(m, s int, x, y, roots *byte) { pass[T](radix, m, s, x, y, roots) }
	}
	return p
}

func transpose[T float](groups int, to *byte, toLead int, from *byte, fromLead int) {
	size := sizeOf[T]()
	for row := range 32 / size {
		for column := range groups * 16 / size {
			source := unsafe.Add(unsafe.Pointer(from), row*fromLead+column*size)
			*(*T)(unsafe.Add(unsafe.Pointer(to), column*toLead+row*size)) = *(*T)(source)
		}
	}
}

type complexOf[T float] struct{ re, im T }

func (x complexOf[T]) plus(y complexOf[T]) complexOf[T] {
	return complexOf[T]{x.re + y.re, x.im + y.im}
}

func (x complexOf[T]) minus(y complexOf[T]) complexOf[T] {
	return complexOf[T]{x.re - y.re, x.im - y.im}
}

func (x complexOf[T]) timesI() complexOf[T] { return complexOf[T]{-x.im, x.re} }

func (x complexOf[T]) times(y complexOf[T]) complexOf[T] {
	return complexOf[T]{fused(x.re, y.re, -T(x.im*y.im)), fused(x.re, y.im, T(x.im*y.re))}
}

// plusScaled returns x + factor·y in fused steps.
func (x complexOf[T]) plusScaled(factor T, y complexOf[T]) complexOf[T] {
	return complexOf[T]{fused(factor, y.re, x.re), fused(factor, y.im, x.im)}
}

// fused returns x·y + z with one rounding.
func fused[T float](x, y, z T) T {
	if sizeOf[T]() == 8 {
		return T(math.FMA(float64(x), float64(y), float64(z)))
	}
	return T(fma32.FMA(float32(x), float32(y), float32(z)))
}

// A lane reaches one transform of a tile.
type lane[T float] struct{ start unsafe.Pointer }

func laneOf[T float](tile *byte, i int) lane[T] {
	return lane[T]{unsafe.Add(unsafe.Pointer(tile), i*sizeOf[T]())}
}

func (l lane[T]) part(i int) *T { return (*T)(unsafe.Add(l.start, i*cacheLine)) }

func (l lane[T]) get(i int) complexOf[T] { return complexOf[T]{*l.part(2 * i), *l.part(2*i + 1)} }

func (l lane[T]) set(i int, x complexOf[T]) { *l.part(2 * i), *l.part(2*i + 1) = x.re, x.im }

func rotate[T float](n int, tile, roots *byte) {
	for i := range cacheLine / sizeOf[T]() {
		x, y := laneOf[T](tile, i), laneOf[T](roots, i)
		for j := range n {
			x.set(j, x.get(j).times(y.get(j)))
		}
	}
}

func pass[T float](radix, m, s int, from, to, table *byte) {
	roots := unsafe.Slice((*complexOf[T])(unsafe.Pointer(table)), radix+m*(radix-1))
	for i := range cacheLine / sizeOf[T]() {
		x, y := laneOf[T](from, i), laneOf[T](to, i)
		for p := range m {
			for q := range s {
				var v [5]complexOf[T]
				for k := range radix {
					v[k] = x.get(q + s*(p+k*m))
				}
				butterfly(&v, roots[:radix])
				y.set(q+s*radix*p, v[0])
				for j := 1; j < radix; j++ {
					y.set(q+s*(radix*p+j), v[j].times(roots[radix+p*(radix-1)+j-1]))
				}
			}
		}
	}
}

// butterfly transforms as many elements as there are roots.
func butterfly[T float](v *[5]complexOf[T], roots []complexOf[T]) {
	x, radix := *v, len(roots)
	t, u := x[1].plus(x[radix-1]), x[1].minus(x[radix-1])
	switch radix {
	case 2:
		v[0], v[1] = x[0].plus(x[1]), x[0].minus(x[1])
		return
	case 4:
		sum, difference := x[0].plus(x[2]), x[0].minus(x[2])
		v[0], v[2] = sum.plus(t), sum.minus(t)
		v[1], v[3] = difference.minus(u.timesI()), difference.plus(u.timesI())
		return
	}
	v[0] = x[0].plus(t)
	if radix == 5 {
		v[0] = v[0].plus(x[2].plus(x[3]))
	}
	for j := 1; 2*j < radix; j++ {
		a, b := x[0].plusScaled(roots[j].re, t), complexOf[T]{T(roots[j].im * u.re), T(roots[j].im * u.im)}
		if radix == 5 {
			a, b = a.plusScaled(roots[2*j].re, x[2].plus(x[3])), b.plusScaled(roots[2*j].im, x[2].minus(x[3]))
		}
		v[j], v[radix-j] = a.plus(b.timesI()), a.minus(b.timesI())
	}
}
