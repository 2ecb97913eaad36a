package linalg

import (
	"fmt"

	"idlemesh/gpu/array"
	"idlemesh/gpu/kernel"
)

// QR returns q with orthonormal columns and the upper triangular r with q·r = a, in the shapes of NumPy's "reduced"
// mode. The diagonal of r is not negative, whereas NumPy's has either sign.
func QR(a *array.Array) (q, r *array.Array, err error) {
	return twoResults("QR", qr, a)
}

func qr(a *array.Array) (q, r *array.Array, err error) {
	if a, err = matrix(a); err != nil {
		return nil, nil, err
	}
	if err := requireFinite(a); err != nil {
		return nil, nil, err
	}
	n := min(a.Dim(0), a.Dim(1))
	f, err := factor(a.AsType(a.DType()), n)
	if err != nil {
		return nil, nil, err
	}
	signs := array.Where(diagonal(f.r).Less(0), -1, 1).AsType(a.DType())
	q = f.times(array.Eye(n).Mul(signs))
	r = f.r.Mul(signs.ExpandDims(1)).Add(0) // Adding zero leaves no -0.
	return q, r, array.Eval(q, r)
}

// Solve returns the x with a·x = b, for a square matrix a and a vector or a matrix b.
func Solve(a, b *array.Array) (x *array.Array, err error) {
	return solution("Solve", solve, a, b)
}

func solve(a, b *array.Array) (x *array.Array, err error) {
	if a, err = square(a); err != nil {
		return nil, err
	}
	return withColumns(a, b, solveSquare)
}

// LeastSquares returns the x for which a·x is nearest to the vector b, or to each column of the matrix b. With fewer
// rows than columns, it returns the shortest solution. Unlike NumPy's lstsq, it needs a matrix of full rank.
func LeastSquares(a, b *array.Array) (x *array.Array, err error) {
	return solution("LeastSquares", leastSquares, a, b)
}

func leastSquares(a, b *array.Array) (x *array.Array, err error) {
	if a, err = matrix(a); err != nil {
		return nil, err
	}
	return withColumns(a, b, func(a, b *array.Array) (*array.Array, error) {
		if a.Dim(0) >= a.Dim(1) {
			return fit(a, b)
		}
		f, err := factorFullRank(a.T(), a.Dim(0))
		if err != nil {
			return nil, err
		}
		return f.times(substitute(0, f.r.T(), b)), nil
	})
}

// fit solves a problem of least squares that has at least as many rows as columns.
func fit(a, b *array.Array) (*array.Array, error) {
	n := a.Dim(1)
	both := array.Concat(1, a, b)
	if err := both.Err(); err != nil {
		return nil, err
	}
	f, err := factorFullRank(both, n)
	if err != nil {
		return nil, err
	}
	return substitute(kernel.Upper, f.r.Slice(1, 0, n), f.r.Slice(1, n, array.End)), nil
}

// requireRegular fails unless a condition number is so low that rounding leaves the first digit of a solution right.
func requireRegular(condition *array.Array) error {
	singular := fmt.Errorf("%w in %v; remove columns that depend on others, or add a multiple of Eye(n)", ErrSingular,
		condition.DType())
	return require(condition.Less(1/(16*epsilon(condition))), singular)
}

// factorFullRank returns the QR decomposition of the first n columns of a, as factor does. It fails if those columns
// are not finite, or if they are nearly dependent, whatever the scale of each.
func factorFullRank(a *array.Array, n int) (*factorization, error) {
	if err := requireFinite(a.Slice(1, 0, n)); err != nil {
		return nil, err
	}
	f, err := factor(a, n)
	if err != nil || n == 0 {
		return f, err
	}
	return f, requireRegular(condition(f.r.Slice(1, 0, n)))
}

// condition estimates the condition number of an upper triangular matrix after scaling its columns to length 1. The
// diagonal alone can hide a large condition number, so it takes a step of inverse iteration from a few random vectors.
func condition(r *array.Array) *array.Array {
	const vectors, seed = 4, 1
	lengths := func(a *array.Array) *array.Array { return a.Square().Sum(0).Sqrt() }
	r = r.Div(r.Abs().Max(0)) // The squares then neither overflow nor vanish.
	r = r.Div(lengths(r))
	x := substitute(kernel.Upper, r, array.NewRandom(seed).Normal(r.Dim(0), vectors))
	return lengths(substitute(0, r.T(), x.Div(lengths(x)))).Max()
}
