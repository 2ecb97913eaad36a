package main

import (
	"fmt"
	"hash/crc32"

	. "github.com/mmcloughlin/avo/build"
	. "github.com/mmcloughlin/avo/operand"
	"github.com/mmcloughlin/avo/reg"

	"idlemesh/gpu/kernel"
)

// A decoder emits the SIMD instructions that decode one GGUF weight format, with the same results as the reference
// decoder kernel.Unpacked. Quantized weights are decoded in runs of 32 consecutive weights, one byte each. An AVX2
// vector holds one run, and an AVX-512 (wide) vector holds two.
type decoder struct {
	kernel.Format
	t      kernel.DType
	wide   bool
	vnni   bool // use the VNNI int8 dot product instructions
	b      reg.Register
	tables map[[16]uint32]Mem // constant vectors already emitted, keyed by content
	held   []Mem              // addresses of constants that stay in registers Z31, Z30, ...
	// pinned has the registers in which AVX2 code keeps constants that repeat one word, by that word.
	pinned map[int]reg.VecVirtual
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

// signed reports whether the format's quantized weights use all 8 bits. AVX2 code must keep such weights signed,
// because as unsigned bytes they would overflow the 16-bit sums of VPMADDUBSW.
func (r *decoder) signed() bool { return r.Zero == 128 }

// table emits a read-only vector constant of sixteen 32-bit words and returns its address. The word callback gives
// the value of each SIMD lane. Equal constants are emitted only once.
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
// is a register. With AVX2 it is a memory address, unless the constant is pinned.
func (r *decoder) constant(word func(lane int) int) Op {
	m := r.table(word)
	if pinned := r.pinned[word(0)]; pinned != nil && m == r.table(all(word(0))) {
		return pinned
	}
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

// constants emits a kernel's prologue, which loads its vector constants into registers and jumps to the label then.
// The set of constants is known only after the kernel's body has been generated. The prologue is therefore placed
// last, and the kernel starts by jumping to it.
func (r *decoder) constants(then string) {
	Label("constants")
	for i, m := range r.held {
		VMOVUPS(m, constRegister(i))
	}
	JMP(LabelRef(then))
}

// A field describes where a quantization format stores some bits of each weight. It supplies field.bits bits of the
// weight's integer, starting at bit field.to. For a run of 32 consecutive weights, these bits lie in 32 consecutive
// bytes; place returns the offset of the first byte and the bit position within each byte.
type field struct {
	bits, to int
	place    func(run int) (offset, shift int)
}

func (f field) mask() int { return (1<<f.bits - 1) << f.to * 0x01010101 }

// packed describes a bit field of quantized weights where several weights share a byte. The data starts at byte
// offset of the weight block. The lowest bits of 32 consecutive bytes belong to weights 0-31, the next bits to
// weights 32-63, and so on.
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

// or emits a bitwise OR of two vector registers and returns the result. If low is nil, it just returns high.
func (r *decoder) or(low, high reg.VecVirtual) reg.VecVirtual {
	return join(func(v ...Op) { r.op(VPOR, VPORD, v[0], v[1], v[2]) }, low, high)
}

// field emits code that extracts bit field f of 32 consecutive quantized weights (64 with AVX-512), one weight per
// byte. The first weight has index 32*run in its block.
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

// nibbles emits code that expands the 16 bytes at offset into 32 four-bit weights, one per byte: first the low
// nibbles, then the high nibbles. With AVX-512 it also expands the next 32 weights, which are stored at offset+apart.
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

// fifth emits code that completes 5-bit quantized weights (Q5_0 and Q5_1). Each byte of v holds a weight's low four
// bits. The fifth bits come from the 32-bit word at byte offset of the weight block, one bit per weight.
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

// levels emits a table lookup for the IQ4 formats and MXFP4. It replaces the 4-bit index in each byte of v with the
// 8-bit weight value that the index stands for.
func (r *decoder) levels(v reg.VecVirtual) reg.VecVirtual {
	levels, _ := r.t.Levels()
	VPSHUFB(v, r.loaded(func(lane int) (word int) {
		for i := range 4 {
			word |= int(uint8(levels[lane%4*4+i])) << (8 * i)
		}
		if r.vnni {
			word ^= 0x80808080
		}
		return word
	}), v)
	return v
}

// integers emits code that decodes 32 quantized weights (64 with AVX-512) to one byte each, starting at weight 32*run
// of the current block. The bytes include the format's zero point, so they are unsigned. The exception is 8-bit
// weights without VNNI, which stay signed.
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
	case kernel.IQ4NL, kernel.MXFP4:
		return r.levels(r.nibbles(r.Bytes-16, r.Bytes))
	case kernel.Q80:
		v := r.vector()
		VMOVUPS(r.at(2), v.AsY())
		if r.wide {
			VINSERTI64X4(U8(1), r.at(2+r.Bytes), v, v)
		}
		if r.vnni {
			r.op(VPXOR, VPXORD, r.constant(eachByte(128)), v, v)
		}
		return v
	}
	v = r.nibbles(r.Bytes-16, r.Bytes)
	if r.t == kernel.Q50 || r.t == kernel.Q51 {
		r.fifth(r.Bytes-20, v)
	}
	return v
}

// half emits code that converts the float16 at byte offset of the current weight block to float32 and copies it to
// eight SIMD lanes. If a block has only 32 weights, AVX-512 decodes two blocks at once, so the upper eight lanes get
// the value from the second block.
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

// bits emits code that loads the 32-bit word at byte offset of the current weight block into a general-purpose
// register. The word is rotated right by shift bits, and each of its bytes is ANDed with mask.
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

// expandBytes emits code that zero-extends eight bytes into eight 32-bit SIMD lanes. Registers low and high supply
// four bytes each.
func (r *decoder) expandBytes(low, high reg.GPVirtual) reg.VecVirtual {
	v := r.vector()
	SHLQ(U8(32), high)
	VMOVQ(orWords(low, high), v.AsX())
	VPMOVZXBD(v.AsX(), v.AsY())
	return v
}

// times emits code that computes float32(v - less) * d for the eight integers in v. Here d is the float16 scale
// factor at byte offset of the current weight block.
func (r *decoder) times(v reg.VecVirtual, less, offset int) reg.VecVirtual {
	if less != 0 {
		VPSUBD(r.table(all(less)), v.AsY(), v.AsY())
	}
	VCVTDQ2PS(v.AsY(), v.AsY())
	VMULPS(r.half(offset).AsY(), v.AsY(), v.AsY())
	return v
}

// powerOfTwo emits code that replaces the exponent e of an MXFP4 block in each SIMD lane with the float32 2^(e-128).
func (r *decoder) powerOfTwo(e reg.VecVirtual) reg.VecVirtual {
	subnormal := r.vector()
	VPADDD(r.constant(all(1)), e, subnormal)
	VPSLLD(U8(21), subnormal, subnormal)
	VPSUBD(r.constant(all(1)), e, e)
	VPSLLD(U8(23), e, e)
	VPMAXSD(subnormal, e, e)
	return e
}

// scales emits code that loads the dequantization parameters of the current weight block. A weight equals
// scale*integer - minimum; minimum is nil for formats that use a fixed zero point instead.
//
// A 256-weight block is divided into quantization groups of 16 or 32 weights, each with its own parameters. SIMD lane
// i then gets the parameters of group g+i, for i from 0 to 7. A 32-weight block has only one scale and minimum, which
// are copied to all eight lanes.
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
	case kernel.MXFP4:
		v := r.vector()
		VPBROADCASTD(r.at(0), v)
		if r.wide {
			VPBROADCASTD(r.at(r.Bytes), reg.K1, v)
		}
		r.op(VPAND, VPANDD, r.constant(all(255)), v, v)
		return r.powerOfTwo(v), nil
	case kernel.Q41, kernel.Q51:
		minimum = r.half(2)
		VXORPS(r.constant(all(1<<31)), minimum, minimum)
	}
	return r.half(0), minimum
}

// block emits code that decodes one block of quantized weights, one vector register at a time. For each vector it
// calls use, which emits the code that consumes it. The vector ints holds one weight per byte, starting at weight
// 32*run. Each 32-bit lane of scale and minimum dequantizes the four weights in the same lane of ints.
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
