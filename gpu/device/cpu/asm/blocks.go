package main

import (
	. "github.com/mmcloughlin/avo/build"
	. "github.com/mmcloughlin/avo/operand"
	"github.com/mmcloughlin/avo/reg"
)

// blocks emits the GEMV kernels that multiply one row of 8-bit quantized activations (Q8) by rows of 8-bit or 4-bit
// quantized weights (Q8 or Q4). The kernels read the weights in place, without repacking them.
func blocks() {
	dotBlocks("dotQ8", 36, widened(func(b Mem, lo, hi reg.VecVirtual) {
		VPMOVSXBW(b, lo)
		VPMOVSXBW(b.Offset(16), hi)
	}))
	half, eight := constant("nibbles", 0x0f0f0f0f), constant("eights", 0x08080808)
	dotBlocks("dotQ4", 20, widened(func(b Mem, lo, hi reg.VecVirtual) {
		x, y := XMM(), XMM()
		VMOVDQU(b, x)
		VPSRLW(Imm(4), x, y)
		VPAND(half, x, x)
		VPAND(half, y, y)
		VPSUBB(eight, x, x)
		VPSUBB(eight, y, y)
		VPMOVSXBW(x, lo)
		VPMOVSXBW(y, hi)
	}))
	order := GLOBL("pairs", RODATA|NOPTR)
	for i := range 16 {
		DATA(2*i, U16(uint16(i/2+i%2*8)))
	}
	sign := constant("signs", 0x80808080)
	dotBlocks("dotQ8VNNI", 36, vnniDot(order, sign, func(b Mem, turn, v reg.VecVirtual) {
		VPERMW(b, turn, v)
		VPXOR(sign, v, v)
	}))
	dotBlocks("dotQ4VNNI", 20, vnniDot(order, eight, func(b Mem, _, v reg.VecVirtual) {
		t := YMM()
		VPMOVZXWD(b, v)
		VPSLLD(Imm(12), v, t)
		VPTERNLOGD(Imm(0xa8), half, t, v) // (v | t) & half
	}))
}

// A blockDot emits code for the integer dot product of two blocks of 32 quantized values. The take function loads the
// block of activations. The sum function multiplies it by a block of weights, giving eight int32 partial sums.
type blockDot struct {
	take func(a Mem)
	sum  func(b Mem, to reg.VecVirtual)
}

// widened returns a dot product emitter for CPUs without VNNI. The emitted code widens the quantized integers to 16
// bits before it multiplies them.
func widened(load func(b Mem, lo, hi reg.VecVirtual)) func() blockDot {
	return func() blockDot {
		alo, ahi, hi := YMM(), YMM(), YMM()
		return blockDot{
			take: func(a Mem) {
				VPMOVSXBW(a, alo)
				VPMOVSXBW(a.Offset(16), ahi)
			},
			sum: func(b Mem, to reg.VecVirtual) {
				load(b, to, hi)
				VPMADDWD(alo, to, to)
				VPMADDWD(ahi, hi, hi)
				VPADDD(hi, to, to)
			},
		}
	}
}

// vnniDot returns a dot product emitter that uses the VNNI instruction VPDPBUSD, which adds four byte products to
// each int32 sum. The 32 input bytes are permuted so that each sum gets elements i, i+1, i+16 and i+17.
//
// VPDPBUSD needs unsigned weights, so load must return each weight plus the constant in excess. The sums start at a
// negative value that cancels this constant.
func vnniDot(order, excess Mem, load func(b Mem, turn, v reg.VecVirtual)) func() blockDot {
	return func() blockDot {
		turn, x, less, v := YMM(), YMM(), YMM(), YMM()
		VMOVDQU(order, turn)
		return blockDot{
			take: func(a Mem) {
				t := YMM()
				VPERMW(a, turn, x)
				VMOVDQU(excess, v)
				VPXOR(t, t, t)
				VPXOR(less, less, less)
				VPDPBUSD(x, v, t)
				VPSUBD(t, less, less)
			},
			sum: func(b Mem, to reg.VecVirtual) {
				load(b, turn, v)
				VMOVDQA(less, to)
				VPDPBUSD(x, v, to)
			},
		}
	}
}

func dotBlocks(name string, size int, begin func() blockDot) {
	function(name, "func(n, blocks int, a, b *uint32, sums *float32)")
	Doc(name + " sets n sums to the dot products of one row of Q8 blocks with n rows of b.")
	n, blocks := Load(Param("n"), GP64()), Load(Param("blocks"), GP64())
	a, b, sums := Load(Param("a"), GP64()), Load(Param("b"), GP64()), Load(Param("sums"), GP64())
	stride, x, left, ahead := GP64(), GP64(), GP64(), GP64()
	acc := []reg.VecVirtual{YMM(), YMM(), YMM(), YMM()}
	scale, v, f, ints := YMM(), YMM(), YMM(), begin()
	IMUL3Q(Imm(uint64(size)), blocks, stride)
	stride3 := GP64()
	LEAQ(Mem{Base: stride, Index: stride, Scale: 2}, stride3)
	// Set the prefetch distance to four rows of the weight matrix, but at least 4096 bytes.
	MOVQ(stride, ahead)
	SHLQ(Imm(2), ahead)
	MOVQ(U32(4096), x)
	CMPQ(ahead, x)
	CMOVQLT(x, ahead)
	// rows emits a loop that computes one dot product for each weight row whose address is given. Processing several
	// rows at once hides the latency of the fused multiply-add (FMA) instruction.
	rows := func(label string, at ...Mem) {
		acc := acc[:len(at)]
		for _, r := range acc {
			VXORPS(r, r, r)
		}
		MOVQ(a, x)
		MOVQ(blocks, left)
		Label(label + "block")
		if len(at) > 1 {
			for line := range (len(at)*size + 63) / 64 {
				PREFETCHT1(Mem{Base: b, Index: ahead, Scale: 1, Disp: 64 * line})
			}
			ADDQ(U32(uint32((len(at)-1)*size)), ahead)
		}
		VBROADCASTSS(Mem{Base: x}, scale)
		ints.take(Mem{Base: x, Disp: 4})
		for i, m := range at {
			ints.sum(m.Offset(4), v)
			VBROADCASTSS(m, f)
			VMULPS(scale, f, f)
			VCVTDQ2PS(v, v)
			VFMADD231PS(f, v, acc[i])
		}
		ADDQ(Imm(uint64(size)), b)
		ADDQ(Imm(36), x)
		DECQ(left)
		JNZ(LabelRef(label + "block"))
	}
	byFours(n, sums, func() {
		rows("four", Mem{Base: b}, Mem{Base: b, Index: stride, Scale: 1}, Mem{Base: b, Index: stride, Scale: 2},
			Mem{Base: b, Index: stride3, Scale: 1})
		ADDQ(stride3, b)
		SUBQ(stride3, ahead)
		fold8x4(acc, v.AsX())
		VMOVUPS(acc[0].AsX(), Mem{Base: sums})
	}, func() {
		rows("one", Mem{Base: b})
		fold8(acc[0], v)
		VMOVSS(acc[0].AsX(), Mem{Base: sums})
	})
}

// fold8x4 emits code that sums the eight float32 values in each of the four registers v[0] to v[3]. The four totals
// end up in the first four SIMD lanes of v[0]. Register t is scratch.
func fold8x4(v []reg.VecVirtual, t reg.Register) {
	for _, r := range v {
		VEXTRACTF128(Imm(1), r, t)
		VADDPS(t, r.AsX(), r.AsX())
	}
	for i := 0; i < 4; i += 2 {
		x, y := v[i].AsX(), v[i+1].AsX()
		VUNPCKLPD(y, x, t)
		VUNPCKHPD(y, x, x)
		VADDPS(x, t, x)
	}
	x, y := v[0].AsX(), v[2].AsX()
	VSHUFPS(Imm(0x88), y, x, t)
	VSHUFPS(Imm(0xdd), y, x, x)
	VADDPS(x, t, x)
}
