package main

import (
	"fmt"

	. "github.com/mmcloughlin/avo/build"
	. "github.com/mmcloughlin/avo/operand"
	"github.com/mmcloughlin/avo/reg"
)

// These are more predicates of VCMPPS.
const (
	lessOrEqual = 2
	notEqual    = 4 // also holds for NaN
)

// An accumulator emits the interpreter of the steps in expression_amd64.go, for one instruction set.
type accumulator struct {
	constants
	simdWidth
	// These registers hold the address of the table of values, that of the current step, and the current vector's index.
	values, step, position reg.Register
}

// A stepEmitter emits one step for all registers of the accumulator.
type stepEmitter func(acc []reg.VecVirtual)

func accumulatorKernels(c constants) {
	(&accumulator{constants: c, simdWidth: simdWidth{bytes: 32, vector: YMM}}).interpreter("runSteps8", 12, 4, 1)
	(&accumulator{constants: c, simdWidth: simdWidth{bytes: 64, vector: ZMM}}).interpreter("runSteps16", 16, 4, 1)
}

// interpreter emits a loop for each size of the accumulator, in registers. The smaller ones take the remainder.
func (m *accumulator) interpreter(name string, sizes ...int) {
	function(name, "func(vectors int, steps *[3]uint8, values *[2]int)")
	Doc(name + " runs steps up to the first stepEnd, on so many vectors of each value.")
	vectors, steps := word("vectors"), word("steps")
	m.values, m.step, m.position = word("values"), GP64(), GP64()
	XORQ(m.position, m.position)
	for _, size := range sizes {
		label := func(name string) string { return fmt.Sprint(name, size) }
		acc := make([]reg.VecVirtual, size)
		for i := range acc {
			acc[i] = m.zero()
		}
		Label(label("block"))
		CMPQ(vectors, Imm(uint64(size)))
		JL(LabelRef(label("done")))
		LEAQ(Mem{Base: steps, Disp: -stepSize}, m.step)
		Label(label("next"))
		opcode := GP32()
		ADDQ(Imm(stepSize), m.step)
		MOVBLZX(Mem{Base: m.step}, opcode)
		end := func([]reg.VecVirtual) {
			ADDQ(Imm(uint64(size)), m.position)
			SUBQ(Imm(uint64(size)), vectors)
		}
		emitters := append([]stepEmitter{end}, m.emitters()...)
		dispatch(opcode, 0, len(emitters), label("step"), func(i int) {
			emitters[i](acc)
			if i == 0 {
				JMP(LabelRef(label("block")))
			} else {
				JMP(LabelRef(label("next")))
			}
		})
		Label(label("done"))
	}
	finish()
}

const stepSize = 3 // bytes

// dispatch emits a binary search for the opcodes from low up to high, because Go's assembler has no jump tables. Each
// block runs the same steps, so the CPU predicts the branches.
func dispatch(opcode reg.Register, low, high int, prefix string, emit func(opcode int)) {
	if high-low == 1 {
		emit(low)
		return
	}
	middle := (low + high) / 2
	upper := fmt.Sprint(prefix, "from", middle)
	CMPL(opcode, Imm(uint64(middle)))
	JGE(LabelRef(upper))
	dispatch(opcode, low, middle, prefix, emit)
	Label(upper)
	dispatch(opcode, middle, high, prefix, emit)
}

// emitters returns the steps after stepEnd, in the order of their opcodes.
func (m *accumulator) emitters() []stepEmitter {
	arithmetic := func(op func(...Op)) binaryEmitter {
		return func(x, y, dst reg.VecVirtual) { op(y, x, dst) }
	}
	all := []stepEmitter{m.load, m.store, m.storeCanonical, m.choose, m.prefetch}
	for _, f := range []binaryEmitter{
		arithmetic(VADDPS), arithmetic(VSUBPS), arithmetic(VMULPS), arithmetic(VDIVPS), m.extreme(VMINPS),
		m.extreme(VMAXPS), m.compare(equalTo), m.compare(notEqual), m.compare(lessThan), m.compare(lessOrEqual),
	} {
		all = append(all, m.binary(f), m.binary(func(x, y, dst reg.VecVirtual) { f(y, x, dst) }))
	}
	square := func(x reg.VecVirtual) { VMULPS(x, x, x) }
	sqrt := func(x reg.VecVirtual) { VSQRTPS(x, x) }
	return append(all, m.bitwise(VXORPS, 1<<31), m.bitwise(VANDPS, 1<<31-1), unary(square), unary(sqrt),
		m.round(downwards), m.round(upwards), m.round(toNearest))
}

func (m *accumulator) repeat(word Mem) reg.VecVirtual {
	v := m.vector()
	VBROADCASTSS(word, v)
	return v
}

// operand returns the addresses of the vectors of the step's first or second value. They must be asked for in order.
func (m *accumulator) operand(which int) func(i int) Mem {
	address, stride, triple := GP64(), GP64(), GP64()
	MOVBQZX(Mem{Base: m.step, Disp: 1 + which}, triple)
	SHLQ(Imm(4), triple)
	entry := Mem{Base: m.values, Index: triple, Scale: 1}
	MOVQ(entry.Offset(8), stride)
	MOVQ(stride, address)
	IMULQ(m.position, address)
	ADDQ(entry, address)
	LEAQ(Mem{Base: stride, Index: stride, Scale: 2}, triple)
	return func(i int) Mem {
		if i > 0 && i%4 == 0 {
			LEAQ(Mem{Base: address, Index: stride, Scale: 4}, address)
		}
		return [...]Mem{
			{Base: address}, {Base: address, Index: stride, Scale: 1}, {Base: address, Index: stride, Scale: 2},
			{Base: address, Index: triple, Scale: 1},
		}[i%4]
	}
}

func (m *accumulator) load(acc []reg.VecVirtual) {
	from := m.operand(0)
	for i, x := range acc {
		VMOVUPS(from(i), x)
	}
}

func (m *accumulator) store(acc []reg.VecVirtual) {
	to := m.operand(0)
	for i, x := range acc {
		VMOVUPS(x, to(i))
	}
}

func (m *accumulator) prefetch(acc []reg.VecVirtual) {
	const ahead = 2048 // bytes
	from := m.operand(0)
	for i := range acc {
		address := from(i)
		if m.isWide() || i%2 == 0 {
			PREFETCHT0(address.Offset(ahead))
		}
	}
}

func (m *accumulator) storeCanonical(acc []reg.VecVirtual) {
	nan := m.repeat(m.word(0x7fc00000))
	for _, x := range acc {
		m.replaceIf(unordered, x, x, nan, x)
	}
	m.store(acc)
}

func (m *accumulator) choose(acc []reg.VecVirtual) {
	condition, yes, zero := m.operand(0), m.operand(1), m.zero()
	for i, x := range acc {
		m.replaceIf(notEqual, zero, condition(i), yes(i), x)
	}
}

// A binaryEmitter emits dst = f(x, y), where dst is one of the operands.
type binaryEmitter func(x, y, dst reg.VecVirtual)

func (m *accumulator) binary(f binaryEmitter) stepEmitter {
	return func(acc []reg.VecVirtual) {
		second := m.operand(0)
		for i, x := range acc {
			y := m.vector()
			VMOVUPS(second(i), y)
			f(x, y, x)
		}
	}
}

// extreme takes VMINPS or VMAXPS. Those return x if the operands are equal or unordered, so only a NaN in y needs care.
func (m *accumulator) extreme(op func(...Op)) binaryEmitter {
	return func(x, y, dst reg.VecVirtual) {
		if m.isWide() {
			isNumber := K()
			VCMPPS(Imm(equalTo), y, y, isNumber)
			op(x, y, isNumber, y)
			VMOVAPS(y, dst)
			return
		}
		isNaN := YMM()
		VCMPPS(Imm(unordered), y, y, isNaN)
		op(x, y, dst)
		VORPS(isNaN, dst, dst)
	}
}

func (m *accumulator) compare(predicate uint64) binaryEmitter {
	return func(x, y, dst reg.VecVirtual) {
		if m.isWide() {
			holds := K()
			VCMPPS(Imm(predicate), y, x, holds)
			VBROADCASTSS_Z(m.single(1), holds, dst)
			return
		}
		VCMPPS(Imm(predicate), y, x, dst)
		VANDPS(m.single(1), dst, dst)
	}
}

func unary(f func(x reg.VecVirtual)) stepEmitter {
	return func(acc []reg.VecVirtual) {
		for _, x := range acc {
			f(x)
		}
	}
}

func (m *accumulator) bitwise(op func(...Op), bits uint32) stepEmitter {
	return func(acc []reg.VecVirtual) {
		mask := m.repeat(m.word(bits))
		unary(func(x reg.VecVirtual) { op(mask, x, x) })(acc)
	}
}

func (m *accumulator) round(mode uint64) stepEmitter {
	return unary(func(x reg.VecVirtual) {
		if m.isWide() {
			VRNDSCALEPS(Imm(mode), x, x)
		} else {
			VROUNDPS(Imm(mode), x, x)
		}
	})
}
