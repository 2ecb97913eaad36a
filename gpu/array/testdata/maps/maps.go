// Package maps passes every kind of argument and result through Map. Its report must be want.txt, both natively and
// in the sandbox.
package maps

import (
	"fmt"
	"math"
	"strings"

	"idlemesh/gpu/array"
)

//idlemesh:kernel
func escape(c complex64, limit int32) (n int32) {
	for z := c; n < limit && real(z)*real(z)+imag(z)*imag(z) < 4; n++ {
		z = z*z + c
	}
	return n
}

//idlemesh:kernel
func digits(a, b int, c float32) float32 { return float32(100*a+10*b) + c }

//idlemesh:kernel
func narrow(a bool, b int8, c uint8, d int16, e uint16) (bool, int8, [3]uint8, int16, uint16) {
	return !a, b - 1, [3]uint8{c, c + 1, 7}, d - 1, e + 1
}

//idlemesh:kernel
func wide(a uint32, b int64, c uint64, d float64, e int32) (uint32, int64, uint64, float64, int32) {
	return a, b - 1, c, d / 3, e
}

type point struct{ x, y float32 }

type rule struct {
	letter byte
	weight float64
}

//idlemesh:kernel
func turn(p point, m [2][2]float32) point {
	return point{m[0][0]*p.x + m[0][1]*p.y, m[1][0]*p.x + m[1][1]*p.y}
}

//idlemesh:kernel
func weigh(r rule, text string, others []rule, points []point) (sum float64) {
	for i := range len(text) {
		if text[i] == r.letter {
			sum += r.weight
		}
	}
	for _, p := range points {
		sum += float64(p.y)
	}
	return sum + 100*float64(len(others))
}

//idlemesh:kernel
func square(z complex128, w complex64) (complex128, complex64) { return z * z, w * w }

//idlemesh:kernel
func tally(i int64, total, bins, again array.Sums, least array.Minima, most array.Maxima) {
	total.Add(0, i*i*i)
	bins.Add(int(i)%bins.Len(), 1)
	again.Add(0, 1000)
	least.Lower(1, 50-i)
	most.Raise(0, i)
}

// Report returns one line for each call.
func Report() string {
	var report strings.Builder
	show := func(results ...any) { fmt.Fprintln(&report, strings.ReplaceAll(fmt.Sprint(results...), "\n", "")) }
	showAll := func(results []*array.Array, err error) {
		for _, a := range results {
			show(a.DType(), " ", a)
		}
	}
	show(array.Map(escape, array.Complex(array.Linspace(-2, 1, 4), array.Linspace(0, 1, 2).Reshape(2, 1)), 200))
	show(array.Map(escape, 0.3, array.FromSlice([]int{5, 1 << 30})))
	show(array.Map(digits, array.Iota(2, 1), array.Iota(3), 0.5))
	show(array.Map(digits, array.Iota(2, 1, 2), array.Arange(2).Neg().Reshape(2, 1), array.Ones(2, 1, 2)))
	show(array.Map(digits, []int{1, 2}, array.Full(true), array.Arange(4).Reshape(2, 2).T()))
	show(array.Map(digits, 1, -2, 3), array.Map(escape, array.Zeros(0, 3), 1).Shape())

	showAll(array.MapAll(narrow, array.FromSlice([]bool{true, false, true}), array.FromSlice([]int{-128, 0, 127}),
		array.FromSlice([]int{0, 128, 255}), array.FromSlice([]int{-32768, 256, 32767}),
		array.FromSliceExact([]int64{0, 32767, 65535})))
	showAll(array.MapAll(narrow, true, -5, 200, -300, 60000))
	// Some of these words would be NaN or subnormal as float32.
	showAll(array.MapAll(wide, array.FromSliceExact([]uint32{1, 0x7fa00001, math.MaxUint32}),
		array.FromSlice([]int{math.MinInt32, -1, math.MaxInt32}), uint64(math.MaxUint64),
		array.FromSliceExact([]float64{1, 1e300, 5e-310}), array.FromSlice([]int{-1, 1 << 30, 1<<24 + 1})))
	showAll(array.MapAll(wide, array.Arange(2), int64(math.MinInt64), array.FromSliceExact([]uint32{1 << 31, 2}),
		array.Full(0.75), -7))

	points := array.Arange(6).Reshape(3, 2)
	show(array.Map(turn, points, [2][2]float32{{0, -1}, {1, 0}}), array.Map(turn, point{1, 2}, array.Eye(2)))
	rules := []rule{{'a', 0.1}, {'b', 2}}
	show(array.Map(weigh, rules, "abracadabra", rules, points), array.Map(weigh, rules[1], "", []rule(nil), points))
	showAll(array.MapAll(square, array.FromSliceExact([]float64{1, 2, 0.1, 0}, 2, 2), 1+1i))

	total, bins, least, most := array.NewSums(1), array.NewSums(3), array.NewMinima(2), array.NewMaxima(1)
	for _, n := range []int{5000, 2} {
		_, err := array.MapAll(tally, array.Iota(n), total, bins, total, least, most)
		show(err, total.Int64s(), bins.Int64s(), least.Int64s(), most.Int64s())
	}
	reportScatters(show, showAll)
	reportLoops(show)
	return report.String()
}
