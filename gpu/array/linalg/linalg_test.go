package linalg_test

import (
	"errors"
	"fmt"
	"math"
	"strings"
	"testing"

	"idlemesh/gpu/array"
	"idlemesh/gpu/array/linalg"
)

// bound is the backward error that the package states.
var bounds = map[array.DType]float64{array.Float32: 1e-5, array.Float64: 1e-13}

// A dense matrix lets the tests check results in float64, without the code under test.
type dense struct {
	rows, columns int
	at            []float64
	bound         float64 // for the type of the first array that it comes from
}

func read(t *testing.T, a *array.Array) dense {
	t.Helper()
	elements, err := a.Float64s()
	if err != nil {
		t.Fatal(err)
	}
	return dense{a.Dim(0), a.Dim(1), elements, bounds[a.DType()]}
}

func (a dense) times(b dense) dense {
	c := dense{a.rows, b.columns, make([]float64, a.rows*b.columns), a.bound}
	for i := range a.rows {
		for k := range a.columns {
			for j := range b.columns {
				c.at[i*c.columns+j] += a.at[i*a.columns+k] * b.at[k*b.columns+j]
			}
		}
	}
	return c
}

func (a dense) minus(b dense) dense {
	c := dense{a.rows, a.columns, make([]float64, len(a.at)), a.bound}
	for i := range c.at {
		c.at[i] = a.at[i] - b.at[i]
	}
	return c
}

func (a dense) norm() (norm float64) {
	for _, x := range a.at {
		norm = math.Hypot(norm, x)
	}
	return norm
}

func checkSmall(t *testing.T, what string, residual dense, scale float64) {
	t.Helper()
	if !(residual.norm() <= residual.bound*scale) {
		t.Errorf("%s has the norm %g, want at most %g", what, residual.norm(), residual.bound*scale)
	}
}

func checkOrthonormal(t *testing.T, q *array.Array) {
	t.Helper()
	eye := read(t, array.Eye(q.Dim(1)))
	checkSmall(t, "qᵀ·q - I", read(t, q.T()).times(read(t, q)).minus(eye), eye.norm())
}

func checkUpper(t *testing.T, a *array.Array) {
	t.Helper()
	u := read(t, a)
	for i := range u.rows {
		for j := range min(i+1, u.columns) {
			if x := u.at[i*u.columns+j]; j < i && x != 0 || x < 0 {
				t.Fatalf("element (%d, %d) is %g, want an upper triangle whose diagonal is not negative", i, j, x)
			}
		}
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// sides lie on both sides of a block, a triangle and a leaf.
func sides() []int { return []int{0, 1, 2, 31, 32, 33, 64, 65, 130} }

func shapes() [][2]int {
	return [][2]int{{0, 0}, {3, 0}, {0, 3}, {1, 1}, {5, 3}, {3, 5}, {33, 33}, {40, 100}, {257, 65}, {290, 280}, {2100, 40}}
}

func TestBothWidths(t *testing.T) {
	for name, test := range map[string]func(*testing.T, array.DType){
		"QR": testQR, "Solve": testSolve, "LeastSquares": testLeastSquares,
		"CholeskyAndSubstitution": testCholeskyAndSubstitution, "Eigh": testEigh,
	} {
		for dtype := range bounds {
			t.Run(fmt.Sprint(name, "/", dtype), func(t *testing.T) { test(t, dtype) })
		}
	}
}

func testQR(t *testing.T, dtype array.DType) {
	for _, shape := range shapes() {
		normal := array.NewRandom(1).As(dtype).Normal(shape[:]...)
		for kind, a := range map[string]*array.Array{
			"normal": normal, "huge": normal.Mul(1e30), "tiny": normal.Mul(1e-30),
			"rank one": array.Ones(shape[:]...).AsType(dtype), "sparse": normal.Greater(2),
		} {
			t.Run(fmt.Sprint(shape, kind), func(t *testing.T) {
				q, r, err := linalg.QR(a)
				check(t, err)
				checkOrthonormal(t, q)
				checkUpper(t, r)
				checkSmall(t, "q·r - a", read(t, q).times(read(t, r)).minus(read(t, a)), read(t, a).norm())
			})
		}
	}
}

func testSolve(t *testing.T, dtype array.DType) {
	for _, n := range sides() {
		rng := array.NewRandom(n).As(dtype)
		a, b := rng.Normal(n, n), rng.Normal(n, 3)
		units := rng.Normal(n, 1).Mul(8).Exp()
		x, err := linalg.Solve(a.Mul(units), b.Mul(units))
		check(t, err)
		residual := read(t, a).times(read(t, x)).minus(read(t, b))
		checkSmall(t, fmt.Sprint("a·x - b for ", n), residual, read(t, a).norm()*read(t, x).norm())
	}
}

func testLeastSquares(t *testing.T, dtype array.DType) {
	for _, shape := range shapes() {
		rng := array.NewRandom(2).As(dtype)
		a, b := rng.Normal(shape[:]...), rng.Normal(shape[0], 2)
		x, err := linalg.LeastSquares(a, b)
		check(t, err)
		size := read(t, a).norm()
		gradient := read(t, a.T()).times(read(t, a).times(read(t, x)).minus(read(t, b)))
		checkSmall(t, fmt.Sprint("aᵀ·(a·x - b) for ", shape), gradient, size*(size*read(t, x).norm()+read(t, b).norm()))
	}
}

func testCholeskyAndSubstitution(t *testing.T, dtype array.DType) {
	for _, n := range sides() {
		rng := array.NewRandom(n).As(dtype)
		x, b := rng.Normal(2*n, n), rng.Normal(n, 2)
		a := x.T().MatMul(x)
		isAbove := array.Arange(n).ExpandDims(1).Less(array.Arange(n))
		l, err := linalg.Cholesky(a.With(math.NaN(), isAbove))
		check(t, err)
		checkUpper(t, l.T())
		checkSmall(t, "l·lᵀ - a", read(t, l).times(read(t, l.T())).minus(read(t, a)), read(t, a).norm())

		l = l.With(math.NaN(), isAbove)
		y, err := linalg.SolveLower(l, b)
		check(t, err)
		y, err = linalg.SolveUpper(l.T(), y)
		check(t, err)
		checkSmall(t, "a·y - b", read(t, a).times(read(t, y)).minus(read(t, b)), read(t, a).norm()*read(t, y).norm())
	}
}

func testEigh(t *testing.T, dtype array.DType) {
	for _, n := range sides() {
		x := array.NewRandom(n).As(dtype).Normal(n, n)
		q, _, err := linalg.QR(x.Slice(1, 0, n/2))
		check(t, err)
		graded := x.Mul(array.Linspace(0, -20, n).Exp())
		for kind, a := range map[string]*array.Array{
			"indefinite": x.Add(x.T()), "graded": graded.MatMul(graded.T()).Mul(1e30), "rank one": array.Ones(n, n),
			"zero": array.Zeros(n, n), "exchange": array.Eye(n).Flip(0), "projection": q.MatMul(q.T()),
		} {
			t.Run(fmt.Sprint(n, kind), func(t *testing.T) {
				values, vectors, err := linalg.Eigh(a)
				check(t, err)
				checkOrthonormal(t, vectors)
				residual := read(t, a).times(read(t, vectors)).minus(read(t, vectors.Mul(values)))
				checkSmall(t, "a·v - v·w", residual, read(t, a).norm())
				if descents, _ := values.At("1:").Less(values.At(":-1")).Sum().Item(); descents != 0 {
					t.Errorf("the eigenvalues are not in ascending order: %v", values)
				}
			})
		}
	}
}

func TestRefusals(t *testing.T) {
	second := func(_ *array.Array, err error) error { return err }
	third := func(_, _ *array.Array, err error) error { return err }
	x := array.NewRandom(1).Normal(300, 40)
	dependent := array.Concat(1, x, x.Sum(1).ExpandDims(1))
	// This matrix is nearly singular, although its diagonal has only ones.
	hidden := array.Eye(40).Sub(array.Arange(40).ExpandDims(1).Less(array.Arange(40)))
	for i, err := range []error{
		second(linalg.Solve(array.Ones(3, 3), array.Ones(3))), second(linalg.Solve(array.Zeros(2, 2), array.Ones(2))),
		second(linalg.Solve(hidden, array.Ones(40))), second(linalg.LeastSquares(dependent, array.Ones(300))),
		second(linalg.LeastSquares(dependent.T(), array.Ones(41))),
		second(linalg.SolveLower(array.Zeros(2, 2), array.Ones(2))),
	} {
		if !errors.Is(err, linalg.ErrSingular) {
			t.Errorf("the error of system %d is %v, want ErrSingular", i, err)
		}
	}
	for want, err := range map[string]error{
		"Cholesky: the matrix is not positive": second(linalg.Cholesky(array.Eye(40).With(-1, 35, 35))),
		"not square":                           second(linalg.Solve(x, x)),
		"with 2 rows":                          second(linalg.Solve(array.Eye(2), array.Ones(3))),
		"one matrix":                           third(linalg.QR(array.Ones(2, 2, 2))),
		"complex64":                            third(linalg.Eigh(array.Complex(array.Eye(2), 1))),
		"NaN":                                  third(linalg.Eigh(array.Full(math.NaN(), 2, 2))),
		"do not broadcast":                     third(linalg.QR(x.Add(array.Ones(3)))),
	} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("the error is %v, want one with %q", err, want)
		}
	}
}

func ExampleLeastSquares() {
	a := array.FromSlice([]float32{1, 1, 0, 0, 1, 1}, 2, 3)
	x, err := linalg.LeastSquares(a, array.FromSlice([]float32{3, 3}))
	fmt.Println(x.Mul(1000).Round().Div(1000), err)
	// Output: [1 2 1] <nil>
}
