package ndarray

import (
	"math"

	"idlemesh/gpu/kernel"
)

// The kernels in this file factor the small blocks of package linalg, which leaves most of its arithmetic to matmuls.

func (w *worker) makeCanonical(v []float64) {
	x := vectorOf(v)
	w.runExactly(w.canonical[kernel.F64], plainPrimitives().canonical[kernel.F64], len(v), 8, x, x, x, x)
}

// addScaled adds the fused products of x and a factor to y.
func (w *worker) addScaled(y, x []float64, factor float64) {
	scalar := fill(w.slot(0), 8, math.Float64bits(factor))
	w.runExactly(w.fma, plainPrimitives().fma, len(y), 8, vectorOf(y), vectorOf(x), scalar, vectorOf(y))
}

// combineWith replaces each element of y by a binary function of it and x.
func (w *worker) combineWith(f kernel.Function, y []float64, x float64) {
	scalar, v := fill(w.slot(0), 8, math.Float64bits(x)), vectorOf(y)
	w.runExactly(w.binary[kernel.F64][f], plainPrimitives().binary[kernel.F64][f], len(y), 8, v, v, scalar, scalar)
}

// dot returns a lane sum of fused products.
func (w *worker) dot(x, y []float64) float64 {
	v := fill(w.slot(0), 8, 0)
	w.runExactly(w.fma, plainPrimitives().fma, len(x), 8, v, vectorOf(x), vectorOf(y), v)
	sums := as[float64](w.slot(0))
	for width := lanes / 2; width > 0; width /= 2 {
		for i := range width {
			sums[i] += sums[i+width]
		}
	}
	return sums[0]
}

func (r *Runner) cholesky() {
	n := int(r.c.N)
	l, a := as[float64](r.dst)[:n*n], as[float64](r.a)
	clear(l)
	for j := range n {
		for i := j; i < n; i++ {
			rest, above := a[i*n+j], l[j*n:][:j]
			for k, x := range l[i*n:][:j] {
				rest = math.FMA(-x, above[k], rest)
			}
			if i == j {
				l[i*n+j] = canonical(math.Sqrt(rest))
			} else {
				l[i*n+j] = canonical(rest / l[j*n+j])
			}
		}
	}
}

// solvedWidth is the number of columns that are solved together. All their rows fit in the L1 cache.
const solvedWidth = 4 * lanes

func (r *Runner) solve() {
	m, n, k, _ := r.sizes()
	width := min(k, 4*solvedWidth) // The columns of one task share the work of preparing the matrix.
	strips := ceilDiv(k, width)
	r.inRanges(m*strips, n*n*width/4, func(w *worker, lo, hi int) {
		for task := lo; task < hi; task++ {
			system, first := task/strips, task%strips*width
			at := system*n*k + first
			dst, b := matrix[float64]{as[float64](r.dst)[at:], k, 1}, matrix[float64]{as[float64](r.b)[at:], k, 1}
			w.substitute(r.c.Flags, dst, b, as[float64](r.a)[system*n*n:], n, min(width, k-first))
		}
	})
}

// substitute solves some columns of one triangular system.
func (w *worker) substitute(flags uint16, dst, b matrix[float64], a []float64, n, columns int) {
	number := func(i int) int { return i }
	if flags&kernel.Upper != 0 {
		number = func(i int) int { return n - 1 - i }
	}
	x, weights, offsets := buffer[float64](w, 0, n*solvedWidth), buffer[float64](w, 1, n*n), buffer[int](w, 2, n)
	for i := range n {
		offsets[i] = i * solvedWidth
		for j := range i {
			weights[i*n+j] = -a[number(i)*n+number(j)]
		}
	}
	for first := 0; first < columns; first += solvedWidth {
		count := min(solvedWidth, columns-first)
		for i := range n {
			row := x[i*solvedWidth:][:roundUp(count, lanes)]
			clear(row[copy(row, b.from(number(i), first).data[:count]):])
			w.continueChains(row, x, offsets[:i], weights[i*n:])
			if flags&kernel.UnitDiagonal == 0 {
				w.combineWith(kernel.Over, row, a[number(i)*(n+1)])
			}
			w.makeCanonical(row)
			copy(dst.from(number(i), first).data[:count], row)
		}
	}
}

func (r *Runner) lu() {
	w := r.getWorker()
	defer r.putWorker(w)
	_, n, k, _ := r.sizes()
	panel, rows := as[float64](r.dst)[:n*k], as[int64](r.d)[:k]
	copy(panel, as[float64](r.a))
	indices(rows, 0)
	for j := range n {
		column := panel[j*k:][:k]
		pivot := j + largestMagnitude(column[j:])
		rows[j], rows[pivot] = rows[pivot], rows[j]
		for start := 0; start < len(panel); start += k {
			panel[start+j], panel[start+pivot] = panel[start+pivot], panel[start+j]
		}
		if column[j] != 0 {
			w.combineWith(kernel.Times, column[j+1:], 1/column[j])
		}
		for start := (j + 1) * k; start < len(panel); start += k {
			w.addScaled(panel[start+j+1:start+k], column[j+1:], -panel[start+j])
		}
	}
	w.makeCanonical(panel)
}

// largestMagnitude returns the position of the first NaN, or else of the first largest magnitude.
func largestMagnitude(v []float64) (position int) {
	largest := -1.0
	for i, x := range v {
		if size := math.Abs(x); !(size <= largest) {
			if size != size {
				return i
			}
			position, largest = i, size
		}
	}
	return position
}

func (r *Runner) qr() {
	m, n, k, _ := r.sizes()
	r.inRanges(m, n*n*k/2, func(w *worker, lo, hi int) {
		for leaf := lo; leaf < hi; leaf++ {
			panel, taus := as[float64](r.dst)[leaf*n*k:][:n*k], as[float64](r.d)[leaf*n:][:n]
			copy(panel, as[float64](r.a)[leaf*n*k:])
			for j := range n {
				taus[j] = canonical(w.reflect(panel[j*k+j:], k-j, k))
			}
			w.makeCanonical(panel)
		}
	})
}

// reflect factors the first of some columns, applies its reflector to the others, and returns its tau.
func (w *worker) reflect(columns []float64, length, lead int) (tau float64) {
	x, v := columns[0], columns[1:length]
	squares := w.dot(v, v)
	if squares < 0x1p-900 { // A smaller sum may have lost digits to underflow.
		return 0
	}
	norm := math.Sqrt(math.FMA(x, x, squares))
	if x < 0 {
		norm = -norm
	}
	tau, columns[0] = 1+x/norm, -norm
	w.combineWith(kernel.Times, v, 1/(x+norm))
	for start := lead; start < len(columns); start += lead {
		y := columns[start:][:length]
		factor := float64(-tau * (y[0] + w.dot(v, y[1:])))
		y[0] += factor
		w.addScaled(y[1:], v, factor)
	}
	return tau
}

const jacobiSide = kernel.MaxPanel

type square = [jacobiSide][jacobiSide]float64

func (r *Runner) jacobi() {
	tolerance := float64(math.Float32frombits(r.c.Params[kernel.JacobiTolerance]))
	r.inRanges(int(r.c.M), grain, func(w *worker, lo, hi int) {
		for block := lo; block < hi; block++ {
			u, a := &as[square](r.dst)[block], as[square](r.a)[block]
			*u = square{}
			for i := range a {
				u[i][i] = 1
				for j := range i {
					a[j][i] = a[i][j]
				}
			}
			sweep(&a, u, tolerance)
			w.makeCanonical(as[float64](r.dst)[block*jacobiSide*jacobiSide:][:jacobiSide*jacobiSide])
		}
	})
}

func sweep(a, u *square, tolerance float64) {
	for p := range a {
		for q := p + 1; q < len(a); q++ {
			if math.Abs(a[p][q]) > tolerance*max(math.Abs(a[p][p]), math.Abs(a[q][q])) {
				annihilate(a, u, p, q)
			}
		}
	}
}

// annihilate rotates the rows and columns p and q so that their common element becomes zero.
func annihilate(a, u *square, p, q int) {
	off := a[p][q]
	h := (a[q][q] - a[p][p]) / (2 * off)
	t := 1 / (math.Abs(h) + math.Sqrt(math.FMA(h, h, 1)))
	if h < 0 {
		t = -t
	}
	cos := 1 / math.Sqrt(math.FMA(t, t, 1))
	sin, change := t*cos, float64(t*off)
	first, second := a[p][p]-change, a[q][q]+change
	for _, m := range [...]*square{a, u} {
		for k, x := range &m[p] {
			y := m[q][k]
			m[p][k], m[q][k] = math.FMA(cos, x, -float64(sin*y)), math.FMA(sin, x, float64(cos*y))
		}
	}
	a[p][p], a[q][q] = first, second
	a[p][q], a[q][p] = 0, 0
	for k := range a {
		a[k][p], a[k][q] = a[p][k], a[q][k]
	}
}
