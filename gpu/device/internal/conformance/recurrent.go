package conformance

import (
	"fmt"
	"math"
	"slices"

	"idlemesh/gpu/kernel"
)

func recurrentCases() []testCase {
	return []testCase{
		causalConv(1, 1, 2), causalConv(2, 33, 4), causalConv(9, 300, 4), causalConv(8, 5, 8),
		deltaRule(1, 1, 16, 1), deltaRule(9, 6, 48, 2), deltaRule(4, 2, 32, 2), deltaRule(3, 3, 128, 1),
	}
}

func causalConv(m, n, taps int) testCase {
	a, weights, state := numbers(101, m*n), numbers(102, taps*n), numbers(103, (taps-1)*n)
	tr := testCase{
		name: fmt.Sprint([]int{m, n, taps}),
		c:    kernel.Command{Op: kernel.CausalConv, M: uint32(m), N: uint32(n), K: uint32(taps)},
		in:   [4][]uint32{words(special(104, m*n)), words(a), words(weights), words(state)},
	}
	all := slices.Concat(state, a)
	for i := range m * n {
		var sum approx
		for j := range taps {
			p := weights[j*n+i%n] * all[i+j*n]
			sum = approx{sum.v + p, sum.size + math.Abs(p)}
		}
		tr.want = append(tr.want, approx{sum.v * sigmoid(sum.v), sum.size})
	}
	tr.bits[3] = words(all[m*n:])
	return tr
}

func deltaRule(m, heads, dim, keyHeads int) testCase {
	const size = 4 // The state and the output stay of the order of the values.
	width, betas := (2*keyHeads+heads)*dim, m*heads+3
	a, gates, state := numbers(105, m*width), numbers(106, betas+m*heads), numbers(107, heads*dim*dim)
	for i, v := range gates {
		gates[i] = float64(float32(sigmoid(v + 1)))
	}
	tr := testCase{
		name: fmt.Sprint([]int{m, heads, dim, keyHeads}),
		c: kernel.Command{Op: kernel.DeltaRule, M: uint32(m), N: uint32(heads), K: uint32(dim), L: uint32(keyHeads),
			Params: [10]uint32{kernel.DeltaRuleBetaIndex: uint32(betas)}},
		in: [4][]uint32{words(special(108, m*heads*dim)), words(a), words(gates), words(state)},
	}
	for i := range m * heads {
		in, h := a[i/heads*width:], i%heads
		q, k := unitVector(in[h%keyHeads*dim:][:dim]), unitVector(in[(keyHeads+h%keyHeads)*dim:][:dim])
		for j, delta := range in[(2*keyHeads+h)*dim:][:dim] {
			column, out := state[h*dim*dim+j:], 0.0
			for d := range dim {
				column[d*dim] *= gates[i]
				delta -= k[d] * column[d*dim]
			}
			for d := range dim {
				column[d*dim] += k[d] * gates[betas+i] * delta
				out += q[d] * column[d*dim] / math.Sqrt(float64(dim))
			}
			tr.want = append(tr.want, approx{out, size})
		}
	}
	for _, v := range state {
		tr.state = append(tr.state, approx{v, size})
	}
	return tr
}

func unitVector(v []float64) (unit []float64) {
	squares := kernel.DeltaEpsilon
	for _, x := range v {
		squares += x * x
	}
	for _, x := range v {
		unit = append(unit, x/math.Sqrt(squares))
	}
	return unit
}
