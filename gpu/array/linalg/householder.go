package linalg

import (
	"slices"

	"idlemesh/gpu/array"
	"idlemesh/gpu/internal/runner/lazy"
	"idlemesh/gpu/kernel"
)

// A matrix is factored in panels, each of block columns. A panel is divided into leaves of rows, as in a
// tall-and-skinny QR, so that all cores have work. Each leaf is reduced to a triangle in its first rows.
// Those triangles form a shorter panel, which is factored in the same way.

const leafRows = 8 * block

// A reflection is the orthogonal factor of a panel.
type reflection struct {
	// Each leaf's factor is I - wᵀ·v. Both have the shape [leaves, block, leafRows].
	v, w *array.Array
	next *reflection // factors the leaves' triangles; nil if there is only one leaf
}

// factorPanel factors a matrix with at most a block of columns.
func factorPanel(panel *array.Array) *reflection {
	columns := panel.Dim(1)
	leaves := padded(padded(panel, 0, leafRows), 1, block).Reshape(-1, leafRows, block).Transpose(0, 2, 1)
	n := leaves.Dim(0)
	c := kernel.Command{Op: kernel.ArrayQR, M: uint32(n), N: block, K: leafRows, C: kernel.Operand{Type: kernel.F64}}
	factors, taus := leaves.Factor(lazy.Call{Command: c, Shape: []int{n * block * (leafRows + 1)}, InC: n * block})
	factors, taus = factors.Reshape(n, block, leafRows), taus.Reshape(n, block, 1)
	isTriangle := isLower(block, leafRows)
	v := array.Where(isTriangle, array.Eye(block).Pad(1, 0, leafRows-block), factors)
	// Row j of w is tau times what remains of row j of v after the earlier reflections.
	w := substituteBlocks(kernel.UnitDiagonal, v.MatMul(v.Transpose(0, 2, 1)).Mul(taus), v.Mul(taus), n, block, leafRows)
	q := &reflection{v: v, w: w}
	if n > 1 {
		triangles := array.Where(isTriangle, factors, 0).Slice(2, 0, block).Transpose(0, 2, 1)
		q.next = factorPanel(triangles.Reshape(-1, block).Slice(1, 0, columns))
	}
	return q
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
		columns := a.Slice(1, 0, width)
		q := factorPanel(columns.Div(scalesOf(columns, 0))) // The squares then neither overflow nor vanish.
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
