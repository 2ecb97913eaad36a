package main

import (
	. "github.com/mmcloughlin/avo/build"
	. "github.com/mmcloughlin/avo/operand"
	"github.com/mmcloughlin/avo/reg"
)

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
