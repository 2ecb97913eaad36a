// Package linalg solves linear systems and decomposes matrices on a module's device, as numpy.linalg does on a CPU.
//
//	weights, err := linalg.LeastSquares(x, y)
//
// Each function takes one real matrix, and waits for the device. It computes in the common type of its operands, which
// is float64 for integers. It divides the matrix into blocks that kernels factor, and does most of the arithmetic in
// matmuls. Results have the same bits on every exact device.
//
// All algorithms are backward stable: a result is that of a matrix which differs from the given one by a few hundred
// roundings of its norm. Where that could leave no digit of a solution right, the function returns ErrSingular.
package linalg

import (
	"errors"
	"fmt"

	"idlemesh/gpu/array"
	"idlemesh/gpu/array/internal/routine"
	"idlemesh/gpu/kernel"
)

// ErrSingular says that the columns or rows of a matrix depend on each other, as far as its type can tell.
var ErrSingular = errors.New("the matrix is singular")

// ErrNotPositiveDefinite says that a matrix has no Cholesky factor.
var ErrNotPositiveDefinite = errors.New("the matrix is not positive definite")

// block is the number of columns that a kernel factors at a time.
const block = kernel.MaxPanel

// floats converts an operand to the type in which it is factored.
func floats(a *array.Array) (*array.Array, error) {
	if err := a.Err(); err != nil {
		return nil, err
	}
	switch t := a.DType(); {
	case t == array.Complex64 || t == array.Complex128:
		return nil, fmt.Errorf("the array is %v, and linalg takes real numbers; convert it first", t)
	case t == array.Float32:
		return a, nil // An untyped array can still take the width of the other operand.
	}
	return a.AsType(array.Float64), nil
}

// epsilon returns the largest relative error of one rounding in the type of a.
func epsilon(a *array.Array) float64 {
	if a.DType() == array.Float32 {
		return 0x1p-24
	}
	return 0x1p-53
}

// scalesOf returns the largest magnitude along an axis, or 1 in the place of 0. It keeps the axis with length 1.
func scalesOf(a *array.Array, axis int) *array.Array {
	scales := a.Abs().Max(axis).ExpandDims(axis)
	return array.Where(scales.Greater(0), scales, 1)
}

// matrix checks an operand, and converts it to floats.
func matrix(a *array.Array) (*array.Array, error) {
	a, err := floats(a)
	if err == nil && len(a.Shape()) != 2 {
		return nil, fmt.Errorf("shape %v is not that of one matrix; call the function for each", a.Shape())
	}
	return a, err
}

// square converts an operand to floats, and fails unless it is a square matrix.
func square(a *array.Array) (*array.Array, error) {
	a, err := matrix(a)
	if err == nil && a.Dim(0) != a.Dim(1) {
		return nil, fmt.Errorf("a matrix of shape %v is not square", a.Shape())
	}
	return a, err
}

// A solver returns the solution of a system for each column of b. Both have one type.
type solver func(a, b *array.Array) (*array.Array, error)

// withColumns checks that b is a right side for the matrix a, and calls solve with b as a matrix. If b is a vector, so
// is the result.
func withColumns(a, b *array.Array, solve solver) (*array.Array, error) {
	rows := a.Dim(0)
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
	t := array.Float32
	if a.DType() != t || b.DType() != t {
		t = array.Float64
	}
	x, err := solve(a.AsType(t), b.AsType(t))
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

// run runs the algorithm of an exported function, and adds the function's name to its error.
func run(name string, compute func([]*array.Array) ([]*array.Array, error), operands ...*array.Array) (
	results []*array.Array, err error,
) {
	results, err = operands[0].Derive(routine.Routine[*array.Array]{Compute: compute}, operands[1:]...)
	if err != nil {
		return make([]*array.Array, 2), fmt.Errorf("linalg.%s: %w", name, err)
	}
	return results, nil
}

// solution runs a solver.
func solution(name string, solve solver, a, b *array.Array) (*array.Array, error) {
	results, err := run(name, func(operands []*array.Array) ([]*array.Array, error) {
		x, err := solve(operands[0], operands[1])
		return []*array.Array{x}, err
	}, a, b)
	return results[0], err
}

// A decomposer returns two factors of a matrix.
type decomposer func(a *array.Array) (_, _ *array.Array, err error)

// twoResults runs a decomposer.
func twoResults(name string, decompose decomposer, a *array.Array) (_, _ *array.Array, err error) {
	results, err := run(name, func(operands []*array.Array) ([]*array.Array, error) {
		first, second, err := decompose(operands[0])
		return []*array.Array{first, second}, err
	}, a)
	return results[0], results[1], err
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
