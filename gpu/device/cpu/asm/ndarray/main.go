// Command ndarray generates the AVX2 primitives of package ndarray with avo.
package main

import (
	"fmt"
	"math"

	. "github.com/mmcloughlin/avo/build"
	. "github.com/mmcloughlin/avo/operand"
	"github.com/mmcloughlin/avo/reg"
)

func main() {
	ConstraintExpr("amd64")
	g := generator{constants: map[uint64]Mem{}}
	for _, p := range []precision{g.singles(), g.doubles()} {
		g.floatPrimitives(p)
		g.transforms(p)
	}
	g.integerPrimitives()
	g.conversions()
	g.doublePrimitives()
	g.multiplyTile()
	copyLines()
	Generate()
}

type (
	vec         = reg.VecVirtual
	instruction = func(...Op)
)

// A generator emits each constant once, as a whole vector.
type generator struct{ constants map[uint64]Mem }

func (g generator) quadword(bits uint64) Mem {
	if _, ok := g.constants[bits]; !ok {
		g.constants[bits] = GLOBL(fmt.Sprintf("repeated%016x", bits), RODATA|NOPTR)
		for i := range 4 {
			DATA(8*i, U64(bits))
		}
	}
	return g.constants[bits]
}

func (g generator) word(bits uint32) Mem { return g.quadword(uint64(bits)<<32 | uint64(bits)) }
func (g generator) double(x float64) Mem { return g.quadword(math.Float64bits(x)) }

// A precision holds the instructions for one type of floats.
type precision struct {
	name                         string
	size                         int
	add, sub, mul, div, min, max instruction
	compare, blend               instruction
	fma213, fma231, fms231       instruction
	broadcast                    func(from, to Op)
	nan                          Mem
}

func (g generator) singles() precision {
	return precision{
		"F32", 4, VADDPS, VSUBPS, VMULPS, VDIVPS, VMINPS, VMAXPS, VCMPPS, func(o ...Op) { VBLENDVPS(o[0], o[1], o[2], o[3]) },
		VFMADD213PS, VFMADD231PS, VFMSUB231PS, func(from, to Op) { VBROADCASTSS(from, to) }, g.word(0x7fc00000),
	}
}

func (g generator) doubles() precision {
	return precision{
		"F64", 8, VADDPD, VSUBPD, VMULPD, VDIVPD, VMINPD, VMAXPD, VCMPPD, func(o ...Op) { VBLENDVPD(o[0], o[1], o[2], o[3]) },
		VFMADD213PD, VFMADD231PD, VFMSUB231PD, func(from, to Op) { VBROADCASTSD(from, to) },
		g.quadword(0x7ff8000000000000),
	}
}

// These are predicates of VCMPPS and VCMPPD.
const (
	equal = iota
	less
	lessOrEqual
	unordered
	notEqual
)

// canonical returns x with the canonical NaN.
func (p precision) canonical(x vec) vec {
	return result(p.blend, result(p.compare, Imm(unordered), x, x), p.nan, x)
}

// result emits an instruction whose destination is a new register.
func result(emit instruction, operands ...Op) vec {
	r := YMM()
	emit(append(operands, r)...)
	return r
}

// half is like result for a register of 16 bytes.
func half(emit instruction, operands ...Op) vec {
	r := XMM()
	emit(append(operands, r)...)
	return r
}

func load(m Mem) vec { return result(VMOVUPS, m) }

// These functions adapt the instructions that avo gives a fixed number of operands.
func and(o ...Op)     { VPAND(o[0], o[1], o[2]) }
func andNot(o ...Op)  { VPANDN(o[0], o[1], o[2]) }
func or(o ...Op)      { VPOR(o[0], o[1], o[2]) }
func xor(o ...Op)     { VPXOR(o[0], o[1], o[2]) }
func blend64(o ...Op) { VBLENDVPD(o[0], o[1], o[2], o[3]) }
func blend32(o ...Op) { VBLENDVPS(o[0], o[1], o[2], o[3]) }
func upperHalf(x vec) vec {
	r := XMM()
	VEXTRACTF128(Imm(1), x, r)
	return r
}

func function(name, signature string) {
	TEXT(name, NOSPLIT, signature)
	Pragma("noescape")
}

func parameter(name string) reg.Register { return Load(Param(name), GP64()) }

// countDown emits a loop that runs until count, which must be positive, has gone down to zero or below.
func countDown(label string, count reg.Register, by uint64, body func()) {
	Label(label)
	body()
	SUBQ(Imm(by), count)
	JG(LabelRef(label))
}

func copyOf(r reg.Register) reg.Register {
	c := GP64()
	MOVQ(r, c)
	return c
}

func finish() {
	VZEROUPPER()
	RET()
}
