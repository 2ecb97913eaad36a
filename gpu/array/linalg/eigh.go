package linalg

import (
	"errors"
	"math"

	"idlemesh/gpu/array"
	"idlemesh/gpu/internal/runner/lazy"
	"idlemesh/gpu/kernel"
)

// Eigh uses the block Jacobi method. The rows are divided into groups of half a block. In each round the groups form
// pairs, a kernel rotates each pair's block towards a diagonal, and two matmuls apply
// those rotations to the whole matrix. In a sweep of rounds, every group meets every other.

const (
	group = block / 2
	// maxSweeps limits the sweeps. Convergence is quadratic, and takes several times fewer.
	maxSweeps = 60
)

// Eigh returns the eigenvalues of a symmetric matrix in ascending order, and its orthonormal eigenvectors as columns.
// It reads only the lower triangle of a. The sign of a vector may differ from NumPy's.
func Eigh(a *array.Array) (values, vectors *array.Array, err error) {
	return twoResults("Eigh", eigh, a)
}

func eigh(a *array.Array) (values, vectors *array.Array, err error) {
	if a, err = square(a); err != nil {
		return nil, nil, err
	}
	n := a.Dim(0)
	if n == 0 {
		return a.Reshape(0), a, nil
	}
	a = symmetric(a)
	if err := requireFinite(a); err != nil {
		return nil, nil, err
	}
	scale := a.Abs().Max() // The squares then neither overflow nor vanish.
	scale = array.Where(scale.Greater(0), scale, 1)
	a = a.Div(scale)
	rows, err := diagonalise(padded(padded(a, 0, block), 1, block))
	if err != nil {
		return nil, nil, err
	}
	// Each round has added a rounding error. A step of the Newton-Schulz iteration makes the vectors orthonormal again,
	// and Rayleigh's quotients are more accurate than the diagonal.
	rows = part(rows, 0, n, 0, n)
	rows = rows.Add(array.Eye(n).Sub(rows.MatMul(rows.T())).MatMul(rows).Mul(0.5))
	values = rows.MatMul(a).Mul(rows).Sum(1).Mul(scale)
	order := values.ArgSort(0)
	values, vectors = values.At(order), rows.At(order).T()
	return values, vectors, array.Eval(values, vectors)
}

// diagonalise returns the eigenvectors, as rows, of a symmetric matrix whose size is a multiple of block. A row of
// zeros, as from padding, keeps its unit vector.
func diagonalise(a *array.Array) (*array.Array, error) {
	n := a.Dim(0)
	pairs, next, eye := array.Arange(n/block), nextRound(n), array.Eye(n)
	rows := eye
	// An element is negligible if it is at most this share of the larger diagonal element in its row and column.
	// Rotating it away would only add rounding errors, without end if eigenvalues repeat.
	negligible := epsilon(a)
	sweep := lazy.Call{Command: kernel.Command{Op: kernel.ArrayJacobi, M: uint32(n / block)}}
	sweep.Command.Params[kernel.JacobiTolerance] = math.Float32bits(float32(negligible))
	sweep.Shape = []int{n / block, block, block}
	tolerance := 4 * negligible * negligible * float64(n) // bounds the sum of squares if all elements are negligible
	for range maxSweeps {
		squares := a.Square()
		isDone, err := squares.Sub(squares.Mul(eye)).Sum().LessEqual(squares.Sum().Mul(tolerance)).Item()
		if err != nil || isDone != 0 {
			return rows, err
		}
		for range n/group - 1 {
			blocks := a.Reshape(-1, block, n/block, block).At(pairs, ":", pairs)
			rotations, _ := blocks.Factor(sweep)
			rotate := func(x *array.Array) *array.Array {
				return rotations.MatMul(x.Reshape(-1, block, n)).Reshape(n, n).At(next)
			}
			a, rows = rotate(rotate(a).T()), rotate(rows)
		}
	}
	return nil, errors.New("the eigenvalues did not converge")
}

// nextRound returns the order of n rows that pairs their groups anew, as in a round-robin tournament. The first group
// stays, and the others move along a circle, so a sweep ends in the order in which it began.
func nextRound(n int) *array.Array {
	groups := n / group
	var circle []int
	for g := 2; g < groups; g += 2 {
		circle = append(circle, g)
	}
	for g := groups - 1; g > 0; g -= 2 {
		circle = append(circle, g)
	}
	sources := make([]int, groups)
	for i, g := range circle {
		sources[circle[(i+1)%len(circle)]] = g
	}
	return array.FromSlice(sources, groups, 1).Mul(group).Add(array.Arange(group)).Reshape(n)
}
