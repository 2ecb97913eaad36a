package cpu

// A gemvScan reads a column-major matrix B at four positions (cursors) at once. The columns are split into groups of
// eight, which are assigned round-robin to the cursors.
type gemvScan struct {
	c0, c1, colStride, k int // column range, column stride and column length
	discard              int // index in the sums buffer for results that are discarded
	cursors              [4]gemvCursor
	args                 [4]cursorArgs
	partialSums          [4][8]float32
}

type gemvCursor struct {
	group int // index of the current group of eight columns
	k     int // elements processed in this group; negative while the cursor's start is delayed
}

// cursorArgs is a cursor as the assembly kernels read it: its current and next offsets in B, and its offsets in x and
// in sums.
type cursorArgs struct{ row, next, x, sums int }

func newGEMVScan(p *matmul, c0, c1, discard int) (w gemvScan) {
	w = gemvScan{c0: c0, c1: c1, colStride: p.b.colStride, k: p.k, discard: discard}
	stagger := 0
	if p.b.colStride%512 == 0 && p.k%16 == 0 { // The kernels process 16 elements per iteration.
		// When columns are a multiple of half a page apart, the same offset in 32 columns maps to the same L1 cache
		// sets, and prefetched lines are evicted before use. Staggering the cursors avoids this.
		stagger = min(blockK, p.k/64*16)
	}
	for q := range w.cursors {
		w.cursors[q] = gemvCursor{group: q, k: -q * stagger}
	}
	return w
}

// column returns the offset in B of a group of eight columns. The last group may overlap the previous one.
func (w *gemvScan) column(group int) int { return min(w.c0+8*group, w.c1-8) * w.colStride }

// step advances all cursors until one of them completes a partial sum or reaches the end of its start delay. It
// returns the number of elements advanced, and fills in w.args for the kernel call.
func (w *gemvScan) step() (steps int) {
	steps = blockK
	for _, v := range w.cursors {
		if v.k < 0 {
			steps = min(steps, -v.k)
		} else {
			steps = min(steps, blockK-v.k%blockK, w.k-v.k)
		}
	}
	for q := range w.cursors {
		v, k := &w.cursors[q], max(w.cursors[q].k, 0)
		if k%blockK == 0 {
			w.partialSums[q] = [8]float32{}
		}
		e := &w.args[q]
		e.row, e.x, e.sums = w.column(v.group)+k, k, w.discard
		if v.k += steps; v.k == w.k || v.k > 0 && v.k%blockK == 0 {
			e.sums = 8 * v.group
		}
		if v.k == w.k {
			v.group, v.k = v.group+4, 0
		}
		e.next = w.column(v.group) + max(v.k, 0)
	}
	return steps
}
