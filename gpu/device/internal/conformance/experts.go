package conformance

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"idlemesh/gpu/internal/selftest"
	"idlemesh/gpu/kernel"
)

// expertCases returns the cases for the kernels of a mixture of experts: GroupBy, and the products in which each row
// selects its matrix.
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
	unsorted := []int{2, 0, 3, -1, 0, 0, 1}
	for _, t := range kernel.WeightTypes() {
		all = append(all, expertProduct(t, 0, t.Format().Elements, 21, unsorted))
	}
	sorted := slices.Concat(slices.Repeat([]int{0}, 70), slices.Repeat([]int{2}, 64), []int{7})
	return append(all,
		expertProduct(kernel.F32, 0, 1, 1, []int{1}),
		expertProduct(kernel.F32, 0, 5, 7, unsorted),
		expertProduct(kernel.F32, kernel.TransB, 5, 7, unsorted),
		expertProduct(kernel.F16, kernel.TransB, 5, 64, unsorted),
		expertProduct(kernel.BF16, kernel.TransB, 5, 64, unsorted),
		expertProduct(kernel.Q80, 0, 32, 800, unsorted),
		expertProduct(kernel.Q40, 0, 160, 5, sorted))
}

// expertCommands returns GemmExperts commands with several tiles in each direction, or more matrices than rows.
func expertCommands() []kernel.Command {
	sparse := selftest.Experts(kernel.F32, 0, 3, 5, 7)
	sparse.L = 9
	return []kernel.Command{
		selftest.Experts(kernel.Q40, 0, 331, 160, 19),
		selftest.Experts(kernel.F32, kernel.TransB, 331, 131, 19),
		selftest.Experts(kernel.BF16, kernel.TransB, 9, 131, 32),
		sparse,
	}
}

// expertProduct returns a case of GemmExperts that multiplies each row by the given one of three matrices.
func expertProduct(t kernel.DType, flags uint16, n, k int, matrices []int) testCase {
	const l = 3
	m := len(matrices)
	a, b := numbers(95, m*k), numbers(96, l*n*k)
	blocks := words(b)
	if t != kernel.F32 {
		blocks, b = randomWeights(t, l*n*k)
	}
	tr := testCase{
		name: fmt.Sprint(cmp.Or(t.Format().Name, "F32"), []int{m, n, k}, flags),
		c: kernel.Command{
			Op: kernel.GemmExperts, Flags: flags, M: uint32(m), N: uint32(n), K: uint32(k), L: l,
			B: kernel.Operand{Type: t}, C: kernel.Operand{Type: kernel.I32},
		},
		in: [4][]uint32{words(numbers(97, m*n)), words(a), blocks, indices(matrices)},
	}
	columnStride, termStride := 1, n
	if flags == kernel.TransB {
		columnStride, termStride = k, 1
	}
	for row, matrix := range matrices {
		weights := b[int(min(uint32(matrix), l-1))*n*k:]
		for column := range n {
			var sum approx
			for e := range k {
				p := a[row*k+e] * weights[column*columnStride+e*termStride]
				sum = approx{sum.v + p, sum.size + math.Abs(p)}
			}
			tr.want = append(tr.want, sum)
		}
	}
	return tr
}

// groupBy returns a case for the GroupBy kernel with m rows of n keys. It expects a stable sort by key, with the exact
// bits of each value.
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
