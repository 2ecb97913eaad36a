package main

import (
	"math"

	. "github.com/mmcloughlin/avo/build"
	. "github.com/mmcloughlin/avo/operand"
	"github.com/mmcloughlin/avo/reg"
)

// winogradParams are the parameters of every transform. See tileGroup in package cpu for offsets and masks.
const winogradParams = "channels int, offsets *[8]int, masks *[8][2][8]int32, image *float32, wide, plane int, " +
	"matrices *float32, tiles, stride int"

// A winograd emits a transform of eight tiles, one in each lane, for several channels.
type winograd struct {
	offsets, masks  reg.Register
	image, matrices reg.Register
	wide, stride    reg.Register // in bytes
	spill           Mem          // holds 6 × 6 vectors between the two passes
	two, four       reg.VecVirtual
}

func winogradKernels() {
	function("winogradInput8", "func("+winogradParams+")")
	Doc("winogradInput8 writes the input transform of eight patches of each channel to the matrices.")
	eachChannel("input", (*winograd).input)
	for _, name := range []string{"winogradOutput8", "winogradOutputMasked8"} {
		function(name, "func("+winogradParams+", bias *float32, floor float32)")
		Doc(name + " writes eight tiles of each channel, plus its bias and at least floor, to the image.")
		bias := word("bias")
		eachChannel(name, func(w *winograd) {
			w.output(name, bias, name == "winogradOutputMasked8")
			ADDQ(Imm(4), bias)
		})
	}
}

func eachChannel(name string, body func(*winograd)) {
	Attributes(0) // The frame is too large for NOSPLIT.
	w := &winograd{offsets: word("offsets"), masks: word("masks"), image: word("image"), matrices: word("matrices"),
		wide: inBytes("wide"), stride: inBytes("stride"), spill: Mem{Base: GP64()},
		two: broadcast("two_"+name, math.Float32bits(2)), four: broadcast("four_"+name, math.Float32bits(4))}
	LEAQ(AllocLocal(37*32).Offset(31), w.spill.Base)
	ANDQ(I8(-32), w.spill.Base)
	channels := word("channels")
	Label("channel")
	body(w)
	ADDQ(inBytes("plane"), w.image)
	ADDQ(inBytes("tiles"), w.matrices)
	DECQ(channels)
	JNZ(LabelRef("channel"))
	finish()
}

// apply emits a three-operand instruction, and returns the new register that holds x op y.
func apply(op func(...Op), x, y Op) reg.VecVirtual {
	v := YMM()
	op(y, x, v)
	return v
}

// fused emits a 231 form of FMA without changing its addend.
func fused(op func(...Op), x, y, addend Op) reg.VecVirtual {
	v := YMM()
	VMOVAPS(addend, v)
	op(x, y, v)
	return v
}

func pickPairs(selector uint64, x, y reg.VecVirtual) reg.VecVirtual {
	v := YMM()
	VSHUFPS(Imm(selector), y, x, v)
	return v
}

// transposeHalves transposes the 4 × 4 matrix in each half of four vectors.
func transposeHalves(v []reg.VecVirtual) []reg.VecVirtual {
	low0, high0 := apply(VUNPCKLPS, v[0], v[1]), apply(VUNPCKHPS, v[0], v[1])
	low1, high1 := apply(VUNPCKLPS, v[2], v[3]), apply(VUNPCKHPS, v[2], v[3])
	return []reg.VecVirtual{
		pickPairs(0x44, low0, low1), pickPairs(0xee, low0, low1),
		pickPairs(0x44, high0, high1), pickPairs(0xee, high0, high1),
	}
}

// repeat emits a loop that runs body n times. The body receives 32 times the number of the iteration, which addresses
// a column of the spill area.
func repeat(label string, n uint64, body func(offset reg.Register)) {
	offset := GP64()
	XORQ(offset, offset)
	Label(label)
	body(offset)
	ADDQ(Imm(32), offset)
	CMPQ(offset, U32(32*n))
	JL(LabelRef(label))
}

// column emits code that calls do with the address of each of the six matrices in a column of the 6 × 6 grid, and then
// advances first to the next column.
func (w *winograd) column(first reg.Register, do func(i int, at Mem)) {
	at, step := copyOf(first), GP64()
	LEAQ(Mem{Base: w.stride, Index: w.stride, Scale: 2}, step)
	for i := range 6 {
		do(i, Mem{Base: at})
		LEAQ(Mem{Base: at, Index: step, Scale: 2}, at)
	}
	ADDQ(w.stride, first)
}

func copyOf(r reg.Register) reg.Register {
	c := GP64()
	MOVQ(r, c)
	return c
}

// locate returns the address of a lane's part of the row that starts at line, and emits its mask if one is wanted.
func (w *winograd) locate(line reg.Register, row, lane int, mask reg.Register) Mem {
	offset := GP64()
	MOVQ(Mem{Base: w.offsets, Disp: 8 * lane}, offset)
	if mask != nil {
		VBROADCASTSS(Mem{Base: w.masks, Disp: 64*lane + 4*row}, mask)
		VANDPS(Mem{Base: w.masks, Disp: 64*lane + 32}, mask, mask)
	}
	return Mem{Base: line, Index: offset, Scale: 4}
}

// loadRow returns the six elements in a row of the patches.
func (w *winograd) loadRow(line reg.Register, row int) []reg.VecVirtual {
	var left, right []reg.VecVirtual
	for lane := range 4 {
		pair := []reg.VecVirtual{YMM(), YMM()}
		for half, v := range pair {
			VMASKMOVPS(w.locate(line, row, lane+4*half, v), v, v)
		}
		left, right = append(left, YMM()), append(right, pair[0])
		VINSERTF128(Imm(1), pair[1].AsX(), pair[0], left[lane])
		VPERM2F128(Imm(0x31), pair[1], pair[0], pair[0])
	}
	low0, low1 := apply(VUNPCKLPS, right[0], right[1]), apply(VUNPCKLPS, right[2], right[3])
	return append(transposeHalves(left), pickPairs(0x44, low0, low1), pickPairs(0xee, low0, low1))
}

func (w *winograd) inputTransform(d []reg.VecVirtual) []reg.VecVirtual {
	r, s := apply(VSUBPS, d[4], d[2]), apply(VSUBPS, d[3], d[1])
	first := fused(VFMADD231PS, w.four, apply(VSUBPS, d[0], d[2]), r)
	last := fused(VFNMADD231PS, w.four, s, apply(VSUBPS, d[5], d[3]))
	p, q := fused(VFNMADD231PS, w.four, d[2], d[4]), fused(VFNMADD231PS, w.four, d[1], d[3])
	return []reg.VecVirtual{first, apply(VADDPS, p, q), apply(VSUBPS, p, q),
		fused(VFMADD231PS, w.two, s, r), fused(VFNMADD231PS, w.two, s, r), last}
}

// spilled returns the address of element (i, j) of the spill area. A register, if given, adds a byte offset.
func (w *winograd) spilled(i, j int, offset reg.Register) Mem {
	m := w.spill.Offset(32 * (6*i + j))
	if offset != nil {
		m = m.Idx(offset, 1)
	}
	return m
}

func loadSix(at func(i int) Mem) []reg.VecVirtual {
	v := make([]reg.VecVirtual, 6)
	for i := range v {
		v[i] = YMM()
		VMOVUPS(at(i), v[i])
	}
	return v
}

func (w *winograd) input() {
	line := copyOf(w.image)
	for i := range 6 {
		for j, v := range w.inputTransform(w.loadRow(line, i)) {
			VMOVUPS(v, w.spilled(i, j, nil))
		}
		ADDQ(w.wide, line)
	}
	nan, first := broadcast("nan_input", 0x7fc00000), copyOf(w.matrices)
	repeat("column", 6, func(j reg.Register) {
		v := w.inputTransform(loadSix(func(i int) Mem { return w.spilled(i, 0, j) }))
		w.column(first, func(i int, to Mem) {
			canonNaN(nan, v[i])
			PREFETCHT0(to.Offset(128))
			VMOVUPS(v[i], to)
		})
	})
}

func (w *winograd) outputTransform(m []reg.VecVirtual) []reg.VecVirtual {
	p, q := apply(VADDPS, m[1], m[2]), apply(VSUBPS, m[1], m[2])
	r, s := apply(VADDPS, m[3], m[4]), apply(VSUBPS, m[3], m[4])
	last := apply(VADDPS, fused(VFMADD231PS, apply(VADDPS, w.four, w.four), s, q), m[5])
	return []reg.VecVirtual{
		apply(VADDPS, apply(VADDPS, m[0], p), r), fused(VFMADD231PS, w.two, s, q), fused(VFMADD231PS, w.four, r, p), last,
	}
}

func (w *winograd) output(name string, biases reg.Register, masked bool) {
	first := copyOf(w.matrices)
	repeat("column", 6, func(j reg.Register) {
		var m []reg.VecVirtual
		w.column(first, func(i int, from Mem) {
			m = append(m, YMM())
			PREFETCHT0(from.Offset(128))
			VMOVUPS(from, m[i])
		})
		for i, v := range w.outputTransform(m) {
			VMOVUPS(v, w.spilled(i, 0, j))
		}
	})
	nan, floor, bias, line := broadcast("nan_"+name, 0x7fc00000), scalar("floor"), YMM(), copyOf(w.image)
	VBROADCASTSS(Mem{Base: biases}, bias)
	for i := range 4 {
		row := w.outputTransform(loadSix(func(j int) Mem { return w.spilled(i, j, nil) }))
		for _, v := range row {
			VADDPS(bias, v, v)
			isNaN := YMM()
			VCMPPS(Imm(3), v, v, isNaN)
			VMAXPS(floor, v, v) // In this order, a floor of +0 replaces -0.
			VBLENDVPS(isNaN, nan, v, v)
		}
		for lane, v := range transposeHalves(row) {
			w.storeRow(line, i, lane, v, masked)
			VEXTRACTF128(Imm(1), v, v.AsX())
			w.storeRow(line, i, lane+4, v, masked)
		}
		ADDQ(w.wide, line)
	}
}

// storeRow stores the low half of v as a row of one tile.
func (w *winograd) storeRow(line reg.Register, row, lane int, v reg.VecVirtual, masked bool) {
	if !masked {
		VMOVUPS(v.AsX(), w.locate(line, row, lane, nil))
		return
	}
	mask := XMM()
	VMASKMOVPS(v.AsX(), mask, w.locate(line, row, lane, mask))
}
