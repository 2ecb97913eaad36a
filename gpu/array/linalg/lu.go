package linalg

import (
	"idlemesh/gpu/array"
	"idlemesh/gpu/internal/runner/lazy"
	"idlemesh/gpu/kernel"
)

// lu factors a matrix with at least as many rows as columns, by Toledo's recursion with partial pivoting. The factors
// of a.At(rows) share one matrix, without the ones on the lower one's diagonal.
func lu(a *array.Array) (factors, rows *array.Array) {
	m, n := a.Dim(0), a.Dim(1)
	if n <= block {
		c := kernel.Command{Op: kernel.ArrayLU, N: uint32(n), K: uint32(m), C: kernel.Operand{Type: kernel.I64}}
		factors, rows = a.T().Factor(lazy.Call{Command: c, Shape: []int{(n + 1) * m}, InC: m})
		return factors.Reshape(n, m).T(), rows
	}
	half := firstHalf(n, block)
	top, bottom := array.Range(0, half), array.Range(half, m)
	left, rows := lu(a.Slice(1, 0, half))
	right := a.Slice(1, half, n).At(rows)
	upper := substitute(kernel.UnitDiagonal, left.At(top), right.At(top))
	rest, order := lu(right.At(bottom).Sub(left.At(bottom).MatMul(upper)))
	factors = array.Concat(0, array.Concat(1, left.At(top), upper), array.Concat(1, left.At(bottom).At(order), rest))
	return factors, array.Concat(0, rows.At(top), rows.At(bottom).At(order))
}

// solveSquare scales the equations and the unknowns, so that those in different units do not hide each other. It then
// also solves for a few random right sides, whose solutions are about as long as the norm of the inverse.
func solveSquare(a, b *array.Array) (*array.Array, error) {
	const probes, seed = 4, 1
	if a.Size() == 0 {
		return b, nil
	}
	rowScales := scalesOf(a, 1)
	a = a.Div(rowScales)
	columnScales := scalesOf(a, 0)
	if err := requireFinite(a.Sum(0)); err != nil {
		return nil, err
	}
	factors, rows := lu(a.Div(columnScales))
	sides := array.Concat(1, array.NewRandom(seed).Normal(a.Dim(0), probes), b.Div(rowScales)).At(rows)
	x := substitute(kernel.Upper, factors, substitute(kernel.UnitDiagonal, factors, sides))
	condition := x.Slice(1, 0, probes).Square().Sum(0).Sqrt().Max()
	return x.Slice(1, probes, array.End).Div(columnScales.T()), requireRegular(condition)
}
