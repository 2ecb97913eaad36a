package main

import (
	. "github.com/mmcloughlin/avo/build"
	. "github.com/mmcloughlin/avo/operand"
	"github.com/mmcloughlin/avo/reg"
)

// gemmWide emits the AVX-512 GEMM microkernel, which computes a 12×32 output tile. It reads two packed panels of each
// input matrix. The panels have the layout of the 6×16 AVX2 microkernel, so both kernels share the packing code.
func gemmWide() {
	const rows, panel = 12, 6
	function("gemm12x32", "func(k int, a, b, from *float32, fromStride int, to *float32, toStride int)")
	Doc("gemm12x32 is like gemm6x16 for a 12×32 tile. It reads two consecutive panels of A and", "two of B.")
	k, a, b := Load(Param("k"), GP64()), Load(Param("a"), GP64()), Load(Param("b"), GP64())
	from, stride := Load(Param("from"), GP64()), Load(Param("fromStride"), GP64())
	SHLQ(Imm(2), stride)
	line, low, right := GP64(), GP64(), GP64()
	MOVQ(from, line)
	for range rows {
		PREFETCHT0(Mem{Base: line})
		PREFETCHT0(Mem{Base: line, Disp: 64})
		ADDQ(stride, line)
	}
	IMUL3Q(Imm(panel*4), k, low)
	ADDQ(a, low)
	MOVQ(k, right)
	SHLQ(Imm(6), right)
	ADDQ(b, right)
	var acc [rows][2]reg.VecVirtual
	for i := range acc {
		for j := range acc[i] {
			acc[i][j] = ZMM()
			VPXORD(acc[i][j], acc[i][j], acc[i][j])
		}
	}
	bs, as := [2]reg.VecVirtual{ZMM(), ZMM()}, [2]reg.VecVirtual{ZMM(), ZMM()}
	loop(k, unroll, func(steps int) {
		for u := range steps {
			if steps > 1 {
				PREFETCHT0(Mem{Base: b, Disp: 64*u + 512})
				PREFETCHT0(Mem{Base: right, Disp: 64*u + 512})
			}
			VMOVUPS(at(b, u*16), bs[0])
			VMOVUPS(at(right, u*16), bs[1])
			for i := range acc {
				VBROADCASTSS(at([]reg.Register{a, low}[i/panel], u*panel+i%panel), as[i%2])
				for j, r := range acc[i] {
					VFMADD231PS(as[i%2], bs[j], r)
				}
			}
		}
		for _, p := range []reg.Register{a, low} {
			ADDQ(U32(uint32(steps*panel*4)), p)
		}
		for _, p := range []reg.Register{b, right} {
			ADDQ(U32(uint32(steps*64)), p)
		}
	})
	storeWide(acc[:], from, stride, bs[0])
	finish()
}

// storeWide emits the end of the AVX-512 GEMM microkernel, which stores output = input + acc for one tile. Register
// from points to the input tile, whose rows are stride bytes apart. Every NaN result is replaced by one fixed NaN bit
// pattern, which is loaded into register nan.
func storeWide(acc [][2]reg.VecVirtual, from, stride reg.Register, nan reg.VecVirtual) {
	to, toStride := Load(Param("to"), GP64()), Load(Param("toStride"), GP64())
	SHLQ(Imm(2), toStride)
	none := K()
	VBROADCASTSS(NewDataAddr(Symbol{Name: "nan", Static: true}, 0), nan)
	for i := range acc {
		for j, v := range acc[i] {
			VADDPS(at(from, j*16), v, v)
			VCMPPS(Imm(3), v, v, none)
			VMOVAPS(nan, none, v)
			VMOVUPS(v, at(to, j*16))
		}
		ADDQ(stride, from)
		ADDQ(toStride, to)
	}
}

type shuffleOp = func(ops ...Op)

func quarters(order uint64) shuffleOp {
	return func(ops ...Op) { VSHUFF32X4(append([]Op{Imm(order)}, ops...)...) }
}

// shuffled emits two shuffle instructions, lo and hi, that both read the registers v[i] and v[j]. In the returned
// array, entry i holds the result of lo and entry j the result of hi.
func shuffled(v [16]reg.VecVirtual, i, j int, lo, hi shuffleOp) [16]reg.VecVirtual {
	t := ZMM()
	lo(v[j], v[i], t)
	hi(v[j], v[i], v[j])
	v[i] = t
	return v
}

// transpose16 transposes a 16×16 matrix that is held in registers.
func transpose16(v [16]reg.VecVirtual) (columns [16]reg.VecVirtual) {
	for i := range 4 {
		v = shuffled(v, i, i+4, quarters(0x44), quarters(0xee))
		v = shuffled(v, i+8, i+12, quarters(0x44), quarters(0xee))
	}
	for i := 0; i < 16; i += 4 {
		v = shuffled(v, i, i+1, VUNPCKLPS, VUNPCKHPS)
		v = shuffled(v, i+2, i+3, VUNPCKLPS, VUNPCKHPS)
		v = shuffled(v, i, i+2, VUNPCKLPD, VUNPCKHPD)
		v = shuffled(v, i+1, i+3, VUNPCKLPD, VUNPCKHPD)
	}
	for i := range 8 {
		v = shuffled(v, i, i+8, quarters(0x88), quarters(0xdd))
	}
	for i := range columns { // The shuffles leave the matrix columns out of order, so reorder the registers.
		columns[i] = v[[4]int{0, 8, 4, 12}[i/4]+[4]int{0, 2, 1, 3}[i%4]]
	}
	return columns
}
