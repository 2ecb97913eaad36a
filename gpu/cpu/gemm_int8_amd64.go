package cpu

import "idlemesh/gpu/kernel"

func (o *call) blockRow(sums []float32, a, b []uint32, t kernel.DType) {
	switch blocks := len(a) / kernel.Q8.BlockWords(); {
	case !o.simd:
		blockRow(sums, a, b, t)
	case t == kernel.Q4 && o.vnni:
		dotQ4VNNI(len(sums), blocks, &a[0], &b[0], &sums[0])
	case t == kernel.Q4:
		dotQ4(len(sums), blocks, &a[0], &b[0], &sums[0])
	case o.vnni:
		dotQ8VNNI(len(sums), blocks, &a[0], &b[0], &sums[0])
	default:
		dotQ8(len(sums), blocks, &a[0], &b[0], &sums[0])
	}
}

// intColumns uses SIMD to compute the dot products of the vector a with each row of b, over a prefix of the elements.
// It returns the length of that prefix.
func (o *call) intColumns(a, b []byte, dst []int32) int {
	n := len(a) &^ 15
	if !o.simd || n == 0 {
		return 0
	}
	dotI8(len(dst), n, &a[0], &b[0], len(a), &dst[0])
	return n
}

func (o *call) storeRow(p *matmul, i, j int, sums []float32) {
	if o.simd {
		p.storeSIMD(i, j, sums)
	} else {
		p.store(i, j, sums)
	}
}

// quantizeSIMD quantizes blocks starting at lo and returns how many it did. It stops at the first block that needs
// the scalar path, such as one with a non-finite value.
func (o *call) quantizeSIMD(lo, hi int) int {
	if !o.simd || o.c.Dst.Type != kernel.Q8 {
		return 0
	}
	n := hi - lo
	return n - quantQ8(n, &floats(o.a)[lo*kernel.Block], &o.dst[lo*kernel.Q8.BlockWords()])
}
