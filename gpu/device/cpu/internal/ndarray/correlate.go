package ndarray

import "idlemesh/gpu/kernel"

// correlate computes a sum for every position of an image's rows, so that each term is a run of adjacent elements. It
// drops the sums at which the filter passes the end of a row.
func (r *Runner) correlate() {
	m, n, channels, _ := r.sizes()
	p := &r.c.Params
	height, width := int(p[kernel.CorrelateHeight]), int(p[kernel.CorrelateWidth])
	rows, columns := int(p[kernel.CorrelateFilterHeight]), int(p[kernel.CorrelateFilterWidth])
	offsets := make([]int, 0, channels*rows*columns)
	for row := range channels * rows {
		for column := range columns {
			offsets = append(offsets, (row/rows*height+row%rows)*width+column)
		}
	}
	outHeight, outWidth := height-rows+1, width-columns+1
	positions := (outHeight-1)*width + outWidth
	blocks := ceilDiv(positions, blockLen)
	r.inRanges(m*blocks*n, min(positions, blockLen)*(4+len(offsets))/4, func(w *worker, lo, hi int) {
		for task := lo; task < hi; task++ {
			image, first, filter := task/n/blocks, task/n%blocks*blockLen, task%n
			sums := w.register(0)[:8*min(blockLen, positions-first)]
			a, b := r.a[8*(image*channels*height*width+first):], r.b[8*filter*len(offsets):]
			if r.c.Dst.Type == kernel.F64 {
				w.sumProducts(as[float64](sums), as[float64](a), as[float64](b), offsets)
			} else {
				sumIntegerProducts(as[int64](sums), as[int64](a), as[int64](b), offsets)
			}
			dst := as[uint64](r.dst)[(image*n+filter)*outHeight*outWidth:]
			keepValid(dst, as[uint64](sums), first, width, outWidth)
		}
	})
}

// sumProducts fills sums, which must be in a register.
func (w *worker) sumProducts(sums, a, weights []float64, offsets []int) {
	n, chains := len(sums), as[float64](w.register(1))[:len(sums)]
	clear(sums)
	for first := 0; first < len(offsets); first += kernel.ArrayChain {
		clear(chains)
		w.continueChains(chains, a, offsets[first:min(len(offsets), first+kernel.ArrayChain)], weights[first:])
		w.run2(w.binary[kernel.F64][kernel.Plus], n, vectorOf(sums), vectorOf(sums), vectorOf(chains))
	}
	w.run1(w.canonical[kernel.F64], n, vectorOf(sums), vectorOf(sums))
}

// continueChains adds to each sum the products of the weights and the elements of a at some offsets from its position.
func (w *worker) continueChains(sums, a []float64, offsets []int, weights []float64) {
	head := len(sums) &^ (lanes - 1)
	if head > 0 && len(offsets) > 0 {
		w.run(w.chain, head, vectorOf(sums), vectorOf(a), counted(offsets), vectorOf(weights))
	}
	if head < len(sums) && len(offsets) > 0 {
		w.run(plainPrimitives().chain, len(sums)-head, vectorOf(sums[head:]), vectorOf(a[head:]), counted(offsets),
			vectorOf(weights))
	}
}

func sumIntegerProducts(sums, a, weights []int64, offsets []int) {
	clear(sums)
	for term, offset := range offsets {
		addMultiple(sums, a[offset:], 1, weights[term])
	}
}

// keepValid copies the sums from some position on to dst, except those beyond its shorter rows.
func keepValid(dst, sums []uint64, position, width, outWidth int) {
	for len(sums) > 0 {
		row, column := position/width, position%width
		count := min(width-column, len(sums))
		if column < outWidth {
			copy(dst[row*outWidth+column:][:outWidth-column], sums[:count])
		}
		sums, position = sums[count:], position+count
	}
}
