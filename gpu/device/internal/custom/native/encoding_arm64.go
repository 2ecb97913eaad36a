package native

import "encoding/binary"

// The generator keeps these registers for itself. The first three spare ones of each kind hold operands and results.
const (
	frameReg register = 0
	spareA   register = 1
	spareB   register = 2
	spareC   register = 3
	baseReg  register = 16
	farReg   register = 17 // holds an offset that does not fit in an instruction
	zeroReg  register = 31
)

// A conditionCode is a condition of arm64. Its last bit negates it.
type conditionCode uint32

const (
	equal         conditionCode = 0
	notEqual      conditionCode = 1
	below         conditionCode = 3
	negative      conditionCode = 4
	unordered     conditionCode = 6
	belowOrEqual  conditionCode = 9
	less          conditionCode = 11
	greater       conditionCode = 12
	lessOrEqual   conditionCode = 13
	unconditional conditionCode = 14
)

// An opcode is an instruction for 32 bits, with zeros in place of its registers.
type opcode uint32

// These bits make an instruction take 64-bit integers, and 64-bit floats.
const (
	wideIntegers opcode = 1 << 31
	wideFloats   opcode = 1 << 22
)

const (
	opAdd           opcode = 0x0b000000
	opSub           opcode = 0x4b000000
	opCompare       opcode = 0x6b000000
	opAnd           opcode = 0x0a000000
	opOr            opcode = 0x2a000000
	opXor           opcode = 0x4a000000
	opMultiply      opcode = 0x1b007c00
	opMultiplySub   opcode = 0x1b008000
	opDivideU       opcode = 0x1ac00800
	opDivide        opcode = 0x1ac00c00
	opShiftLeft     opcode = 0x1ac02000
	opShiftRightU   opcode = 0x1ac02400
	opShiftRight    opcode = 0x1ac02800
	opRotateRight   opcode = 0x1ac02c00
	opReverseBits   opcode = 0x5ac00000
	opLeadingZeros  opcode = 0x5ac01000
	opSelect        opcode = 0x1a800000
	opSignExtend    opcode = 0x93407c00
	opAddImm        opcode = 0x11000000
	opSubImm        opcode = 0x51000000
	opCompareImm    opcode = 0x71000000
	opMoveImm       opcode = 0x52800000
	opKeepImm       opcode = 0x72a00000 // sets the upper 16 bits
	opBranch        opcode = 0x14000000
	opBranchIf      opcode = 0x54000000
	opReturn        opcode = 0xd65f03c0
	opStoreAtOffset opcode = 0x39000000
	opStoreAtIndex  opcode = 0x38206800
	loads           opcode = 1 << 22 // These bits turn a store into a load, or into its float form.
	movesFloat      opcode = 1 << 26
	wholeVector            = movesFloat | 1<<23

	opFloatMul     opcode = 0x1e200800
	opFloatDiv     opcode = 0x1e201800
	opFloatAdd     opcode = 0x1e202800
	opFloatSub     opcode = 0x1e203800
	opFloatMax     opcode = 0x1e204800
	opFloatMin     opcode = 0x1e205800
	opFloatCompare opcode = 0x1e202000
	opFloatSelect  opcode = 0x1e200c00
	opFloatMove    opcode = 0x1e204000
	opFloatAbs     opcode = 0x1e20c000
	opFloatNeg     opcode = 0x1e214000
	opFloatSqrt    opcode = 0x1e21c000
	opNearest      opcode = 0x1e244000
	opCeil         opcode = 0x1e24c000
	opFloor        opcode = 0x1e254000
	opTrunc        opcode = 0x1e25c000
	opPromote      opcode = 0x1e22c000
	opDemote       opcode = 0x1e624000
	opFromInteger  opcode = 0x1e220000
	opToInteger    opcode = 0x1e380000
	opToGeneral    opcode = 0x1e260000
	opFromGeneral  opcode = 0x1e270000
	opCountBits    opcode = 0x0e205800 // in each of 8 bytes
	opSumBytes     opcode = 0x0e31b800
)

// maxImm is the largest constant of an addition, a comparison or a scaled offset.
const maxImm = 1<<12 - 1

// An assembler encodes instructions of arm64.
type assembler struct {
	buffer
	isLarge bool // A conditional branch, which reaches 1 MiB, may be too short.
}

func (a *assembler) op(op opcode, dst, first, second register) {
	a.code = binary.LittleEndian.AppendUint32(a.code, uint32(op)|uint32(second)<<16|uint32(first)<<5|uint32(dst))
}

func (a *assembler) opImm(op opcode, dst, first register, value uint64) {
	a.op(op|opcode(value)<<10, dst, first, 0)
}

func (a *assembler) loadImm(r register, value uint32) {
	a.op(opMoveImm|opcode(value&0xffff)<<5, r, 0, 0)
	if value>>16 != 0 {
		a.op(opKeepImm|opcode(value>>16)<<5, r, 0, 0)
	}
}

// transfer emits a load or a store of r at base + offset. The top two bits of kind hold log2 of the size, and the bits
// loads and movesFloat select the direction and the register file. The kind wholeVector has no size.
func (a *assembler) transfer(kind opcode, r, base register, offset uint32) {
	scale := kind >> 30
	if kind&wholeVector == wholeVector {
		scale = 4
	}
	if offset&(1<<scale-1) == 0 && offset>>scale <= maxImm {
		a.opImm(opStoreAtOffset|kind, r, base, uint64(offset>>scale))
		return
	}
	a.loadImm(farReg, offset)
	a.op(opStoreAtIndex|kind, r, base, farReg)
}

// jump emits a branch to a label, whose distance finish fills in. In a large program a conditional branch may not reach
// the label, so it becomes the opposite branch over an unconditional one.
func (a *assembler) jump(cc conditionCode, label int) {
	const overNext = 2 << 5
	if cc != unconditional && !a.isLarge {
		a.op(opBranchIf|opcode(cc), 0, 0, 0)
	} else {
		if cc != unconditional {
			a.op(opBranchIf|overNext|opcode(cc^1), 0, 0, 0)
		}
		a.op(opBranch, 0, 0, 0)
	}
	a.jumps = append(a.jumps, jump{len(a.code), label})
}

// finish fills in the distance of every branch, now that all labels are placed, and returns the machine code.
func (a *assembler) finish() []byte {
	for _, j := range a.jumps {
		at := a.code[j.end-4:]
		instruction, distance := binary.LittleEndian.Uint32(at), uint32((a.labels[j.label]-j.end)/4+1)
		if opcode(instruction) == opBranch {
			instruction |= distance & (1<<26 - 1)
		} else {
			instruction |= distance & (1<<19 - 1) << 5
		}
		binary.LittleEndian.PutUint32(at, instruction)
	}
	return a.code
}
