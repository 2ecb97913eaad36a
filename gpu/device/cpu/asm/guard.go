package main

import (
	"fmt"
	"math"

	. "github.com/mmcloughlin/avo/build"
	. "github.com/mmcloughlin/avo/operand"
	"github.com/mmcloughlin/avo/reg"
)

func balanceLines(w simdWidth) {
	const terms, lines = 64, 16
	function(w.name, "func(to, from *float32, stride int, factors *float32, resolved *int32)")
	Doc(fmt.Sprintf("%s is balanceBlock for %d adjacent lines.", w.name, w.bytes/4))
	to, from, stride, factors := word("to"), word("from"), inBytes("stride"), word("factors")
	float := func(name string, v float32) Mem { return w.all(name, math.Float32bits(v)) }

	zero, seen := w.zero(), w.zero()
	squares := [4]reg.VecVirtual{w.zero(), w.zero(), w.zero(), w.zero()}
	for i := range terms {
		x, v := w.load(at(from, 0)), w.vector()
		if w.isWide() {
			isNonzero := K()
			VCMPPS(Imm(notEqual), zero, x, isNonzero)
			VMULPS_BCST_Z(at(factors, i), x, isNonzero, v)
		} else {
			VBROADCASTSS(at(factors, i), v)
			VMULPS(x, v, v)
			VCMPPS(Imm(notEqual), zero, x, x)
			VANDPS(x, v, v)
		}
		VMOVUPS(v, at(to, i*lines))
		VORPS(v, seen, seen)
		VFMADD231PS(v, v, squares[i%4])
		ADDQ(stride, from)
	}
	limit, share := w.vector(), w.load(float("share", 0x1p-11))
	VADDPS(squares[1], squares[0], squares[0])
	VADDPS(squares[3], squares[2], squares[2])
	VADDPS(squares[2], squares[0], limit)
	VFMADD213PS(float("floor", 0x1p-110), share, limit)

	count, one := w.zero(), w.load(w.all("one", 1))
	for i := range terms {
		square := w.load(at(to, i*lines))
		VMULPS(square, square, square)
		if w.isWide() {
			isResolved := K()
			VCMPPS(Imm(lessThan), square, limit, isResolved)
			VPADDD(one, count, isResolved, count)
		} else {
			VCMPPS(Imm(lessThan), square, limit, square)
			VPSUBD(square, count, count)
		}
	}
	w.replaceIf(equalTo, seen, zero, w.all("all", terms), count)
	VMOVUPS(count, at(word("resolved"), 0))
	finish()
}
