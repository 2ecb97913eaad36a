// Package linalg solves linear systems and decomposes matrices on a module's device, as numpy.linalg does on a CPU.
//
//	weights, err := linalg.LeastSquares(x, y)
//
// Each function takes one real matrix, computes in float32, and waits for the device. It divides the matrix into blocks
// that own kernels factor, and does most of the arithmetic in matmuls. A module that imports this package therefore
// needs a provider that runs own kernels. Results have the same bits on every exact device.
//
// All algorithms are backward stable: a result is that of a matrix which differs from the given one by at most 1e-5 of
// its norm. Where that could leave no digit of a solution right, the function returns ErrSingular.
package linalg

import (
	"errors"
	"fmt"

	"idlemesh/gpu/array"
)

// ErrSingular says that the columns or rows of a matrix depend on each other, as far as float32 can tell.
var ErrSingular = errors.New("the matrix is singular in float32")

// ErrNotPositiveDefinite says that a matrix has no Cholesky factor.
var ErrNotPositiveDefinite = errors.New("the matrix is not positive definite in float32")

// block is the side of the matrices that one item of a kernel works on.
const block = 32

// floats converts an operand to float32.
func floats(a *array.Array) (*array.Array, error) {
	if err := a.Err(); err != nil {
		return nil, err
	}
	if t := a.DType(); t == array.Complex64 || t == array.Float64 {
		return nil, fmt.Errorf("the array is %v, and linalg computes in real float32; convert it first", t)
	}
	return a.AsType(array.Float32), nil
}

// matrix checks an operand, and converts it to float32.
func matrix(a *array.Array) (*array.Array, error) {
	a, err := floats(a)
	if err == nil && len(a.Shape()) != 2 {
		return nil, fmt.Errorf("shape %v is not that of one matrix; call the function for each", a.Shape())
	}
	return a, err
}

// square converts an operand to float32, and fails unless it is a square matrix.
func square(a *array.Array) (*array.Array, error) {
	a, err := matrix(a)
	if err == nil && a.Dim(0) != a.Dim(1) {
		return nil, fmt.Errorf("a matrix of shape %v is not square", a.Shape())
	}
	return a, err
}

// withColumns checks that b is a right side for a system with the given number of rows, and calls solve with b as a
// matrix. If b is a vector, so is the result.
func withColumns(b *array.Array, rows int, solve func(*array.Array) (*array.Array, error)) (*array.Array, error) {
	b, err := floats(b)
	if err != nil {
		return nil, err
	}
	shape := b.Shape()
	if len(shape) < 1 || len(shape) > 2 || shape[0] != rows {
		return nil, fmt.Errorf("the right side has shape %v, but must be a vector or a matrix with %d rows", shape, rows)
	}
	if len(shape) == 1 {
		b = b.ExpandDims(1)
	}
	x, err := solve(b)
	if err != nil {
		return nil, err
	}
	if len(shape) == 1 {
		x = x.Squeeze(1)
	}
	return x, x.Err()
}

// require returns the failure unless all elements of a condition hold.
func require(condition *array.Array, failure error) error {
	holds, err := condition.All().Item()
	if err == nil && holds == 0 {
		return failure
	}
	return err
}

func requireFinite(a *array.Array) error {
	return require(a.IsFinite(), errors.New("the matrix has a NaN or an infinity; replace those with array.Where"))
}

// named adds the name of an exported function to its error.
func named(function string, err *error) {
	if *err != nil {
		*err = fmt.Errorf("linalg.%s: %w", function, *err)
	}
}

// padded appends zeros to an axis, up to a multiple of some length.
func padded(a *array.Array, axis, length int) *array.Array {
	return a.Pad(axis, 0, (length-a.Dim(axis)%length)%length)
}

// part returns the rows and the columns of a matrix that lie in two ranges.
func part(a *array.Array, top, bottom, left, right int) *array.Array {
	return a.At(array.Range(top, bottom), array.Range(left, right))
}

// isLower returns the mask of the diagonal of a matrix and the elements below it.
func isLower(rows, columns int) *array.Array {
	return array.Arange(rows).ExpandDims(1).GreaterEqual(array.Arange(columns))
}

func diagonal(a *array.Array) *array.Array {
	positions := array.Arange(min(a.Dim(0), a.Dim(1)))
	return a.At(positions, positions)
}

// symmetric mirrors the lower triangle of a square matrix.
func symmetric(a *array.Array) *array.Array {
	return array.Where(isLower(a.Dim(0), a.Dim(0)), a, a.T())
}
