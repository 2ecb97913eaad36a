package cpu

import (
	"encoding/binary"
	"math"

	"idlemesh/gpu/kernel"
)

//go:generate go run -C asm . -weights -out ../formats_amd64.s -stubs ../formats_amd64.go -pkg cpu

type (
	dotKernel  func(n, k int, a *uint32, b *byte, sums *float32)
	tileKernel func(groups int, a *uint32, b *float32, apart int, sums *float32, stride int)
)

// weightKernels holds the AVX2 and AVX-512 kernels for one weight type.
type weightKernels struct {
	// dot computes the dot products of n rows of k weights with one row of A. That row is in spreadQ8's layout for
	// quantized weights, and float32 otherwise. For quantized weights, dotWide requires VNNI.
	dot, dotWide dotKernel
	// unpack decodes k weights into groups. A quantized group is unsigned integers, a scale and a minimum. An F16 or
	// BF16 group is four float32 values.
	unpack func(k int, b *byte, to *float32)
	// tile computes 6 × 8 sums. The AVX-512 versions compute 6 × 32 sums from two panels, and their apart parameter
	// is the distance between the panels in words.
	tile, tileWide, tileVNNI tileKernel
}

var kernelsByType = [...]weightKernels{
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
	kernel.MXFP4: {dotMXFP4, dotVNNIMXFP4, unpackMXFP4, tile32Signed, tileWide32Signed, tileVNNI32},
}

// avxVNNIKernels holds what replaces the AVX2 kernels of each quantized type on a CPU with AVX-VNNI.
var avxVNNIKernels = [...]struct {
	dot  dotKernel
	tile tileKernel
}{
	kernel.Q40:   {dotAVXVNNIQ40, tileAVXVNNI32},
	kernel.Q41:   {dotAVXVNNIQ41, tileAVXVNNI32Min},
	kernel.Q50:   {dotAVXVNNIQ50, tileAVXVNNI32},
	kernel.Q51:   {dotAVXVNNIQ51, tileAVXVNNI32Min},
	kernel.Q80:   {dotAVXVNNIQ80, tileAVXVNNI32},
	kernel.IQ4NL: {dotAVXVNNIIQ4NL, tileAVXVNNI32},
	kernel.Q2K:   {dotAVXVNNIQ2K, tileAVXVNNI16Min},
	kernel.Q3K:   {dotAVXVNNIQ3K, tileAVXVNNI16},
	kernel.Q4K:   {dotAVXVNNIQ4K, tileAVXVNNI32Min},
	kernel.Q5K:   {dotAVXVNNIQ5K, tileAVXVNNI32Min},
	kernel.Q6K:   {dotAVXVNNIQ6K, tileAVXVNNI16},
	kernel.IQ4XS: {dotAVXVNNIIQ4XS, tileAVXVNNI32},
	kernel.MXFP4: {dotAVXVNNIMXFP4, tileAVXVNNI32},
}

// gemmWeightsSIMD computes o.p with SIMD kernels. It returns false if the CPU has none.
func (o *call) gemmWeightsSIMD() bool {
	p, f := &o.p, o.c.B.Type.Format()
	switch {
	case !o.simd:
		return false
	case !o.c.InLanes() && f.Group > 0 && p.n >= stripColumns && p.m <= stripRows:
		o.multiplyStrips()
		return true
	case !o.c.InLanes():
		groups, words := groupsOf(f, p.k)
		p.a = matrix{v: o.group.buffer(ceilDiv(p.m, mr) * mr * groups * words), rowStride: groups * words}
		o.prepare(ceilDiv(p.m, mr), (*call).interleave)
		o.grid.width = pick(p.k <= 2048 && p.n >= 512*o.threads, 8*nr, 2*nr)
		o.forBlocks(ceilDiv(p.n, o.grid.width), (*call).weightTiles)
		return true
	case f.Group == 0 && o.avx512 && p.m > 1:
		o.multiplyBands()
		return true
	case f.Group == 0:
		p.a = matrix{v: floats(o.a), rowStride: p.k}
	default:
		p.a = matrix{v: o.group.buffer((p.m + 1) * p.k), rowStride: p.k}
		blocks := p.a.v[p.m*p.k:]
		for r := range p.m {
			o.toQ8(blocks, row(o.a, r, p.k))
			spreadQ8(p.k, &bitsOf(blocks)[0], &bitsOf(p.a.v)[r*p.k], f.Zero)
		}
	}
	o.forBlocks(ceilDiv(p.n, o.grid.width), (*call).weightDots)
	return true
}

// prepare runs n tasks that pack matrix A. A single task is called directly. If it were queued, a command group would
// delay it until the multiplication, which already needs the packed data.
func (o *call) prepare(n int, do func(o *call, i int)) {
	if n == 1 {
		do(o, 0)
	} else {
		o.forBlocks(n, do)
	}
}

// weightDots computes the i-th range of output columns for a few rows, reading the weight blocks directly.
func (o *call) weightDots(i int) {
	p, t := &o.p, o.c.B.Type
	dot := kernelsByType[t].dot
	if (o.vnni || o.avx512 && t.Format().Group == 0) && p.k%64 == 0 {
		dot = kernelsByType[t].dotWide
	} else if o.avxVNNI && t.Format().Group > 0 {
		dot = avxVNNIKernels[t].dot
	}
	s := o.getScratch()
	defer o.scratch.Put(s)
	// With several rows, take 16 columns at a time so that their weights stay cached.
	end, step := min(p.n, (i+1)*o.grid.width), pick(p.m == 1, o.grid.width, 16)
	for lo := i * o.grid.width; lo < end; lo += step {
		s.sums = grow(s.sums, min(step, end-lo))
		for r := range p.m {
			dot(len(s.sums), p.k, &bitsOf(p.a.v)[r*p.a.rowStride], &asBytes(o.b)[t.Format().Size(lo*p.k)], &s.sums[0])
			p.storeSIMD(r, lo, s.sums)
		}
	}
}

// groupsOf returns the number of groups that k elements unpack to, and the words per group.
func groupsOf(f kernel.Format, k int) (groups, words int) {
	if f.Group == 0 {
		return k / 4, 4
	}
	return k / f.Group, f.Group/4 + 2
}

// interleave packs the i-th set of six rows of A, so that the rows alternate after each quantization group. If fewer
// than six rows remain, the last row is repeated.
func (o *call) interleave(i int) {
	p, f := &o.p, o.c.B.Type.Format()
	groups, words := groupsOf(f, p.k)
	s := o.getScratch()
	defer o.scratch.Put(s)
	s.a = grow(s.a, p.k/kernel.Block*kernel.Q8.BlockWords())
	for r := range mr {
		a, to := row(o.a, min(i*mr+r, p.m-1), p.k), bitsOf(p.a.v)[i*mr*p.a.rowStride+r*words:]
		if f.Group == 0 {
			for g := range groups {
				*(*[4]uint32)(to[g*mr*words:]) = [4]uint32(a[4*g:])
			}
			continue
		}
		o.toQ8(s.a, a)
		packGroups(to, mr*words, bitsOf(s.a), f)
	}
}

// packGroups writes Q8 blocks as groups, with stride words from one group to the next. Each group consists of its
// integers, a scale and a bias.
func packGroups(to []uint32, stride int, q []uint32, f kernel.Format) {
	for at := 0; len(q) > 0; at, q = at+stride, q[9:] {
		sum := moveBytes(to[at:], q[1:])
		if f.Group == kernel.Block {
			sum += moveBytes(to[at+4:], q[5:])
		} else {
			to[at+4], to[at+5] = q[0], bias(sum, f.Zero)
			at += stride
			sum = moveBytes(to[at:], q[5:])
		}
		to[at+f.Group/4], to[at+f.Group/4+1] = q[0], bias(sum, f.Zero)
	}
}

// moveBytes copies 16 signed bytes and returns their sum.
func moveBytes(to, from []uint32) int {
	const signs, even, ones = 0x8080808080808080, 0x00ff00ff00ff00ff, 0x0001000100010001
	le, src, dst := binary.LittleEndian, asBytes(from[:4]), asBytes(to[:4])
	x, y := le.Uint64(src), le.Uint64(src[8:])
	le.PutUint64(dst, x)
	le.PutUint64(dst[8:], y)
	x, y = x^signs, y^signs
	return int((x&even+x>>8&even+y&even+y>>8&even)*ones>>48) - 16*128
}

// bias returns the correction term for a group of A, given the sum of the group's integers. If the weights have a
// zero point, the term is an integer that cancels it. Otherwise the term is a float32, and the kernel multiplies it
// by the weights' minimum.
func bias(sum, zero int) uint32 {
	if zero == 0 {
		return math.Float32bits(float32(-sum))
	}
	return uint32(-sum * zero)
}

// weightTiles computes the i-th range of output columns for many rows. It unpacks the weights once, into panels that
// stay in the L2 cache.
func (o *call) weightTiles(i int) {
	p, use, f := &o.p, &kernelsByType[o.c.B.Type], o.c.B.Type.Format()
	groups, _ := groupsOf(f, p.k)
	lo, colWords := i*o.grid.width, (p.a.rowStride+3)&^3
	// Pad the row stride, because rows that are a multiple of the page size apart would compete for the same cache
	// sets.
	n, apart := min(o.grid.width, p.n-lo), colWords+nr
	s := o.getScratch()
	defer o.scratch.Put(s)
	s.a, s.b, s.sums = grow(s.a, nr*apart), grow(s.b, o.grid.width*colWords), grow(s.sums, mr*o.grid.width)
	for j := 0; j < n; j += nr {
		for x := range min(nr, n-j) {
			use.unpack(p.k, &asBytes(o.b)[f.Size((lo+j+x)*p.k)], &s.a[x*apart])
		}
		pack16(colWords, &s.a[0], apart, &s.b[j*colWords])
	}
	tile, step := use.tile, nr/2
	switch {
	case o.vnni:
		tile, step = use.tileVNNI, 2*nr
	case o.avx512:
		tile, step = use.tileWide, 2*nr
	case o.avxVNNI && f.Group > 0:
		tile = avxVNNIKernels[o.c.B.Type].tile
	}
	for r := 0; r < p.m; r += mr {
		for j := 0; j < n; j += step {
			tile(groups, &bitsOf(p.a.v)[r*p.a.rowStride], &s.b[j/nr*nr*colWords+j%nr], nr*colWords,
				&s.sums[j], o.grid.width)
		}
		for x := range min(mr, p.m-r) {
			p.storeSIMD(r+x, lo, s.sums[x*o.grid.width:][:n])
		}
	}
}
