package conformance

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"idlemesh/gpu/kernel"
)

func expertCases() (all []testCase) {
	for _, s := range [][2]int{{1, 1}, {1, 8}, {70, 6}} {
		all = append(all, groupBy(s[0], s[1]))
	}
	for _, t := range kernel.WeightTypes() {
		if t.Format().Group > 0 {
			all = append(all, groupedProduct(t, []int{2, 0, 3, -1, 0}),
				groupedProduct(t, slices.Concat(slices.Repeat([]int{0}, 19), []int{1, 2, 2, 0, 7})))
		}
	}
	return all
}

func groupBy(m, n int) testCase {
	keys, order, values := make([]int, m*n), make([]int, m*n), words(special(91, m*n))
	for i, v := range numbers(92, m*n) {
		keys[i], order[i] = int(4*v), i
	}
	slices.SortStableFunc(order, func(x, y int) int { return cmp.Compare(keys[x], keys[y]) })
	integers := kernel.Operand{Type: kernel.I32}
	tr := testCase{
		name: fmt.Sprint([]int{m, n}),
		c:    kernel.Command{Op: kernel.GroupBy, M: uint32(m), N: uint32(n), Dst: integers, A: integers},
		in:   [4][]uint32{make([]uint32, 2*m*n), indices(keys), values, make([]uint32, m*n)},
	}
	var sorted, rows []int
	for _, i := range order {
		sorted, rows, tr.bits[3] = append(sorted, keys[i]), append(rows, i/n), append(tr.bits[3], values[i])
	}
	tr.bits[0] = indices(append(sorted, rows...))
	return tr
}

// groupedProduct multiplies each row by the given one of three matrices.
func groupedProduct(t kernel.DType, matrices []int) testCase {
	const n, l = 34, 3
	m, k := len(matrices), 2*t.Format().Elements
	c := kernel.Command{
		Op: kernel.GemmGrouped, M: uint32(m), N: n, K: uint32(k), L: l, B: kernel.Operand{Type: t},
		C: kernel.Operand{Type: kernel.I32},
	}
	a := numbers(93, m*k)
	blocks, b := randomWeights(t, l*n*k)
	tr := testCase{
		name: fmt.Sprint(t.Format().Name, []int{m}), c: c,
		in: [4][]uint32{words(numbers(94, m*n)), words(a), blocks, indices(matrices)},
	}
	roundToQ8(a)
	for i := range m * n {
		var sum approx
		row := int(min(uint32(matrices[i/n]), l-1))*n + i%n
		for e := range k {
			p := a[i/n*k+e] * b[row*k+e]
			sum = approx{sum.v + p, sum.size + math.Abs(p)}
		}
		tr.want = append(tr.want, sum)
	}
	return tr
}
