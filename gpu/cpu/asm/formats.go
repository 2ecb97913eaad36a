package main

import (
	"fmt"
	"hash/crc32"

	. "github.com/mmcloughlin/avo/build"
	. "github.com/mmcloughlin/avo/operand"
	"github.com/mmcloughlin/avo/reg"

	"idlemesh/gpu/kernel"
)

// A decoder emits the instructions that decode blocks of one weight type, as kernel.Unpacked does. It works in runs
// of 32 elements: an AVX2 vector holds one run and an AVX-512 (wide) vector holds two.
type decoder struct {
	kernel.Format
	t      kernel.DType
	wide   bool
	vnni   bool // use the VNNI int8 dot product instructions
	b      reg.Register
	tables map[[16]uint32]Mem // constant tables, shared by the whole output file
	held   []Mem              // tables kept in registers, allocated downwards from Z31
}

func (r *decoder) vector() reg.VecVirtual {
	if r.wide {
		return ZMM()
	}
	return YMM()
}

// op emits one of two equivalent instructions: the first for AVX2, or the second for AVX-512.
func (r *decoder) op(narrow func(a, b, c Op), wide func(...Op), a, b, c Op) {
	if r.wide {
		wide(a, b, c)
	} else {
		narrow(a, b, c)
	}
}

func (r *decoder) zero() reg.VecVirtual {
	v := r.vector()
	VXORPS(v, v, v)
	return v
}

func (r *decoder) at(offset int) Mem { return Mem{Base: r.b, Disp: offset} }

// The signed method reports whether the weights use all 8 bits. Such weights must stay signed, because as unsigned
// values they would overflow AVX2's 16-bit sums.
func (r *decoder) signed() bool { return r.Zero == 128 }

// table returns a constant of 16 words in memory. Equal tables are emitted only once.
func (r *decoder) table(word func(lane int) int) Mem {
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

func constRegister(i int) reg.Register { return reg.Vector.Lookup(reg.Index(31-i), reg.S512) }

// constant returns an operand that holds a constant vector. With AVX-512, which has registers to spare, the operand
// is a register. With AVX2 it is a memory address.
func (r *decoder) constant(word func(lane int) int) Op {
	m := r.table(word)
	if !r.wide {
		return m
	}
	for i, h := range r.held {
		if h == m {
			return constRegister(i)
		}
	}
	r.held = append(r.held, m)
	return constRegister(len(r.held) - 1)
}

// loaded returns a register that holds a constant vector. Unlike decoder.constant, it never returns a memory operand.
func (r *decoder) loaded(word func(lane int) int) Op {
	if r.wide {
		return r.constant(word)
	}
	v := YMM()
	VMOVDQU(r.table(word), v)
	return v
}

// constants emits code that loads the constant registers and then jumps to the given label. The constants are only
// known once a function's body has been emitted, so each function starts by jumping to this code.
func (r *decoder) constants(then string) {
	Label("constants")
	for i, m := range r.held {
		VMOVUPS(m, constRegister(i))
	}
	JMP(LabelRef(then))
}

// A field describes a bit field that occurs in each of 32 bytes of a weight block. Each occurrence supplies some of
// the bits of one quantized integer, starting at the bit position stored in field.to.
type field struct {
	bits, to int
	place    func(run int) (offset, shift int)
}

func (f field) mask() int { return (1<<f.bits - 1) << f.to * 0x01010101 }

// packed describes a bit field that is stored several times per byte, starting at the given byte offset. The lowest
// bits belong to the first 32 elements, the next bits to the following 32, and so on.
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

// or returns the bitwise OR of two vectors. The first vector may be nil.
func (r *decoder) or(low, high reg.VecVirtual) reg.VecVirtual {
	return join(func(v ...Op) { r.op(VPOR, VPORD, v[0], v[1], v[2]) }, low, high)
}

// field extracts bit field f for the given run.
func (r *decoder) field(run int, f field) reg.VecVirtual {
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

// nibbles returns the low nibbles and then the high nibbles of the 16 bytes at the given offset. The second argument
// is the distance in bytes to the data of the next 32 elements, which AVX-512 decodes at the same time.
func (r *decoder) nibbles(offset, apart int) reg.VecVirtual {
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

// fifth adds the fifth bit of Q5 weights to v, from the 32-bit mask at offset.
func (r *decoder) fifth(offset int, v reg.VecVirtual) {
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

// levels maps the 4-bit IQ4 codes in v to their integer values.
func (r *decoder) levels(v reg.VecVirtual) reg.VecVirtual {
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

// integers returns the quantized integers of a run of 32 elements, made unsigned by adding the format's zero point.
// Without VNNI, 8-bit integers stay signed instead.
func (r *decoder) integers(run int) (v reg.VecVirtual) {
	for _, f := range fieldsOf[r.t] {
		v = r.or(v, r.field(run, f))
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

// half broadcasts the float16 at offset to eight float32 lanes. With AVX-512 and 32-element blocks, the upper eight
// lanes get the next block's value.
func (r *decoder) half(offset int) reg.VecVirtual {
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

// bits rotates the word at offset right by shift and applies mask to each of its bytes.
func (r *decoder) bits(offset, shift, mask int) reg.GPVirtual {
	w := GP64()
	MOVL(r.at(offset), w.As32())
	if shift != 0 {
		RORL(U8(shift&31), w.As32())
	}
	ANDL(U32(mask*0x01010101), w.As32())
	return w
}

func orWords(a, b reg.GPVirtual) reg.GPVirtual {
	ORQ(b, a)
	return a
}

// expandBytes zero-extends the eight bytes of two words into one lane each.
func (r *decoder) expandBytes(low, high reg.GPVirtual) reg.VecVirtual {
	v := r.vector()
	SHLQ(U8(32), high)
	VMOVQ(orWords(low, high), v.AsX())
	VPMOVZXBD(v.AsX(), v.AsY())
	return v
}

// times emits code that subtracts a constant from the eight integers in v, and multiplies the results by the float16
// scale at the given offset.
func (r *decoder) times(v reg.VecVirtual, less, offset int) reg.VecVirtual {
	if less != 0 {
		VPSUBD(r.table(all(less)), v.AsY(), v.AsY())
	}
	VCVTDQ2PS(v.AsY(), v.AsY())
	VMULPS(r.half(offset).AsY(), v.AsY(), v.AsY())
	return v
}

// scales returns the scales of the eight groups starting at g, and their minimums if the format has any. A 32-element
// block has one scale, which is broadcast to all its lanes.
func (r *decoder) scales(g int) (scale, minimum reg.VecVirtual) {
	switch r.t {
	case kernel.Q2K:
		return r.times(r.expandBytes(r.bits(g, 0, 15), r.bits(g+4, 0, 15)),
			0, 80), r.times(r.expandBytes(r.bits(g, 4, 15), r.bits(g+4, 4, 15)), 0, 82)
	case kernel.Q3K:
		return r.times(r.expandBytes(orWords(r.bits(96, g/2, 15), r.bits(104, g/2-4, 48)),
			orWords(r.bits(100, g/2, 15), r.bits(104, g/2-2, 48))), 32, 108), nil
	case kernel.Q4K, kernel.Q5K:
		return r.times(r.expandBytes(r.bits(4, 0, 63), orWords(r.bits(12, 0, 15), r.bits(4, 2, 48))), 0, 0),
			r.times(r.expandBytes(r.bits(8, 0, 63), orWords(r.bits(12, 4, 15), r.bits(8, 2, 48))), 0, 2)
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
		minimum = r.half(2)
		VXORPS(r.constant(all(1<<31)), minimum, minimum)
	}
	return r.half(0), minimum
}

// block emits code that decodes one weight block. It invokes the callback for each vector of quantized integers,
// along with the scale and minimum of each lane.
func (r *decoder) block(use func(run int, ints, scale, minimum reg.VecVirtual)) {
	var scale, minimum reg.VecVirtual
	for run := 0; run < r.Elements/32; run += r.size() / 32 {
		g := run * 32 / r.Group
		if g%8 == 0 {
			scale, minimum = r.scales(g)
		}
		lanes := func(v reg.VecVirtual) reg.VecVirtual {
			if v == nil || r.Elements == kernel.Block {
				return v
			}
			w := r.vector()
			VPERMPS(v, r.loaded(func(lane int) int { return g%8 + lane*4/r.Group }), w)
			return w
		}
		use(run, r.integers(run), lanes(scale), lanes(minimum))
	}
}

// size returns the vector width in bytes.
func (r *decoder) size() int {
	if r.wide {
		return 64
	}
	return 32
}

// floats loads a vector of F16 or BF16 weights and converts it to float32.
func (r *decoder) floats(offset int) reg.VecVirtual {
	v := r.vector()
	if r.t == kernel.F16 {
		VCVTPH2PS(r.at(offset), v)
	} else {
		VPMOVZXWD(r.at(offset), v)
		VPSLLD(U8(16), v, v)
	}
	return v
}
