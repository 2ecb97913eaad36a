package cpu

import "idlemesh/gpu/kernel"

// A layout records how a buffer has been used, and whether the backend has prepacked it.
//
// A buffer that only ever serves as the whole matrix B of Gemm holds weights. At its second use, it is rearranged in
// place into the panels that the microkernels read, which later matmuls then need not pack. Any other use restores the
// row-major order for good, so a buffer is rearranged at most twice and no caller can observe it.
type layout struct {
	k, n     int // shape of the matrix; zero before the first use
	packed   bool
	rowMajor bool // the buffer has had another use
}

// Small matrices gain nothing from prepacking, and wide ones would need a large temporary copy.
const minPrepacked, maxPrepackedColumns = 1 << 15, 1 << 13

// isPrepackable reports whether c could read a prepacked matrix B that fills a buffer with the given number of words.
func isPrepackable(c *kernel.Command, words int) bool {
	return c.Op == kernel.Gemm && c.Flags&(kernel.TransA|kernel.TransB) == 0 && c.M > 1 && c.L <= 1 &&
		c.A.Type == kernel.F32 && c.B.Type == kernel.F32 && c.N%nr == 0 && c.N <= maxPrepackedColumns &&
		uint64(c.K)*uint64(c.N) == uint64(words) && words >= minPrepacked &&
		(c.Params[kernel.GemmLeadB] == 0 || c.Params[kernel.GemmLeadB] == c.N)
}

// prepack gives each buffer the layout that it keeps while cmds run.
func (b *Backend) prepack(stop <-chan struct{}, cmds []kernel.Command) {
	if !b.readsPrepacked() {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	var spare []float32
	for i := range cmds {
		c := &cmds[i]
		// A command on its own may fill a matrix before its first use, as Write does. In a longer list, later commands
		// could have the buffer rearranged before this one has run.
		if len(cmds) > 1 || b.layouts[c.Dst.Buffer].n != 0 {
			b.unpackLocked(c.Dst.Buffer)
		}
		b.unpackLocked(c.A.Buffer)
		b.unpackLocked(c.C.Buffer)
		if l := &b.layouts[c.B.Buffer]; !isPrepackable(c, len(b.bufs[c.B.Buffer])) || l.n != 0 && l.n != int(c.N) {
			b.unpackLocked(c.B.Buffer)
		} else if l.n == 0 {
			l.k, l.n = int(c.K), int(c.N)
		} else if !l.packed && !l.rowMajor && !stopped(stop) {
			l.packed = true
			spare = l.rearrange(floats(b.bufs[c.B.Buffer]), spare)
		}
	}
}

// unpackLocked makes a buffer row-major for good.
func (b *Backend) unpackLocked(h kernel.Buffer) {
	l := &b.layouts[h]
	l.rowMajor = true
	if l.packed {
		l.packed = false
		l.rearrange(floats(b.bufs[h]), nil)
	}
}

// position returns the index in the packed matrix of element i of the row-major one. Each block of blockK rows keeps
// its range of the buffer, in which it is stored panel by panel.
func (l *layout) position(i int) int {
	row, column := i/l.n, i%l.n
	k0 := row / blockK * blockK
	return k0*l.n + column/nr*nr*min(blockK, l.k-k0) + (row-k0)*nr + column%nr
}

// rearrange converts v to the layout that l.packed names, from the other one. It returns its temporary memory, for
// which it reuses spare.
func (l *layout) rearrange(v, spare []float32) []float32 {
	for start := 0; start < len(v); start += blockK * l.n {
		block := v[start:min(len(v), start+blockK*l.n)]
		spare = append(spare[:0], block...)
		for i := 0; i < len(block); i += nr {
			to, from := l.position(start+i)-start, i
			if !l.packed {
				to, from = from, to
			}
			*(*[nr]float32)(block[to:]) = [nr]float32(spare[from:])
		}
	}
	return spare
}

// read copies from a packed matrix into p, starting at a byte offset of the row-major one.
func (l *layout) read(p, packed []byte, off int) {
	const run = 4 * nr
	for len(p) > 0 {
		n := copy(p, packed[4*l.position(off/run*nr):][off%run:run])
		p, off = p[n:], off+n
	}
}
