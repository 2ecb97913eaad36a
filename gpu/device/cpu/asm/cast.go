package main

import (
	. "github.com/mmcloughlin/avo/build"
	. "github.com/mmcloughlin/avo/operand"
)

// castKernels emits the conversions between int32 and float32.
func castKernels(c constants) {
	function("toFloat8", "func(n int, dst *float32, a *int32)")
	Doc("toFloat8 converts n integers, a multiple of 8.")
	n, dst, a := word("n"), word("dst"), word("a")
	each(n, func() { VMOVUPS(result(VCVTDQ2PS, at(a, 0)), at(dst, 0)) }, dst, a)
	finish()

	function("toInt8", "func(n int, dst *int32, a *float32)")
	Doc("toInt8 truncates n numbers, a multiple of 8, to the range of int32. NaN becomes zero.")
	n, dst, a = word("n"), word("dst"), word("a")
	limit := result(VMOVUPS, c.single(0x1p31))
	each(n, func() {
		x := result(VMOVUPS, at(a, 0))
		truncated := result(VCVTTPS2DQ, x) // It is the least int32 for every number out of range.
		VXORPS(result(VCMPPS, Imm(lessOrEqual), x, limit), truncated, truncated)
		VANDPS(result(VCMPPS, Imm(equalTo), x, x), truncated, truncated)
		VMOVUPS(truncated, at(dst, 0))
	}, dst, a)
	finish()
}
