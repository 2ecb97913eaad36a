package cpu

import (
	"encoding/binary"

	"idlemesh/gpu/kernel"
)

// A strip is as many columns of quantised weights as a vector has lanes. It makes the sums of tiles
// straight from the blocks, for a model that writes one text or several.
const (
	stripRows    = 24        // with more it pays to unpack the weights for tiles
	stripColumns = 32        // that a thread takes at once
	stripRoom    = 64 * wide // words for one block of each column
)

// A stripKernel adds to the sums of rows of A, whose groups lie side by side, and columns that lie stride
// bytes apart. It asks for as many weights as it reads, so many bytes ahead.
type stripKernel func(rows, k int, a *uint32, b *byte, stride, ahead int, sums, room *float32)

var stripsOf = [...]struct{ narrow, wide, vnni stripKernel }{
	kernel.Q40:   {stripQ40, stripWideQ40, stripVNNIQ40},
	kernel.Q41:   {stripQ41, stripWideQ41, stripVNNIQ41},
	kernel.Q50:   {stripQ50, stripWideQ50, stripVNNIQ50},
	kernel.Q51:   {stripQ51, stripWideQ51, stripVNNIQ51},
	kernel.Q80:   {stripQ80, stripWideQ80, stripVNNIQ80},
	kernel.IQ4NL: {stripIQ4NL, stripWideIQ4NL, stripVNNIIQ4NL},
	kernel.Q2K:   {stripQ2K, stripWideQ2K, stripVNNIQ2K},
	kernel.Q3K:   {stripQ3K, stripWideQ3K, stripVNNIQ3K},
	kernel.Q4K:   {stripQ4K, stripWideQ4K, stripVNNIQ4K},
	kernel.Q5K:   {stripQ5K, stripWideQ5K, stripVNNIQ5K},
	kernel.Q6K:   {stripQ6K, stripWideQ6K, stripVNNIQ6K},
	kernel.IQ4XS: {stripIQ4XS, stripWideIQ4XS, stripVNNIIQ4XS},
}

// bySigns says that A is laid out by laySigns.
func (o *call) bySigns() bool { return o.c.B.Type.Format().Zero == 128 && !o.vnni }

func (o *call) multiplyStrips() {
	p := &o.p
	groups, words := groupsOf(o.c.B.Type.Format(), p.k)
	words = pick(o.bySigns(), signWords, words)
	p.a = matrix{v: o.volley.room(groups * p.m * words), down: words, right: p.m * words}
	o.size = pick(p.m == 1, p.k, 512)
	o.prepare(pieces(p.k, o.size), (*call).layRows)
	o.taken.Store(0)
	o.blocks(min(o.threads, pieces(p.n, o.grid.broad)), (*call).weightStrips)
}

// layRows lays the groups of the i-th piece of all rows side by side.
func (o *call) layRows(i int) {
	p, f := &o.p, o.c.B.Type.Format()
	lo, hi := i*o.size, min(p.k, (i+1)*o.size)
	s := o.borrow()
	defer o.scratch.Put(s)
	s.a = room(s.a, (hi-lo)/kernel.Block*kernel.Q8.BlockWords())
	for r := range p.m {
		o.toQ8(s.a, row(o.a, r, p.k)[lo:hi])
		if to := bitsOf(p.a.v)[lo/f.Group*p.a.right+r*p.a.down:]; o.bySigns() {
			laySigns(to, p.a.right, bitsOf(s.a))
		} else {
			layGroups(to, p.a.right, bitsOf(s.a), f)
		}
	}
}

const signWords = 18

// laySigns writes blocks of Q8 as magnitudes, scale, bias and signs. Without VNNI only so do products with
// weights of a whole byte fit: for a negative a, a·w = |a|·(w xor 255) + |a|, and the bias is the sum of the last.
func laySigns(to []uint32, apart int, q []uint32) {
	const lowest, even, ones = 0x0101010101010101, 0x00ff00ff00ff00ff, 0x0001000100010001
	for le, at := binary.LittleEndian, 0; len(q) > 0; at, q = at+apart, q[9:] {
		src, dst, sums := bytes(q[1:9]), bytes(to[at:][:signWords]), uint64(0)
		for i := 0; i < kernel.Block; i += 8 {
			x := le.Uint64(src[i:])
			signs := x >> 7 & lowest * 255
			x = (x ^ signs) + signs&lowest
			le.PutUint64(dst[i:], x)
			le.PutUint64(dst[40+i:], signs)
			sums += x&signs&even + x&signs>>8&even
		}
		to[at+8], to[at+9] = q[0], uint32(sums*ones>>48)
	}
}

// weightStrips computes columns until all are taken. It takes few at a time, so that all threads end
// together, and takes them a strip early, so that their weights are on their way.
func (o *call) weightStrips(int) {
	p, use, stride := &o.p, stripsOf[o.c.B.Type], o.c.B.Type.Format().Size(o.p.k)
	strip, lanes := use.narrow, wide/2
	if o.vnni {
		strip, lanes = use.vnni, wide
	} else if o.avx512 {
		strip, lanes = use.wide, wide
	}
	s := o.borrow()
	defer o.scratch.Put(s)
	s.sums = room(s.sums, stripRoom+p.m*stripColumns+15)
	free := aligned(s.sums)
	sums := free[stripRoom:]
	take := func() int { return int(o.taken.Add(stripColumns)) - stripColumns }
	for lo, next := take(), 0; lo < p.n && !stopped(o.stop); lo = next {
		first := min(lo, p.n-stripColumns) // the last columns overlap those before them
		clear(sums)
		for j := first; j < first+stripColumns; j += lanes {
			if next = j + lanes; next == first+stripColumns {
				next = take()
			}
			strip(p.m, p.k, &bitsOf(p.a.v)[0], &bytes(o.b)[j*stride], stride, (next-j)*stride, &sums[j-first], &free[0])
		}
		for r := range p.m {
			p.keep(r, lo, sums[r*stripColumns:][lo-first:stripColumns])
		}
	}
}
