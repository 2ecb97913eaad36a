package conformance

import (
	"fmt"
	"math"
	"math/rand/v2"

	"idlemesh/gpu/kernel"
)

// A formula is an expression together with its reference, which gets a function that loads a plane of an operand.
type formula struct {
	kernel.Expr
	value func(load func(operand, plane int) float64) float64
}

// randomFormula returns a tree of correctly rounded operations, so the reference gives the kernel's exact values.
func randomFormula(r *rand.Rand, height int) formula {
	type loader = func(operand, plane int) float64
	if height == 0 && r.IntN(4) == 0 {
		v := float32(r.IntN(5)) / 3
		return formula{kernel.Constant(v), func(loader) float64 { return float64(v) }}
	} else if height == 0 {
		operand, plane := r.IntN(3), r.IntN(2)*r.IntN(kernel.MaxPlanes)
		return formula{kernel.Load(operand, plane), func(load loader) float64 { return load(operand, plane) }}
	}
	x, y := randomFormula(r, height-1), randomFormula(r, r.IntN(height))
	switch r.IntN(6) {
	case 0:
		f := []kernel.Function{kernel.Neg, kernel.Abs, kernel.Square, kernel.Sqrt, kernel.Floor}[r.IntN(5)]
		value := func(load loader) float64 { return float64(float32(unaryReference[f](x.value(load), 0, 0))) }
		return formula{x.Apply(f), value}
	case 1:
		z := randomFormula(r, r.IntN(height))
		return formula{x.Select(y.Expr, z.Expr), func(load loader) float64 {
			if x.value(load) == 0 {
				return z.value(load)
			}
			return y.value(load)
		}}
	case 2:
		y = x
	}
	f := []kernel.Function{kernel.Plus, kernel.Minus, kernel.Times, kernel.Over, kernel.Equal + r.Uint32N(4)}[r.IntN(5)]
	value := func(load loader) float64 { return roundedResult(f, x.value(load), y.value(load)) }
	return formula{x.Combine(f, y.Expr), value}
}

func roundedResult(f kernel.Function, x, y float64) float64 {
	if f < kernel.Equal {
		return float64(float32([...]float64{x + y, x - y, x * y, x / y}[f-kernel.Plus]))
	}
	if [...]bool{x == y, x != y, x < y, x <= y}[f-kernel.Equal] {
		return 1
	}
	return 0
}

func expressions() (all []testCase) {
	r := rand.New(rand.NewPCG(181, 7))
	for len(all) < 150 {
		sizes := [][4]int{{1, 1, 1, 1}, {2, 3, 4, 5}, {3, 1, 2, 19}, {2, 2, 1, 8}, {1, 1, 1, 1100}}[len(all)%5]
		f := randomFormula(r, r.IntN(5))
		tr := testCase{name: fmt.Sprintf("%x", f.Expr), c: kernel.Command{Op: kernel.Expression, Params: f.Params(),
			Flags: uint16(r.IntN(1<<12) & r.IntN(1<<12)),
			M:     uint32(sizes[0]), N: uint32(sizes[1]), K: uint32(sizes[2]), L: uint32(sizes[3])}}
		bytes, _ := tr.c.Layout()
		if bytes[0] == 0 { // The program is too long or too deep.
			continue
		}
		for i, size := range bytes {
			if size > 0 {
				tr.in[i] = words([]func(uint64, int) []float64{numbers, numbers, special}[r.IntN(3)](r.Uint64(), int(size/4)))
			}
		}
		for i := range tr.in[0] {
			index := [4]int{i / sizes[3] / sizes[2] / sizes[1], i / sizes[3] / sizes[2], i / sizes[3], i}
			tr.want = append(tr.want, approx{v: f.value(func(operand, at int) float64 {
				for axis, n := range sizes {
					if tr.c.Flags&kernel.Broadcast(operand, axis) == 0 {
						at = at*n + index[axis]%n
					}
				}
				return float64(math.Float32frombits(tr.in[1+operand][at]))
			})})
		}
		all = append(all, tr)
	}
	return all
}
