package main

import (
	. "github.com/mmcloughlin/avo/build"
	. "github.com/mmcloughlin/avo/operand"
	"github.com/mmcloughlin/avo/reg"
)

// blocks emits the kernels that multiply one Q8 row of A by Q8 or Q4 rows of B, without packing.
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

// A blockDot emits code for the integer dot product of two quantized blocks, as eight partial sums. Its first
// function loads a block of A. Its second multiplies that block by a block of B.
type blockDot struct {
	take func(a Mem)
	sum  func(b Mem, to reg.VecVirtual)
}

// widened returns a blockDot that sign-extends the elements to 16 bits before multiplying.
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

// vnniDot returns a blockDot that uses VPDPBUSD, which adds four byte products to each sum. The elements are permuted
// so that each sum gets elements i, i+1, i+16 and i+17. The instruction needs the elements of B to be unsigned, so
// the callback adds a constant offset when it loads them. The sums are initialised with a negative value that cancels
// this offset.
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
	// Prefetch four rows ahead, or one page if that is more.
	MOVQ(stride, ahead)
	SHLQ(Imm(2), ahead)
	MOVQ(U32(4096), x)
	CMPQ(ahead, x)
	CMOVQLT(x, ahead)
	// This helper emits a loop that processes several rows at once, because a single accumulator would be limited by
	// FMA latency.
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

// fold8x4 applies fold8 to four vectors at once and leaves the sums in the first four lanes of v[0].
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
