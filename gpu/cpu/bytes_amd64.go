package cpu

import "idlemesh/gpu/kernel"

func (o *call) blockRow(sums []float32, a, b []uint32, t kernel.DType) {
	switch blocks := len(a) / kernel.Q8.BlockWords(); {
	case !o.vectors:
		blockRow(sums, a, b, t)
	case t == kernel.Q4 && o.vnni:
		quickDotQ4(len(sums), blocks, &a[0], &b[0], &sums[0])
	case t == kernel.Q4:
		dotQ4(len(sums), blocks, &a[0], &b[0], &sums[0])
	case o.vnni:
		quickDotQ8(len(sums), blocks, &a[0], &b[0], &sums[0])
	default:
		dotQ8(len(sums), blocks, &a[0], &b[0], &sums[0])
	}
}

// intColumns sums the first elements of a times each of b, and returns how many it did.
func (o *call) intColumns(a, b []byte, dst []int32) int {
	n := len(a) &^ 15
	if !o.vectors || n == 0 {
		return 0
	}
	dotI8(len(dst), n, &a[0], &b[0], len(a), &dst[0])
	return n
}

func (o *call) keep(p *product, i, j int, sums []float32) {
	if o.vectors {
		p.keep(i, j, sums)
	} else {
		p.store(i, j, sums)
	}
}

// quickBlocks makes blocks from lo on, and returns how many: they end before one that
// needs more care.
func (o *call) quickBlocks(lo, hi int) int {
	if !o.vectors || o.c.Dst.Type != kernel.Q8 {
		return 0
	}
	n := hi - lo
	return n - quantQ8(n, &floats(o.a)[lo*kernel.Block], &o.dst[lo*kernel.Q8.BlockWords()])
}
