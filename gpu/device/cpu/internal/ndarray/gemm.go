package ndarray

import (
	"math"
	"unsafe"

	"idlemesh/gpu/kernel"
)

// The matmul is blocked as in BLIS. A task packs one chain's depth of B into panels that fit the L1 cache, and some
// rows of A that fit the L2 cache. A microkernel multiplies those, one tile of the result at a time.
const (
	tileRows, tileColumns = 6, 8
	// packedLead is the distance between packed rows of A. The padding puts them in different cache sets.
	packedLead = kernel.ArrayChain + 8
	packedRows = 16 * tileRows
	// maxTaskSide limits the rows and columns of a task.
	maxTaskSide = 1024
)

// A matrix is a strided operand of a matmul.
type matrix[T any] struct {
	data       []T
	lead, step int
}

func (m matrix[T]) from(row, column int) matrix[T] {
	return matrix[T]{m.data[row*m.lead+column*m.step:], m.lead, m.step}
}

func batchOf[T any](data []byte, strides []uint32, batch int) matrix[T] {
	return matrix[T]{as[T](data)[batch*int(strides[0]):], int(strides[1]), int(strides[2])}
}

func (r *Runner) gemm() {
	if r.c.Dst.Type == kernel.F64 {
		gemmAs(r, (*worker).multiply)
	} else {
		gemmAs(r, (*worker).multiplyIntegers)
	}
}

// gemmAs divides the result into tasks.
func gemmAs[T any](r *Runner, multiply func(w *worker, dst, a, b matrix[T], m, n, k int)) {
	const leastTask = 1 << 17 // products
	m, n, k, batches := r.sizes()
	down, across := ceilDiv(m, maxTaskSide), ceilDiv(n, maxTaskSide)
	for tasks := batches * down * across; tasks < 4*r.Threads && tasks%r.Threads != 0; tasks = batches * down * across {
		if m*n*k/(down*across) < leastTask {
			break
		}
		if m/down >= n/across {
			down++
		} else {
			across++
		}
	}
	height, width := roundUp(ceilDiv(m, down), tileRows), roundUp(ceilDiv(n, across), tileColumns)
	down, across = ceilDiv(m, height), ceilDiv(n, width)
	r.inRanges(batches*down*across, height*width*k/4, func(w *worker, lo, hi int) {
		for task := lo; task < hi; task++ {
			batch, row, column := task/across/down, task/across%down*height, task%across*width
			dst := matrix[T]{as[T](r.dst)[batch*m*n:], n, 1}
			a := batchOf[T](r.a, r.c.Params[kernel.ArrayGemmStridesA:], batch)
			b := batchOf[T](r.b, r.c.Params[kernel.ArrayGemmStridesB:], batch)
			multiply(w, dst.from(row, column), a.from(row, 0), b.from(0, column), min(height, m-row),
				min(width, n-column), k)
		}
	})
}

func (w *worker) multiply(dst, a, b matrix[float64], m, n, k int) {
	for first := 0; first < k; first += kernel.ArrayChain {
		depth := min(kernel.ArrayChain, k-first)
		panels := buffer[[tileColumns]float64](w, 0, ceilDiv(n, tileColumns)*depth)
		w.packPanels(panels, b.from(first, 0), depth, n)
		for row := 0; row < m; row += packedRows {
			height := min(packedRows, m-row)
			rows := buffer[float64](w, 1, roundUp(height, tileRows)*packedLead)
			w.packRows(rows, a.from(row, first), height, depth)
			w.multiplyPacked(dst.from(row, 0), rows, panels, height, n, depth, first > 0)
		}
	}
}

// packPanels stores each group of tileColumns columns row by row. It fills the last group up with zeros.
func (w *worker) packPanels(panels [][tileColumns]float64, b matrix[float64], depth, n int) {
	const rowsAtATime = 8 // Each panel then gets whole cache lines from rows that are being read in order.
	column := 0
	if b.step == 1 {
		column = n &^ (tileColumns - 1)
		for first := 0; first < depth; first += rowsAtATime {
			for panel := range n / tileColumns {
				for i := first; i < min(depth, first+rowsAtATime); i++ {
					panels[panel*depth+i] = [tileColumns]float64(b.data[i*b.lead+panel*tileColumns:])
				}
			}
		}
	}
	for ; column < n; column += tileColumns {
		panel, width := as[float64](bytesOf(panels[column/tileColumns*depth:][:depth])), min(tileColumns, n-column)
		if width < tileColumns {
			clear(panel)
		}
		w.copyColumns(panel, tileColumns, b.from(0, column), depth, width)
	}
}

// packRows stores rows packedLead apart. It fills the last tile up with zeros.
func (w *worker) packRows(rows []float64, a matrix[float64], height, depth int) {
	for row := height; row%tileRows != 0; row++ {
		clear(rows[row*packedLead:][:depth])
	}
	if a.step == 1 {
		copyRows(rows, packedLead, a.data, a.lead, height, depth)
		return
	}
	w.copyColumns(rows, packedLead, a, height, depth)
}

// copyColumns copies a matrix to row-major memory, a few columns at a time. It is fast if the source is column-major.
func (w *worker) copyColumns(to []float64, lead int, from matrix[float64], rows, columns int) {
	const group = vectorBytes / 8
	for first := 0; first < columns; first += group {
		part, width, done := from.from(0, first), min(group, columns-first), 0
		if from.lead == 1 && width == group && rows > 1 {
			done = rows &^ 1
			w.transforms[kernel.F64].transpose(rows/2, &bytesOf(to[first:])[0], 8*lead, 16*lead, &bytesOf(part.data)[0],
				8*from.step, 16)
		}
		if done < rows {
			copyStrided(to[done*lead+first:], lead, 1, part.data[done*from.lead:], from.lead, from.step, rows-done, width)
		}
	}
}

func (w *worker) multiplyPacked(
	dst matrix[float64], rows []float64, panels [][tileColumns]float64, m, n, depth int, adds bool,
) {
	edge := as[float64](w.register(0))
	for column := 0; column < n; column += tileColumns {
		panel, width := &panels[column/tileColumns*depth][0], min(tileColumns, n-column)
		for row := 0; row < m; row += tileRows {
			tile, height := dst.data[row*dst.lead+column:], min(tileRows, m-row)
			if height == tileRows && width == tileColumns {
				w.multiplyTile(depth, &rows[row*packedLead], panel, &tile[0], dst.lead, adds)
				continue
			}
			copyRows(edge, tileColumns, tile, dst.lead, height, width)
			w.multiplyTile(depth, &rows[row*packedLead], panel, &edge[0], tileColumns, adds)
			copyRows(tile, dst.lead, edge, tileColumns, height, width)
		}
	}
}

// multiplyTile computes one chain for each element of a tile, and adds it to that element, or else to +0.
func multiplyTile(k int, a, b, dst *float64, lead int, adds bool) {
	panel := unsafe.Slice((*[tileColumns]float64)(unsafe.Pointer(b)), k)
	rows, tile := unsafe.Slice(a, (tileRows-1)*packedLead+k), unsafe.Slice(dst, (tileRows-1)*lead+tileColumns)
	for row := range tileRows {
		var s0, s1, s2, s3, s4, s5, s6, s7 float64 // An array would not stay in registers.
		for i, x := range rows[row*packedLead:][:k] {
			y := &panel[i]
			s0, s1, s2, s3 = math.FMA(x, y[0], s0), math.FMA(x, y[1], s1), math.FMA(x, y[2], s2), math.FMA(x, y[3], s3)
			s4, s5, s6, s7 = math.FMA(x, y[4], s4), math.FMA(x, y[5], s5), math.FMA(x, y[6], s6), math.FMA(x, y[7], s7)
		}
		results := tile[row*lead:][:tileColumns]
		if !adds {
			clear(results)
		}
		for j, sum := range [...]float64{s0, s1, s2, s3, s4, s5, s6, s7} {
			results[j] = canonical(results[j] + sum)
		}
	}
}

func (w *worker) multiplyIntegers(dst, a, b matrix[int64], m, n, k int) {
	for row := range m {
		sums := dst.data[row*dst.lead:][:n]
		clear(sums)
		for i := range k {
			addMultiple(sums, b.data[i*b.lead:], b.step, a.data[row*a.lead+i*a.step])
		}
	}
}

func addMultiple(sums, terms []int64, step int, factor int64) {
	for j := range sums {
		sums[j] += factor * terms[j*step]
	}
}
