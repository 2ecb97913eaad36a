package cpu

import (
	"encoding/binary"
	"math"

	"idlemesh/gpu/kernel"
)

//go:generate go run -C asm . -weights -out ../formats_amd64.s -stubs ../formats_amd64.go -pkg cpu

// weightKernels are those of one type of weights, for AVX2 and for AVX-512.
type weightKernels struct {
	// dot sets n sums to the products of n rows of k weights and a row as spreadQ8 leaves it, or of numbers.
	// Of quantised weights dotWide needs VNNI.
	dot, dotWide func(n, k int, a *uint32, b *byte, sums *float32)
	// unpack writes k weights as groups: integers without a sign, a scale and a minimum; or four numbers.
	unpack func(k int, b *byte, to *float32)
	// tile sets 6 rows of 8 sums, or of 32 from two panels that lie words apart.
	tile, tileWide, tileVNNI func(groups int, a *uint32, b *float32, apart int, sums *float32, stride int)
}

var kernelsOf = [...]weightKernels{
	kernel.F16:   {dotF16, dotWideF16, unpackF16, tileNumbers, tileWideNumbers, tileWideNumbers},
	kernel.BF16:  {dotBF16, dotWideBF16, unpackBF16, tileNumbers, tileWideNumbers, tileWideNumbers},
	kernel.Q40:   {dotQ40, dotVNNIQ40, unpackQ40, tile32Short, tileWide32Short, tileVNNI32},
	kernel.Q41:   {dotQ41, dotVNNIQ41, unpackQ41, tile32MinShort, tileWide32MinShort, tileVNNI32Min},
	kernel.Q50:   {dotQ50, dotVNNIQ50, unpackQ50, tile32, tileWide32, tileVNNI32},
	kernel.Q51:   {dotQ51, dotVNNIQ51, unpackQ51, tile32Min, tileWide32Min, tileVNNI32Min},
	kernel.Q80:   {dotQ80, dotVNNIQ80, unpackQ80, tile32Signed, tileWide32Signed, tileVNNI32},
	kernel.IQ4NL: {dotIQ4NL, dotVNNIIQ4NL, unpackIQ4NL, tile32Signed, tileWide32Signed, tileVNNI32},
	kernel.Q2K:   {dotQ2K, dotVNNIQ2K, unpackQ2K, tile16MinShort, tileWide16MinShort, tileVNNI16Min},
	kernel.Q3K:   {dotQ3K, dotVNNIQ3K, unpackQ3K, tile16Short, tileWide16Short, tileVNNI16},
	kernel.Q4K:   {dotQ4K, dotVNNIQ4K, unpackQ4K, tile32MinShort, tileWide32MinShort, tileVNNI32Min},
	kernel.Q5K:   {dotQ5K, dotVNNIQ5K, unpackQ5K, tile32Min, tileWide32Min, tileVNNI32Min},
	kernel.Q6K:   {dotQ6K, dotVNNIQ6K, unpackQ6K, tile16, tileWide16, tileVNNI16},
	kernel.IQ4XS: {dotIQ4XS, dotVNNIIQ4XS, unpackIQ4XS, tile32Signed, tileWide32Signed, tileVNNI32},
}

// quickWeights computes o.p with vectors, if there are any.
func (o *call) quickWeights() bool {
	p, f := &o.p, o.c.B.Type.Format()
	switch {
	case !o.vectors:
		return false
	case !o.c.InLanes() && f.Group > 0 && p.n >= stripColumns && p.m <= stripRows:
		o.multiplyStrips()
		return true
	case !o.c.InLanes():
		groups, words := groupsOf(f, p.k)
		p.a = matrix{v: o.volley.room(pieces(p.m, low) * low * groups * words), down: groups * words}
		o.prepare(pieces(p.m, low), (*call).interleave)
		o.grid.broad = pick(p.k <= 2048 && p.n >= 512*o.threads, 8*wide, 2*wide)
		o.blocks(pieces(p.n, o.grid.broad), (*call).weightTiles)
		return true
	case f.Group == 0 && o.avx512 && p.m > 1:
		o.multiplyBands()
		return true
	case f.Group == 0:
		p.a = matrix{v: floats(o.a), down: p.k}
	default:
		p.a = matrix{v: o.volley.room((p.m + 1) * p.k), down: p.k}
		blocks := p.a.v[p.m*p.k:]
		for r := range p.m {
			o.toQ8(blocks, row(o.a, r, p.k))
			spreadQ8(p.k, &bitsOf(blocks)[0], &bitsOf(p.a.v)[r*p.k], f.Zero)
		}
	}
	o.blocks(pieces(p.n, o.grid.broad), (*call).weightDots)
	return true
}

// prepare makes n pieces of A ready. That of a single row cannot wait for its volley.
func (o *call) prepare(n int, do func(o *call, i int)) {
	if n == 1 {
		do(o, 0)
	} else {
		o.blocks(n, do)
	}
}

// weightDots computes some columns of few rows, straight from the blocks.
func (o *call) weightDots(i int) {
	p, t := &o.p, o.c.B.Type
	dot := kernelsOf[t].dot
	if (o.vnni || o.avx512 && t.Format().Group == 0) && p.k%64 == 0 {
		dot = kernelsOf[t].dotWide
	}
	s := o.borrow()
	defer o.scratch.Put(s)
	end, step := min(p.n, (i+1)*o.grid.broad), pick(p.m == 1, o.grid.broad, 16) // the next row finds these weights in the cache
	for lo := i * o.grid.broad; lo < end; lo += step {
		s.sums = room(s.sums, min(step, end-lo))
		for r := range p.m {
			dot(len(s.sums), p.k, &bitsOf(p.a.v)[r*p.a.down], &bytes(o.b)[t.Format().Size(lo*p.k)], &s.sums[0])
			p.keep(r, lo, s.sums)
		}
	}
}

// groupsOf returns how many groups k elements are unpacked to, and the words of each.
func groupsOf(f kernel.Format, k int) (groups, words int) {
	if f.Group == 0 {
		return k / 4, 4
	}
	return k / f.Group, f.Group/4 + 2
}

// interleave lays the groups of the i-th six rows of A side by side.
// The last row stands in for those that are missing.
func (o *call) interleave(i int) {
	p, f := &o.p, o.c.B.Type.Format()
	groups, words := groupsOf(f, p.k)
	s := o.borrow()
	defer o.scratch.Put(s)
	s.a = room(s.a, p.k/kernel.Block*kernel.Q8.BlockWords())
	for r := range low {
		a, to := row(o.a, min(i*low+r, p.m-1), p.k), bitsOf(p.a.v)[i*low*p.a.down+r*words:]
		if f.Group == 0 {
			for g := range groups {
				*(*[4]uint32)(to[g*low*words:]) = [4]uint32(a[4*g:])
			}
			continue
		}
		o.toQ8(s.a, a)
		layGroups(to, low*words, bitsOf(s.a), f)
	}
}

// layGroups writes blocks of Q8 as groups that lie words apart: integers, scale and bias.
func layGroups(to []uint32, apart int, q []uint32, f kernel.Format) {
	for at := 0; len(q) > 0; at, q = at+apart, q[9:] {
		sum := moveBytes(to[at:], q[1:])
		if f.Group == kernel.Block {
			sum += moveBytes(to[at+4:], q[5:])
		} else {
			to[at+4], to[at+5] = q[0], bias(sum, f.Zero)
			at += apart
			sum = moveBytes(to[at:], q[5:])
		}
		to[at+f.Group/4], to[at+f.Group/4+1] = q[0], bias(sum, f.Zero)
	}
}

// moveBytes copies 16 signed bytes and returns their sum.
func moveBytes(to, from []uint32) int {
	const signs, even, ones = 0x8080808080808080, 0x00ff00ff00ff00ff, 0x0001000100010001
	le, src, dst := binary.LittleEndian, bytes(from[:4]), bytes(to[:4])
	x, y := le.Uint64(src), le.Uint64(src[8:])
	le.PutUint64(dst, x)
	le.PutUint64(dst[8:], y)
	x, y = x^signs, y^signs
	return int((x&even+x>>8&even+y&even+y>>8&even)*ones>>48) - 16*128
}

// bias is what a sum of A's integers adds to a product: an integer that makes up for weights too
// large by zero, or else the number that their minimum is multiplied by.
func bias(sum, zero int) uint32 {
	if zero == 0 {
		return math.Float32bits(float32(-sum))
	}
	return uint32(-sum * zero)
}

// weightTiles computes some columns of many rows. Their weights are unpacked once, to panels that
// stay in the second cache.
func (o *call) weightTiles(i int) {
	p, use, f := &o.p, &kernelsOf[o.c.B.Type], o.c.B.Type.Format()
	groups, _ := groupsOf(f, p.k)
	lo, long := i*o.grid.broad, (p.a.down+3)&^3
	n, apart := min(o.grid.broad, p.n-lo), long+wide // rows that are whole pages apart push one another out
	s := o.borrow()
	defer o.scratch.Put(s)
	s.a, s.b, s.sums = room(s.a, wide*apart), room(s.b, o.grid.broad*long), room(s.sums, low*o.grid.broad)
	for j := 0; j < n; j += wide {
		for x := range min(wide, n-j) {
			use.unpack(p.k, &bytes(o.b)[f.Size((lo+j+x)*p.k)], &s.a[x*apart])
		}
		pack16(long, &s.a[0], apart, &s.b[j*long])
	}
	tile, step := use.tile, wide/2
	if o.vnni {
		tile, step = use.tileVNNI, 2*wide
	} else if o.avx512 {
		tile, step = use.tileWide, 2*wide
	}
	for r := 0; r < p.m; r += low {
		for j := 0; j < n; j += step {
			tile(groups, &bitsOf(p.a.v)[r*p.a.down], &s.b[j/wide*wide*long+j%wide], wide*long, &s.sums[j], o.grid.broad)
		}
		for x := range min(low, p.m-r) {
			p.keep(r+x, lo, s.sums[x*o.grid.broad:][:n])
		}
	}
}
