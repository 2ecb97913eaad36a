package cpu

import (
	"cmp"
	"slices"

	"idlemesh/gpu/kernel"
)

func (o *call) groupBy() {
	n := int(o.c.M) * int(o.c.N)
	keys, order := ints(o.a), ints(o.dst)[n:][:n]
	for i := range order {
		order[i] = int32(i)
	}
	slices.SortFunc(order, func(x, y int32) int { return cmp.Or(cmp.Compare(keys[x], keys[y]), cmp.Compare(x, y)) })
	for i, from := range order {
		o.dst[i], o.d[i], order[i] = o.a[from], o.b[from], from/int32(o.c.N)
	}
}

// gemmGrouped runs one GemmGGUF for each run of rows that have the same matrix.
func (o *call) gemmGrouped() {
	weights, size := o.b, o.c.B.Type.Format().Size(int(o.c.N)*int(o.c.K))
	o.forEachRun(kernel.GemmGGUF, kernel.Chain, func(matrix int) {
		o.b = weights[matrix*size/4:]
		o.gemmWeights()
	})
}

// gemmExperts runs one Gemm, GemmGGUF or GemmGGUFBack for each run of rows that have the same matrix.
func (o *call) gemmExperts() {
	weights, n, k := o.b, int(o.c.N), int(o.c.K)
	switch {
	case o.c.B.Type == kernel.F32:
		o.forEachRun(kernel.Gemm, o.c.Flags, func(matrix int) {
			o.b = weights[matrix*n*k:]
			o.gemm()
		})
	case o.c.Flags&kernel.TransB != 0:
		o.gemmGrouped()
	default:
		o.forEachRun(kernel.GemmGGUFBack, 0, func(matrix int) { o.gemmWeightsBack(matrix * k) })
	}
}

// forEachRun calls multiply for each run of rows for which C names the same matrix. During that call, o describes a
// command with the given kernel and flags over only those rows of Dst and A.
func (o *call) forEachRun(op kernel.Op, flags uint16, multiply func(matrix int)) {
	c, dst, a, matrices := o.c, o.dst, o.a, o.d[:o.c.M]
	o.part = kernel.Command{Op: op, Flags: flags, B: c.B, N: c.N, K: c.K}
	o.c, o.d = &o.part, nil
	for first, end := 0, 0; first < len(matrices) && !stopped(o.stop); first = end {
		for end < len(matrices) && matrices[end] == matrices[first] {
			end++
		}
		o.part.M = uint32(end - first)
		o.dst, o.a = dst[first*int(c.N):], a[first*int(c.K):]
		multiply(int(min(matrices[first], c.L-1)))
	}
}
