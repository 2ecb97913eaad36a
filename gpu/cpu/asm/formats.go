package main

import (
	"fmt"
	"hash/crc32"

	. "github.com/mmcloughlin/avo/build"
	. "github.com/mmcloughlin/avo/operand"
	"github.com/mmcloughlin/avo/reg"

	"idlemesh/gpu/kernel"
)

// A reader writes the instructions that take apart blocks of one type, as kernel.Unpacked does.
// Elements are counted in runs of 32: a vector of AVX2 holds one, a wide one two.
type reader struct {
	kernel.Format
	t      kernel.DType
	wide   bool
	vnni   bool // and products of bytes are summed in one instruction
	b      reg.Register
	tables map[[16]uint32]Mem // of the whole file
	held   []Mem              // those that stay in registers, from the last register down
}

func (r *reader) vector() reg.VecVirtual {
	if r.wide {
		return ZMM()
	}
	return YMM()
}

// op is one of two instructions that do the same, by the width.
func (r *reader) op(narrow func(a, b, c Op), wide func(...Op), a, b, c Op) {
	if r.wide {
		wide(a, b, c)
	} else {
		narrow(a, b, c)
	}
}

func (r *reader) zero() reg.VecVirtual {
	v := r.vector()
	VXORPS(v, v, v)
	return v
}

func (r *reader) at(offset int) Mem { return Mem{Base: r.b, Disp: offset} }

// signed says that integers fill a byte, which is too much for AVX2's sums of 16 bits without a sign.
func (r *reader) signed() bool { return r.Zero == 128 }

// table is 16 words in memory.
func (r *reader) table(word func(lane int) int) Mem {
	var words [16]uint32
	for i := range words {
		words[i] = uint32(word(i))
	}
	if _, ok := r.tables[words]; !ok {
		r.tables[words] = GLOBL(fmt.Sprintf("table%08x", crc32.ChecksumIEEE(fmt.Append(nil, words))), RODATA|NOPTR)
		for i := 0; i < 16; i += 2 {
			DATA(4*i, U64(uint64(words[i+1])<<32|uint64(words[i])))
		}
	}
	return r.tables[words]
}

func all(word int) func(int) int { return func(int) int { return word } }

func eachByte(b int) func(int) int { return all(b * 0x01010101) }

func holder(i int) reg.Register { return reg.Vector.Lookup(reg.Index(31-i), reg.S512) }

// constant is a table, in a register where there are enough of them.
func (r *reader) constant(word func(lane int) int) Op {
	m := r.table(word)
	if !r.wide {
		return m
	}
	for i, h := range r.held {
		if h == m {
			return holder(i)
		}
	}
	r.held = append(r.held, m)
	return holder(len(r.held) - 1)
}

// loaded is a constant in a register.
func (r *reader) loaded(word func(lane int) int) Op {
	if r.wide {
		return r.constant(word)
	}
	v := YMM()
	VMOVDQU(r.table(word), v)
	return v
}

// constants fills their registers and goes to a label. They are known only when the rest is written,
// so a function begins with a jump to here.
func (r *reader) constants(then string) {
	Label("constants")
	for i, m := range r.held {
		VMOVUPS(m, holder(i))
	}
	JMP(LabelRef(then))
}

// A field is some bits of each of 32 bytes, which go to a bit of a run's integers.
type field struct {
	bits, to int
	place    func(run int) (offset, shift int)
}

func (f field) mask() int { return (1<<f.bits - 1) << f.to * 0x01010101 }

// packed is a field whose runs fill the bytes from an offset on, low bits first.
func packed(offset, bits, to int) field {
	return field{bits, to, func(run int) (int, int) { return offset + run*bits/8*32, run * bits % 8 }}
}

var fieldsOf = map[kernel.DType][]field{
	kernel.Q2K: {packed(16, 2, 0)},
	kernel.Q3K: {packed(32, 2, 0), packed(0, 1, 2)},
	kernel.Q4K: {packed(16, 4, 0)},
	kernel.Q5K: {packed(48, 4, 0), packed(16, 1, 4)},
	kernel.Q6K: {{4, 0, func(i int) (int, int) { return i/4*64 + i%2*32, i / 2 % 2 * 4 }}, packed(128, 2, 4)},
}

// both returns the bits of two vectors, of which the first may be nil.
func (r *reader) both(low, high reg.VecVirtual) reg.VecVirtual {
	return join(func(v ...Op) { r.op(VPOR, VPORD, v[0], v[1], v[2]) }, low, high)
}

// field returns a field of a run.
func (r *reader) field(run int, f field) reg.VecVirtual {
	v, to := r.vector(), f.to
	offset, shift := f.place(run)
	next, nextShift := f.place(run + 1)
	if r.wide && next == offset {
		VBROADCASTI64X4(r.at(offset), v)
	} else {
		VMOVUPS(r.at(offset), v)
	}
	switch {
	case r.wide && shift != nextShift:
		VPRORVD(r.constant(func(lane int) int { return ([]int{shift, nextShift}[lane/8] - to) & 31 }), v, v)
	case shift > to:
		VPSRLD(U8(shift-to), v, v)
	case shift < to:
		VPSLLD(U8(to-shift), v, v)
	}
	r.op(VPAND, VPANDD, r.constant(all(f.mask())), v, v)
	return v
}

// nibbles returns the low and then the high halves of 16 bytes; the next run's are apart.
func (r *reader) nibbles(offset, apart int) reg.VecVirtual {
	v := r.vector()
	if r.wide {
		VBROADCASTI32X4(r.at(offset), v)
		VBROADCASTI32X4(r.at(offset+apart), reg.K1, v)
	} else {
		VBROADCASTI128(r.at(offset), v)
	}
	VPSRLVD(r.constant(func(lane int) int { return lane / 4 % 2 * 4 }), v, v)
	r.op(VPAND, VPANDD, r.constant(eachByte(15)), v, v)
	return v
}

// fifth adds 16 to the bytes whose bit is set in a word.
func (r *reader) fifth(offset int, v reg.VecVirtual) {
	if r.wide {
		low, high := GP64(), GP64()
		MOVL(r.at(offset), low.As32())
		MOVL(r.at(offset+r.Bytes), high.As32())
		SHLQ(U8(32), high)
		ORQ(high, low)
		KMOVQ(low, reg.K2)
		VPADDB(r.constant(eachByte(16)), v, reg.K2, v)
		return
	}
	t, bit := YMM(), r.table(func(lane int) int { return 0x08040201 << (lane % 2 * 4) })
	VPBROADCASTD(r.at(offset), t)
	VPSHUFB(r.table(func(lane int) int { return lane / 2 * 0x01010101 }), t, t)
	VPAND(bit, t, t)
	VPCMPEQB(bit, t, t)
	VPAND(r.table(eachByte(16)), t, t)
	VPOR(t, v, v)
}

// levels looks up what four bits stand for.
func (r *reader) levels(v reg.VecVirtual) reg.VecVirtual {
	VPSHUFB(v, r.loaded(func(lane int) (word int) {
		for i := range 4 {
			word |= int(uint8(kernel.Levels()[lane%4*4+i])) << (8 * i)
		}
		if r.vnni {
			word ^= 0x80808080
		}
		return word
	}), v)
	return v
}

// integers returns those of a run plus Zero; without VNNI signed ones as they are.
func (r *reader) integers(run int) (v reg.VecVirtual) {
	for _, f := range fieldsOf[r.t] {
		v = r.both(v, r.field(run, f))
	}
	if v != nil {
		return v
	}
	switch r.t {
	case kernel.IQ4XS:
		return r.levels(r.nibbles(8+16*run, 16))
	case kernel.IQ4NL:
		return r.levels(r.nibbles(2, r.Bytes))
	case kernel.Q80:
		v := r.vector()
		VMOVUPS(r.at(2), v.AsY())
		if r.wide {
			VINSERTI64X4(U8(1), r.at(2+r.Bytes), v, v)
			VPXORD(r.constant(eachByte(128)), v, v)
		}
		return v
	}
	v = r.nibbles(r.Bytes-16, r.Bytes)
	if r.t == kernel.Q50 || r.t == kernel.Q51 {
		r.fifth(r.Bytes-20, v)
	}
	return v
}

// half returns a binary16 in eight lanes; of small blocks in wide vectors, then the next block's.
func (r *reader) half(offset int) reg.VecVirtual {
	v := r.vector()
	VPBROADCASTW(r.at(offset), v.AsY())
	if r.wide && r.Elements == kernel.Block {
		VPBROADCASTW(r.at(offset+r.Bytes), reg.K1, v.AsY())
		VCVTPH2PS(v.AsY(), v)
	} else {
		VCVTPH2PS(v.AsX(), v.AsY())
	}
	return v
}

// bits returns those of the word at offset that mask keeps after a shift to the right.
func (r *reader) bits(offset, shift, mask int) reg.GPVirtual {
	w := GP64()
	MOVL(r.at(offset), w.As32())
	if shift != 0 {
		RORL(U8(shift&31), w.As32())
	}
	ANDL(U32(mask*0x01010101), w.As32())
	return w
}

func either(a, b reg.GPVirtual) reg.GPVirtual {
	ORQ(b, a)
	return a
}

// eight returns the bytes of two words, one in a lane.
func (r *reader) eight(low, high reg.GPVirtual) reg.VecVirtual {
	v := r.vector()
	SHLQ(U8(32), high)
	VMOVQ(either(low, high), v.AsX())
	VPMOVZXBD(v.AsX(), v.AsY())
	return v
}

// times returns eight integers, less some, times the binary16 at offset.
func (r *reader) times(v reg.VecVirtual, less, offset int) reg.VecVirtual {
	if less != 0 {
		VPSUBD(r.table(all(less)), v.AsY(), v.AsY())
	}
	VCVTDQ2PS(v.AsY(), v.AsY())
	VMULPS(r.half(offset).AsY(), v.AsY(), v.AsY())
	return v
}

// scales returns those of eight groups from g on, and their minimums if there are any; of a small
// block its own, in all its lanes.
func (r *reader) scales(g int) (scale, least reg.VecVirtual) {
	switch r.t {
	case kernel.Q2K:
		return r.times(r.eight(r.bits(g, 0, 15), r.bits(g+4, 0, 15)), 0, 80), r.times(r.eight(r.bits(g, 4, 15), r.bits(g+4, 4, 15)), 0, 82)
	case kernel.Q3K:
		return r.times(r.eight(either(r.bits(96, g/2, 15), r.bits(104, g/2-4, 48)), either(r.bits(100, g/2, 15), r.bits(104, g/2-2, 48))), 32, 108), nil
	case kernel.Q4K, kernel.Q5K:
		return r.times(r.eight(r.bits(4, 0, 63), either(r.bits(12, 0, 15), r.bits(4, 2, 48))), 0, 0),
			r.times(r.eight(r.bits(8, 0, 63), either(r.bits(12, 4, 15), r.bits(8, 2, 48))), 0, 2)
	case kernel.Q6K:
		v := r.vector()
		VPMOVSXBD(r.at(192+g), v.AsY())
		return r.times(v, 0, 208), nil
	case kernel.IQ4XS:
		spread := func(offset, first, step, mask int) reg.VecVirtual {
			v := r.vector()
			VPBROADCASTD(r.at(offset), v.AsY())
			VPSRLVD(r.table(func(lane int) int { return first + lane*step }), v.AsY(), v.AsY())
			VPAND(r.table(all(mask)), v.AsY(), v.AsY())
			return v
		}
		v := spread(4, 0, 4, 15)
		VPOR(spread(0, 12, 2, 48).AsY(), v.AsY(), v.AsY())
		return r.times(v, 32, 0), nil
	case kernel.Q41, kernel.Q51:
		least = r.half(2)
		VXORPS(r.constant(all(1<<31)), least, least)
	}
	return r.half(0), least
}

// block calls use for each vector of a block, with the scale and the minimum of each lane.
func (r *reader) block(use func(run int, ints, scale, least reg.VecVirtual)) {
	var scale, least reg.VecVirtual
	for run := 0; run < r.Elements/32; run += r.size() / 32 {
		g := run * 32 / r.Group
		if g%8 == 0 {
			scale, least = r.scales(g)
		}
		lanes := func(v reg.VecVirtual) reg.VecVirtual {
			if v == nil || r.Elements == kernel.Block {
				return v
			}
			w := r.vector()
			VPERMPS(v, r.loaded(func(lane int) int { return g%8 + lane*4/r.Group }), w)
			return w
		}
		use(run, r.integers(run), lanes(scale), lanes(least))
	}
}

// size is the bytes of a vector.
func (r *reader) size() int {
	if r.wide {
		return 64
	}
	return 32
}

// numbers returns a vector of F16 or BF16 as binary32.
func (r *reader) numbers(offset int) reg.VecVirtual {
	v := r.vector()
	if r.t == kernel.F16 {
		VCVTPH2PS(r.at(offset), v)
	} else {
		VPMOVZXWD(r.at(offset), v)
		VPSLLD(U8(16), v, v)
	}
	return v
}
