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
	c, dst, a, b, matrices := o.c, o.dst, o.a, o.b, o.d[:o.c.M]
	n, k := int(c.N), int(c.K)
	o.part = kernel.Command{Op: kernel.GemmGGUF, Flags: kernel.Chain, B: c.B, N: c.N, K: c.K}
	o.c, o.d = &o.part, nil
	for first, end := 0, 0; first < len(matrices) && !stopped(o.stop); first = end {
		for end < len(matrices) && matrices[end] == matrices[first] {
			end++
		}
		at := c.B.Type.Format().Size(int(min(matrices[first], c.L-1)) * n * k)
		o.part.M, o.dst, o.a, o.b = uint32(end-first), dst[first*n:], a[first*k:], b[at/4:]
		o.gemmWeights()
	}
}
