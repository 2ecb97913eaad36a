package conformance

import (
	"fmt"
	"math"

	"idlemesh/gpu/kernel"
)

// A winogradShape is a range of the tiles of a 3×3 convolution.
type winogradShape struct {
	m, n, high, wide, padH, padW int
	first, tiles, gap            int
}

func winograds() (all []testCase) {
	for i, s := range []winogradShape{
		{1, 1, 1, 1, 1, 1, 0, 1, 0}, {1, 3, 16, 16, 1, 1, 0, 16, 0}, {2, 11, 14, 13, 1, 1, 3, 27, 5},
		{3, 2, 9, 30, 0, 2, 0, 48, 1}, {1, 2, 90, 100, 2, 0, 2, 570, 0},
	} {
		all = append(all, s.input(fmt.Sprint(i)))
		for _, act := range []uint16{0, kernel.FlagReLU} {
			all = append(all, s.output(fmt.Sprint(i, " act ", act), act, i%2 == 0))
		}
	}
	return all
}

func (s winogradShape) command(op kernel.Op) kernel.Command {
	return kernel.Command{
		Op: op, M: uint32(s.m), N: uint32(s.n), L: uint32(s.tiles),
		Params: [10]uint32{
			kernel.WindowHeight: uint32(s.high), kernel.WindowWidth: uint32(s.wide),
			kernel.WindowOutHeight: uint32(s.high + 2*s.padH - 2), kernel.WindowOutWidth: uint32(s.wide + 2*s.padW - 2),
			kernel.WindowKernel: two(3, 3), kernel.WindowStride: two(1, 1), kernel.WindowPadding: two(s.padH, s.padW),
			kernel.WinogradFirstTile: uint32(s.first), kernel.WinogradMatrixStride: uint32(s.stride()),
		},
	}
}

func (s winogradShape) stride() int { return s.n*s.tiles + s.gap }

// eachTile invokes the callback with each element of a matrix, and the plane and position of its tile.
func (s winogradShape) eachTile(w kernel.Window, do func(element, plane, y, x int)) {
	rows, columns := w.Tiles()
	for i := range s.n * s.tiles {
		t := s.first + i%s.tiles
		do(i, t/(rows*columns)*s.n+i/s.tiles, t/columns%rows*4, t%columns*4)
	}
}

// sandwich returns u·X·vᵀ for a 6×6 matrix X.
func sandwich(u, v [6]float64, x func(i, j int) float64) (sum approx) {
	for i := range u {
		for j := range v {
			term := u[i] * x(i, j) * v[j]
			sum = approx{sum.v + term, sum.size + math.Abs(term)}
		}
	}
	return sum
}

// unchanged returns the expectation that an operand keeps its values.
func unchanged(v []float64) []approx {
	want := make([]approx, len(v))
	for i := range v {
		want[i].v = v[i]
	}
	return want
}

func (s winogradShape) input(name string) testCase {
	bt := [6][6]float64{{4, 0, -5, 0, 1, 0}, {0, -4, -4, 1, 1, 0}, {0, 4, -4, -1, 1, 0}, {0, -2, -1, 2, 1, 0},
		{0, 2, -1, -2, 1, 0}, {0, 4, 0, -5, 0, 1}}
	c, dst, a := s.command(kernel.WinogradInput), numbers(171, 36*s.stride()-s.gap), numbers(172, s.m*s.n*s.high*s.wide)
	tr := testCase{name: name, c: c, in: [4][]uint32{words(dst), words(a)}, want: unchanged(dst)}
	s.eachTile(c.Window(), func(element, plane, top, left int) {
		for point := range 36 {
			tr.want[point*s.stride()+element] = sandwich(bt[point/6], bt[point%6], func(i, j int) float64 {
				if y, x := top+i-s.padH, left+j-s.padW; y >= 0 && y < s.high && x >= 0 && x < s.wide {
					return a[(plane*s.high+y)*s.wide+x]
				}
				return 0
			})
		}
	})
	return tr
}

func (s winogradShape) output(name string, act uint16, hasBias bool) testCase {
	at := [4][6]float64{{1, 1, 1, 1, 1, 0}, {0, 1, -1, 2, -2, 0}, {0, 1, 1, 4, 4, 0}, {0, 1, -1, 8, -8, 1}}
	c := s.command(kernel.WinogradOutput)
	c.Flags = act
	w, a, bias := c.Window(), numbers(173, 36*s.stride()-s.gap), make([]float64, s.n)
	dst := numbers(174, s.m*s.n*w.OutHigh*w.OutWide)
	tr := testCase{name: name, c: c, in: [4][]uint32{words(dst), words(a)}, want: unchanged(dst)}
	if hasBias {
		bias = numbers(175, s.n)
		tr.in[3] = words(bias)
	}
	s.eachTile(w, func(element, plane, top, left int) {
		products := func(i, j int) float64 { return a[(6*i+j)*s.stride()+element] }
		for y := top; y < min(top+4, w.OutHigh); y++ {
			for x := left; x < min(left+4, w.OutWide); x++ {
				sum, b := sandwich(at[y-top], at[x-left], products), bias[plane%s.n]
				tr.want[(plane*w.OutHigh+y)*w.OutWide+x] = approx{activate(act, sum.v+b), sum.size + math.Abs(b)}
			}
		}
	})
	return tr
}
