package native

import "encoding/binary"

// The generator keeps these registers for itself.
const (
	rax      register = 0
	rcx      register = 1
	rdx      register = 2
	frameReg register = 7 // RDI
	xmmA     register = 14
	xmmB     register = 15

	noIndex register = 4 // This is RSP, which cannot be an index.
)

// An operand is a register, or the memory at base + index<<scale + displacement.
type operand struct {
	isMemory     bool
	base, index  register // The base is the register itself unless isMemory is set.
	scale        uint8
	displacement int32
}

func inRegister(r register) operand { return operand{base: r} }

func inFrame(offset int) operand {
	return operand{isMemory: true, base: frameReg, index: noIndex, displacement: int32(offset)}
}

// A conditionCode is the low half of the opcodes of Jcc and CMOVcc. Its last bit negates it.
type conditionCode uint8

const (
	below          conditionCode = 0x2
	aboveOrEqual   conditionCode = 0x3
	equal          conditionCode = 0x4
	notEqual       conditionCode = 0x5
	belowOrEqual   conditionCode = 0x6
	above          conditionCode = 0x7
	noParity       conditionCode = 0xb
	less           conditionCode = 0xc
	greaterOrEqual conditionCode = 0xd
	lessOrEqual    conditionCode = 0xe
	greater        conditionCode = 0xf
	unconditional  conditionCode = 0x10
	twoByteOpcodes               = 0x0f00
)

// These are opcodes for general registers. Those from opAdd to opCompare take a register and then any operand.
const (
	opAdd          = 0x03
	opOr           = 0x0b
	opAnd          = 0x23
	opSub          = 0x2b
	opXor          = 0x33
	opCompare      = 0x3b
	opAddTo        = 0x01
	opSignExtend   = 0x63
	opMultiplyBy   = 0x69
	opWithImm32    = 0x81
	opWithImm8     = 0x83
	opStoreByte    = 0x88
	opStore        = 0x89
	opLoad         = 0x8b
	opLea          = 0x8d
	opShiftByImm   = 0xc1
	opShiftByCL    = 0xd3
	opDivide       = 0xf7
	opMoveIf       = 0x0f40
	opMultiply     = 0x0faf
	opLoadByte     = 0x0fb6
	opLoadHalf     = 0x0fb7
	opPopcnt       = 0x0fb8
	opTzcnt        = 0x0fbc
	opLzcnt        = 0x0fbd
	opReturn       = 0xc3
	prefixHalfWord = 0x66
	prefixCount    = 0xf3
)

// A vexOp is an AVX instruction: its implied prefix, its opcode map and its opcode, in one byte each.
type vexOp uint32

const (
	vexPacked vexOp = 0x000100 // Add a base opcode such as vexAdd to one of these three prefixes.
	vexSingle vexOp = 0x020100
	vexDouble vexOp = 0x030100

	vexLoad      = 0x10
	vexStore     = 0x11
	vexFromInt   = 0x2a
	vexToInt     = 0x2c
	vexSqrt      = 0x51
	vexAdd       = 0x58
	vexMul       = 0x59
	vexToOther   = 0x5a
	vexSub       = 0x5c
	vexMin       = 0x5d
	vexDiv       = 0x5e
	vexMax       = 0x5f
	vexPredicate = 0xc2

	vexMove          = vexPacked + 0x28
	vexAnd           = vexPacked + 0x54
	vexOr            = vexPacked + 0x56
	vexXor           = vexPacked + 0x57
	vexCompareSingle = vexPacked + 0x2e

	vexCompareDouble vexOp = 0x01012e
	vexFromGeneral   vexOp = 0x01016e
	vexToGeneral     vexOp = 0x01017e
	vexRoundSingle   vexOp = 0x01030a
	vexBlendSingle   vexOp = 0x01034a
	vexBlendDouble   vexOp = 0x01034b
	vexRoundDouble   vexOp = 0x01030b
)

// An assembler encodes instructions of x86-64.
type assembler struct{ buffer }

func (a *assembler) bytes(b ...byte) { a.code = append(a.code, b...) }

func (a *assembler) imm32(v int32) { a.code = binary.LittleEndian.AppendUint32(a.code, uint32(v)) }

// op encodes an instruction for general registers. Some opcodes take a further number in place of reg. The prefix REX
// is always there, so that every register has a low byte.
func (a *assembler) op(opcode int, wide bool, reg register, rm operand) {
	a.bytes(0x40 | bit(wide)<<3 | extensionBits(reg, rm))
	if opcode >= twoByteOpcodes {
		a.bytes(twoByteOpcodes >> 8)
	}
	a.bytes(byte(opcode))
	a.operands(reg, rm)
}

// vex encodes an AVX instruction. Its first source must be zero if it has none.
func (a *assembler) vex(op vexOp, wide bool, reg, source register, rm operand) {
	const threeBytePrefix = 0xc4
	a.bytes(threeBytePrefix, ^extensionBits(reg, rm)<<5|byte(op>>8), bit(wide)<<7|^byte(source)&15<<3|byte(op>>16))
	a.bytes(byte(op))
	a.operands(reg, rm)
}

func extensionBits(reg register, rm operand) byte {
	return byte(reg>>3<<2 | rm.index>>3<<1 | rm.base>>3)
}

// operands encodes an instruction's ModRM byte, and for an operand in memory also the SIB byte and the displacement.
func (a *assembler) operands(reg register, rm operand) {
	const direct, shortDisplacement, longDisplacement, hasSIB = 0xc0, 0x40, 0x80, 4
	field, sib := byte(reg&7<<3), rm.scale<<6|byte(rm.index&7<<3|rm.base&7)
	switch {
	case !rm.isMemory:
		a.bytes(direct | field | byte(rm.base&7))
	case rm.displacement == int32(int8(rm.displacement)):
		a.bytes(shortDisplacement|field|hasSIB, sib, byte(rm.displacement))
	default:
		a.bytes(longDisplacement|field|hasSIB, sib)
		a.imm32(rm.displacement)
	}
}

// opImm encodes one of the instructions from opAdd to opCompare with a constant as its second operand. The constant
// takes one byte if it fits.
func (a *assembler) opImm(opcode int, wide bool, rm operand, value int32) {
	if value == int32(int8(value)) {
		a.op(opWithImm8, wide, register(opcode>>3), rm)
		a.bytes(byte(value))
		return
	}
	a.op(opWithImm32, wide, register(opcode>>3), rm)
	a.imm32(value)
}

// loadImm sets a register to an unsigned number, and leaves the flags alone.
func (a *assembler) loadImm(r register, value uint32) {
	const moveImm = 0xb8
	a.bytes(0x40|byte(r>>3), moveImm|byte(r&7))
	a.imm32(int32(value))
}

func (a *assembler) jump(cc conditionCode, label int) {
	if cc == unconditional {
		a.bytes(0xe9)
	} else {
		a.bytes(0x0f, 0x80|byte(cc))
	}
	a.imm32(0)
	a.jumps = append(a.jumps, jump{len(a.code), label})
}

func (a *assembler) finish() []byte {
	for _, j := range a.jumps {
		binary.LittleEndian.PutUint32(a.code[j.end-4:], uint32(a.labels[j.label]-j.end))
	}
	return a.code
}
