package cpu

import "idlemesh/gpu/kernel"

func (o *call) blockRow(sums []float32, a, b []uint32, t kernel.DType) {
	blocks := len(a) / kernel.Q8.BlockWords()
	switch {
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

// quantizeAffineSIMD quantizes a prefix of a row of GemmAffine. It returns its length and the sum of its integers.
func (o *call) quantizeAffineSIMD(q []byte, a []float32, scale float32, zero int32) (n int, total int32) {
	if n = len(a) &^ 7; !o.simd || n == 0 {
		return 0, 0
	}
	var totals [8]int32
	quantizeAffine8(n, &q[0], &a[0], scale, float32(zero), &totals[0])
	for _, v := range totals {
		total += v
	}
	return n, total
}

// affineColumnsSIMD stores the product of a block's rows and some panels at row r0 and column c0 of Dst. It returns
// false if there are no SIMD kernels.
func (o *call) affineColumnsSIMD(b *affineBlock, weights []uint32, r0, c0 int) bool {
	if !o.simd {
		return false
	}
	n, columns := int(o.c.N), len(weights)/(b.k/4)
	multiply := affine4x16
	if o.avxVNNI {
		multiply = affineAVXVNNI4x16
	}
	for r := 0; r < b.rows; r += affineRows {
		if o.vnni && columns == affineColumns && b.rows >= affineRows {
			r = min(r, b.rows-affineRows) // The last strip may overlap the one before it.
			// The 16 strips of a whole task prefetch the next columns' weights between them.
			affineVNNI4x64(b.k, &b.q[r*b.k], &weights[0], (affineColumns+r)*b.k, &floats(o.dst)[(r0+r)*n+c0], &o.d[c0], n,
				b.scale, b.zero, &b.totals[r])
			continue
		}
		for j := 0; j < columns; j += kernel.PanelColumns {
			multiply(b.k, &b.q[r*b.k], &weights[j*b.k/4], &b.sums[j], affineColumns*b.k+r*b.k/4)
		}
		for i := r; i < min(b.rows, r+affineRows); i++ {
			dequantizeAffine8(columns, &floats(o.dst)[(r0+i)*n+c0], &b.sums[(i-r)*affineColumns], &o.d[c0], n,
				b.scale, b.zero, b.totals[i])
		}
	}
	return true
}
