package linalg

import (
	"fmt"
	"math"

	"idlemesh/gpu/array"
)

// triangle is the side of the blocks in this file. It is larger than block, because these kernels do so little work
// that launching them would otherwise take most of the time.
const triangle = 2 * block

// firstHalf returns where to split n rows, which are more than triangle, for recursion. The result is a multiple of
// triangle, so only the last block is incomplete.
func firstHalf(n int) int { return (n + triangle) / (2 * triangle) * triangle }

// Cholesky returns the lower triangular l with l·lᵀ = a. It reads only the lower triangle of a.
func Cholesky(a *array.Array) (l *array.Array, err error) {
	defer named("Cholesky", &err)
	if a, err = square(a); err != nil {
		return nil, err
	}
	l = cholesky(a)
	pivots := diagonal(l) // Every element feeds into a later pivot, so a NaN anywhere shows here.
	if err := require(pivots.Greater(0).And(pivots.IsFinite()), ErrNotPositiveDefinite); err != nil {
		return nil, err
	}
	return l, nil
}

func cholesky(a *array.Array) *array.Array {
	n := a.Dim(0)
	if n <= triangle {
		return part(array.Map(choleskyBlock, a, int32(n)), 0, n, 0, n)
	}
	half := firstHalf(n)
	top := cholesky(part(a, 0, half, 0, half))
	left := substituteRows(top, part(a, half, n, 0, half))
	right := cholesky(part(a, half, n, half, n).Sub(left.MatMul(left.T())))
	return array.Concat(0, top.Pad(1, 0, n-half), array.Concat(1, left, right))
}

// choleskyBlock returns the Cholesky factor of a matrix with n rows.
//
//idlemesh:kernel
func choleskyBlock(a []float32, n int32) (l [triangle][triangle]float32) {
	for i := range n {
		for j := range i + 1 {
			rest := a[i*n+j]
			for k := range j {
				rest -= float32(l[i][k] * l[j][k])
			}
			if j < i {
				l[i][j] = rest / l[j][j]
			} else {
				l[i][i] = float32(math.Sqrt(float64(rest)))
			}
		}
	}
	return l
}

// SolveLower returns the x with l·x = b, for a vector or a matrix b. It reads only the lower triangle of l.
func SolveLower(l, b *array.Array) (x *array.Array, err error) {
	defer named("SolveLower", &err)
	return solveTriangular(l, b, solveLower)
}

// SolveUpper returns the x with u·x = b, for a vector or a matrix b. It reads only the upper triangle of u.
func SolveUpper(u, b *array.Array) (x *array.Array, err error) {
	defer named("SolveUpper", &err)
	return solveTriangular(u, b, solveUpper)
}

func solveTriangular(a, b *array.Array, solve func(a, b *array.Array) *array.Array) (*array.Array, error) {
	a, err := square(a)
	if err != nil {
		return nil, err
	}
	return withColumns(b, a.Dim(0), func(b *array.Array) (*array.Array, error) {
		return solve(a, b), require(diagonal(a).NotEqual(0), fmt.Errorf("%w: its diagonal has a zero", ErrSingular))
	})
}

func solveLower(l, b *array.Array) *array.Array { return substituteRows(l, b.T()).T() }

// solveUpper reverses the order of the equations and of the unknowns, which makes the matrix lower triangular.
func solveUpper(u, b *array.Array) *array.Array {
	return solveLower(u.Flip(0).Flip(1), b.Flip(0)).Flip(0)
}

// substituteRows solves l·x = b for each row b of a matrix, and returns the solutions as rows.
func substituteRows(l, rows *array.Array) *array.Array {
	n := l.Dim(0)
	if n <= triangle {
		return array.Map(substituteBlock, array.Iota(rows.Dim(0)), rows, l, int32(n)).Slice(1, 0, n)
	}
	half := firstHalf(n)
	first := substituteRows(part(l, 0, half, 0, half), rows.Slice(1, 0, half))
	rest := rows.Slice(1, half, n).Sub(first.MatMul(part(l, half, n, 0, half).T()))
	return array.Concat(1, first, substituteRows(part(l, half, n, half, n), rest))
}

// substituteBlock solves a lower triangular system of n equations for one row of b.
//
//idlemesh:kernel
func substituteBlock(row int32, b, l []float32, n int32) (x [triangle]float32) {
	for i := range n {
		rest := b[row*n+i]
		for k := range i {
			rest -= float32(l[i*n+k] * x[k])
		}
		x[i] = rest / l[i*n+i]
	}
	return x
}
