package main

import (
	"fmt"

	. "github.com/mmcloughlin/avo/build"
	. "github.com/mmcloughlin/avo/operand"
	"github.com/mmcloughlin/avo/reg"
)

// gemmDirect emits an AVX2 GEMM microkernel for 16 columns and the given number of rows. Unlike gemm6x16, it reads the
// rows of A where they are, which saves packing them.
func gemmDirect(rows int) {
	const wide = 2
	name := fmt.Sprintf("direct%dx16", rows)
	function(name, "func(k int, a *float32, aStride int, b, from *float32, fromStride int, to *float32, toStride int, "+
		"ahead *float32, aheadStride int)")
	Doc(name+" is like gemm6x16, but reads rows of A that are aStride elements apart. For every four",
		"steps of k it prefetches one address, starting at ahead and advancing by aheadStride elements.")
	bytes := func(param string) reg.Register {
		r := Load(Param(param), GP64())
		SHLQ(Imm(2), r)
		return r
	}
	k, a, stride, b := Load(Param("k"), GP64()), Load(Param("a"), GP64()), bytes("aStride"), Load(Param("b"), GP64())
	ahead, aheadStride := Load(Param("ahead"), GP64()), bytes("aheadStride")
	line, toStride := Load(Param("to"), GP64()), bytes("toStride")
	for range rows {
		PREFETCHT0(Mem{Base: line})
		PREFETCHT0(Mem{Base: line, Disp: 60})
		ADDQ(toStride, line)
	}
	// Two pointers with three rows each address all rows without further arithmetic.
	bases := []reg.Register{a, GP64()}
	LEAQ(Mem{Base: a, Index: stride, Scale: 2}, bases[1])
	ADDQ(stride, bases[1])
	acc := zeros(rows * wide)
	bs, as := []reg.VecVirtual{YMM(), YMM()}, []reg.VecVirtual{YMM(), YMM()}
	loop(k, unroll, func(steps int) {
		if steps > 1 {
			PREFETCHT1(Mem{Base: ahead})
			ADDQ(aheadStride, ahead)
		}
		for u := range steps {
			for j, r := range bs {
				VMOVUPS(at(b, (u*wide+j)*8), r)
			}
			for i := range rows {
				element := at(bases[i/3], u)
				if i%3 > 0 {
					element.Index, element.Scale = stride, uint8(i%3)
				}
				VBROADCASTSS(element, as[i%2])
				for j, r := range bs {
					VFMADD231PS(as[i%2], r, acc[i*wide+j])
				}
			}
		}
		for _, base := range bases {
			ADDQ(U32(uint32(steps*4)), base)
		}
		ADDQ(U32(uint32(steps*wide*32)), b)
	})
	from, fromStride, to := Load(Param("from"), GP64()), bytes("fromStride"), Load(Param("to"), GP64())
	nan := broadcast("nan_"+name, 0x7fc00000)
	for i, v := range acc {
		VADDPS(at(from, i%wide*8), v, v)
		canonNaN(nan, v)
		if VMOVUPS(v, at(to, i%wide*8)); i%wide == wide-1 {
			ADDQ(fromStride, from)
			ADDQ(toStride, to)
		}
	}
	finish()
}

// evens emits the copy that a convolution with a stride of 2 needs.
func evens() {
	function("evens8", "func(n int, dst, src *float32)")
	Doc("evens8 sets n elements, a multiple of 8, to every other one of 2·n elements.")
	n, dst, src := Load(Param("n"), GP64()), Load(Param("dst"), GP64()), Load(Param("src"), GP64())
	v := YMM()
	each(n, func() {
		VMOVUPS(at(src, 0), v)
		VSHUFPS(Imm(0x88), at(src, 8), v, v)
		VPERMPD(Imm(0xd8), v, v)
		VMOVUPS(v, at(dst, 0))
	}, dst, src, src)
	finish()
}
