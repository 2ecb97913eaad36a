package main

import (
	"idlemesh/gpu/array"
	"idlemesh/gpu/array/linalg"
)

// conjugateGradients solves a sparse system in coordinate form.
func conjugateGradients() *array.Array {
	rows, columns, values, b := load("row"), load("col"), load("val"), load("rhs")
	x, residual, direction, squared := b.Mul(0), b, b, b.MatMul(b)
	for range 200 {
		q := rows.WeightedBincount(values.Mul(direction.At(columns)), b.Size()).AsType(array.Float32)
		alpha := squared.Div(direction.MatMul(q))
		x, residual = x.Add(direction.Mul(alpha)), residual.Sub(q.Mul(alpha))
		next := residual.MatMul(residual)
		direction, squared = residual.Add(direction.Mul(next.Div(squared))), next
	}
	return x
}

// binMeans returns the mean of a quantity in each of 16 bins.
func binMeans() *array.Array {
	bins := load("radius").Mul(16).AsType(array.Int32).Clip(0, 15)
	return bins.WeightedBincount(load("weight"), 16).Div(bins.Bincount(16))
}

// ising runs Metropolis on a checkerboard at a temperature of 2, and returns the magnetisation.
func ising() *array.Array {
	const n = 512
	rng, spins := array.NewRandom(1), array.Full(1, n, n).AsType(array.Int32)
	colour := array.Arange(n).At(":, None").Add(array.Arange(n)).Mod(2)
	for i := range 200 {
		around := spins.Roll(0, 1).Add(spins.Roll(0, -1)).Add(spins.Roll(1, 1)).Add(spins.Roll(1, -1))
		flips := rng.Uniform(n, n).Less(spins.Mul(around).AsType(array.Float32).Neg().Exp()).And(colour.Equal(i % 2))
		spins = array.Where(flips, spins.Neg(), spins)
	}
	return spins.Mean()
}

// leastSquares solves the normal equations.
func leastSquares() *array.Array {
	x, y := load("design"), load("target")
	l := must(linalg.Cholesky(x.T().MatMul(x)))
	z := must(linalg.SolveLower(l, x.T().MatMul(y)))
	return must(linalg.SolveUpper(l.T(), z))
}

// logisticRegression fits the last column of a table by gradient descent.
func logisticRegression() *array.Array {
	table := must(array.Load("/in/d/table.csv")).AsType(array.Float32)
	x, y := table.At(":, :-1"), table.At(":, -1")
	x = x.Sub(x.Mean(0)).Div(x.Std(0))
	w := array.Zeros(x.Dim(1))
	for range 200 {
		w = w.Sub(x.T().MatMul(x.MatMul(w).Sigmoid().Sub(y)).Div(x.Dim(0)))
	}
	return w
}
