package linalg

import (
	"math"
	"slices"

	"idlemesh/gpu/array"
)

// A matrix is factored in panels, each of block columns. One item of a kernel, like a GPU thread, cannot write a whole
// panel, so the panel is divided into leaves of rows, as in a tall-and-skinny QR. Each leaf is reduced to a triangle in
// its first rows. Those triangles form a shorter panel, which is factored in the same way.

const leafRows = 8 * block

// A reflection is the orthogonal factor of a panel.
type reflection struct {
	// Each leaf's factor is I - wᵀ·v. Both have the shape [leaves, block, leafRows].
	v, w *array.Array
	next *reflection // factors the leaves' triangles; nil if there is only one leaf
}

// factorPanel factors a matrix with at most a block of columns.
func factorPanel(panel *array.Array) (*reflection, error) {
	rows, columns := panel.Dim(0), panel.Dim(1)
	leaves := (rows + leafRows - 1) / leafRows
	results, err := array.MapAll(factorLeaf, array.Iota(leaves), panel, int32(rows), int32(columns))
	if err != nil {
		return nil, err
	}
	q := &reflection{v: results[0], w: results[1]}
	if leaves > 1 {
		q.next, err = factorPanel(results[2].Reshape(-1, block).Slice(1, 0, columns))
	}
	return q, err
}

// factorLeaf returns the Householder vectors of one leaf as the rows of v, their products as in a reflection, and the
// triangle.
//
//idlemesh:kernel
func factorLeaf(leaf int32, panel []float32, rows, columns int32) (v, w [block][leafRows]float32,
	r [block][block]float32) {
	rows = min(rows-leaf*leafRows, leafRows)
	for i := range rows {
		for j := range columns {
			v[j][i] = panel[(leaf*leafRows+i)*columns+j]
		}
	}
	for j := range columns {
		for i := range j {
			r[i][j], v[j][i] = v[j][i], 0
		}
		var tau float32
		tau, r[j][j] = householder(&v[j], j, rows)
		for later := j + 1; later < columns; later++ {
			addMultiple(&v[later], &v[j], -tau*dot(&v[j], &v[later], j, rows), j, rows)
		}
		addMultiple(&w[j], &v[j], tau, j, rows)
		for earlier := range j {
			addMultiple(&w[j], &w[earlier], -tau*dot(&v[j], &v[earlier], j, rows), 0, rows)
		}
	}
	return v, w, r
}

// householder replaces the elements of x from start to end by the vector v for which I - tau·v·vᵀ maps them to beta
// and zeros.
func householder(x *[leafRows]float32, start, end int32) (tau, beta float32) {
	var squares float64 // The square of a float32 may not fit in one.
	for i := start + 1; i < end; i++ {
		squares += float64(x[i]) * float64(x[i])
	}
	first := float64(x[start])
	x[start] = 1
	if squares == 0 {
		return 0, float32(first)
	}
	norm := math.Copysign(math.Sqrt(first*first+squares), first)
	inverse := 1 / (first + norm)
	for i := start + 1; i < end; i++ {
		x[i] = float32(float64(x[i]) * inverse)
	}
	return float32(1 + first/norm), float32(-norm)
}

// dot adds in float64, because the rounding errors of similar terms do not cancel.
func dot(x, y *[leafRows]float32, start, end int32) float32 {
	var sum float64
	for i := start; i < end; i++ {
		sum += float64(float32(x[i] * y[i]))
	}
	return float32(sum)
}

func addMultiple(y, x *[leafRows]float32, factor float32, start, end int32) {
	for i := start; i < end; i++ {
		y[i] += float32(factor * x[i])
	}
}

// apply multiplies c, which has as many rows as the panel, by the panel's orthogonal factor or its transpose.
func (q *reflection) apply(c *array.Array, transposed bool) *array.Array {
	rows, leaves, columns := c.Dim(0), q.v.Dim(0), c.Dim(1)
	c = padded(c, 0, leafRows).Reshape(leaves, leafRows, columns)
	if transposed {
		c = c.Sub(q.v.Transpose(0, 2, 1).MatMul(q.w.MatMul(c)))
	}
	if q.next != nil {
		tops := q.next.apply(c.Slice(1, 0, block).Reshape(leaves*block, columns), transposed)
		c = c.With(tops.Reshape(leaves, block, columns), ":", array.Range(0, block))
	}
	if !transposed {
		c = c.Sub(q.w.Transpose(0, 2, 1).MatMul(q.v.MatMul(c)))
	}
	return c.Reshape(leaves*leafRows, columns).Slice(0, 0, rows)
}

// A factorization is a QR decomposition whose orthogonal factor is a product of one reflection for each panel.
type factorization struct {
	rows   int
	panels []*reflection
	r      *array.Array // has as many rows as there are factored columns
}

// factor computes the QR decomposition of the first n columns of a matrix with at least n rows. Any further columns,
// such as the right sides of a system, are only multiplied by the transposed orthogonal factor.
func factor(a *array.Array, n int) (*factorization, error) {
	f := &factorization{rows: a.Dim(0)}
	strips := []*array.Array{a.Slice(0, 0, 0)}
	for done := 0; done < n; done += block {
		width := min(block, n-done)
		q, err := factorPanel(a.Slice(1, 0, width))
		if err != nil {
			return nil, err
		}
		f.panels = append(f.panels, q)
		if a = q.apply(a, true); a.Err() != nil {
			return nil, a.Err()
		}
		strips = append(strips, a.Slice(0, 0, width).Pad(1, done, 0))
		a = part(a, width, array.End, width, array.End)
	}
	r := array.Concat(0, strips...)
	f.r = array.Where(isLower(r.Dim(1), n).T(), r, 0)
	return f, f.r.Err()
}

// times multiplies the first columns of the orthogonal factor by a matrix that has a row for each.
func (f *factorization) times(c *array.Array) *array.Array {
	c = c.Pad(0, 0, f.rows-c.Dim(0))
	for i, q := range slices.Backward(f.panels) {
		if c.Err() != nil {
			break
		}
		c = c.With(q.apply(c.Slice(0, i*block, array.End), false), array.Range(i*block, array.End))
	}
	return c
}
