package linalg

import (
	"fmt"

	"idlemesh/gpu/array"
	"idlemesh/gpu/internal/runner/lazy"
	"idlemesh/gpu/kernel"
)

// triangle is the side of the blocks in this file.
const triangle = kernel.MaxTriangle

// firstHalf returns where to split n rows, which are more than one block of some size, for recursion. The result is a
// multiple of that size, so only the last block is incomplete.
func firstHalf(n, size int) int { return (n + size) / (2 * size) * size }

// Cholesky returns the lower triangular l with l·lᵀ = a. It reads only the lower triangle of a.
func Cholesky(a *array.Array) (l *array.Array, err error) {
	l, _, err = twoResults("Cholesky", func(a *array.Array) (l, same *array.Array, err error) {
		l, err = checkedCholesky(a)
		return l, l, err
	}, a)
	return l, err
}

func checkedCholesky(a *array.Array) (l *array.Array, err error) {
	if a, err = square(a); err != nil {
		return nil, err
	}
	l = cholesky(a.AsType(a.DType()))
	pivots := diagonal(l) // Every element feeds into a later pivot, so a NaN anywhere shows here.
	if err := require(pivots.Greater(0).And(pivots.IsFinite()), ErrNotPositiveDefinite); err != nil {
		return nil, err
	}
	return l, nil
}

func cholesky(a *array.Array) *array.Array {
	n := a.Dim(0)
	if n <= triangle {
		l, _ := a.Factor(lazy.Call{Command: kernel.Command{Op: kernel.ArrayCholesky, N: uint32(n)}, Shape: []int{n, n}})
		return l
	}
	half := firstHalf(n, triangle)
	top := cholesky(part(a, 0, half, 0, half))
	left := substitute(0, top, part(a, half, n, 0, half).T()).T()
	right := cholesky(part(a, half, n, half, n).Sub(left.MatMul(left.T())))
	return array.Concat(0, top.Pad(1, 0, n-half), array.Concat(1, left, right))
}

// SolveLower returns the x with l·x = b, for a vector or a matrix b. It reads only the lower triangle of l.
func SolveLower(l, b *array.Array) (x *array.Array, err error) {
	return solution("SolveLower", triangularSolver(0), l, b)
}

// SolveUpper returns the x with u·x = b, for a vector or a matrix b. It reads only the upper triangle of u.
func SolveUpper(u, b *array.Array) (x *array.Array, err error) {
	return solution("SolveUpper", triangularSolver(kernel.Upper), u, b)
}

func triangularSolver(flags uint16) solver {
	return func(a, b *array.Array) (*array.Array, error) { return solveTriangular(flags, a, b) }
}

func solveTriangular(flags uint16, a, b *array.Array) (*array.Array, error) {
	a, err := square(a)
	if err != nil {
		return nil, err
	}
	return withColumns(a, b, func(a, b *array.Array) (*array.Array, error) {
		isSingular := fmt.Errorf("%w: its diagonal has a zero", ErrSingular)
		return substitute(flags, a, b), require(diagonal(a).NotEqual(0), isSingular)
	})
}

// substitute solves a triangular system for each column of b. The flags are those of the kernel array_solve.
func substitute(flags uint16, a, b *array.Array) *array.Array {
	n := a.Dim(0)
	if n <= triangle {
		return substituteBlocks(flags, a, b, 1, n, b.Dim(1)).Reshape(n, b.Dim(1))
	}
	half := firstHalf(n, triangle)
	first, second := array.Range(0, half), array.Range(half, n)
	if flags&kernel.Upper != 0 {
		first, second = second, first
	}
	x := substitute(flags, a.At(first, first), b.At(first))
	y := substitute(flags, a.At(second, second), b.At(second).Sub(a.At(second, first).MatMul(x)))
	if flags&kernel.Upper != 0 {
		return array.Concat(0, y, x)
	}
	return array.Concat(0, x, y)
}

// substituteBlocks solves so many systems of at most triangle rows.
func substituteBlocks(flags uint16, a, b *array.Array, systems, rows, columns int) *array.Array {
	c := kernel.Command{Op: kernel.ArraySolve, Flags: flags, M: uint32(systems), N: uint32(rows), K: uint32(columns)}
	x, _ := a.Factor(lazy.Call{Command: c, Shape: []int{systems, rows, columns}}, b)
	return x
}
