package gokernel

// A valueType is one of Wasm's four.
type valueType uint8

const (
	i32 valueType = iota
	i64
	f32
	f64
)

func (v valueType) encoding() byte { return 0x7f - byte(v) }

// An opcode holds an instruction's prefix, if it has one, in its upper byte.
type opcode uint16

const (
	opUnreachable opcode = 0x00
	opBlock       opcode = 0x02
	opLoop        opcode = 0x03
	opIf          opcode = 0x04
	opElse        opcode = 0x05
	opEnd         opcode = 0x0b
	opBr          opcode = 0x0c
	opBrIf        opcode = 0x0d
	opCall        opcode = 0x10
	opSelect      opcode = 0x1b
	opLocalGet    opcode = 0x20
	opLocalSet    opcode = 0x21
	opLocalTee    opcode = 0x22
	opLoad        opcode = 0x28 // plus the valueType
	opLoad8S      opcode = 0x2c
	opLoad8U      opcode = 0x2d
	opLoad16S     opcode = 0x2e
	opLoad16U     opcode = 0x2f
	opStore       opcode = 0x36 // plus the valueType
	opStore8      opcode = 0x3a
	opStore16     opcode = 0x3b
	opConst       opcode = 0x41 // plus the valueType
	opWrap        opcode = 0xa7
	opExtendS     opcode = 0xac
	opExtendU     opcode = 0xad
	opConvertF32  opcode = 0xb2 // from signed and unsigned i32, and then the same for i64
	opDemote      opcode = 0xb6
	opConvertF64  opcode = 0xb7
	opPromote     opcode = 0xbb
	opReinterpret opcode = 0xbc // plus the valueType of the result
	opExtend8     opcode = 0xc0
	opExtend16    opcode = 0xc1
	opTruncateI32 opcode = 0xfc00 // from f32 to signed and unsigned, and then the same for f64
	opTruncateI64 opcode = 0xfc04
	opMemoryCopy  opcode = 0xfc0a
	opMemoryFill  opcode = 0xfc0b
)

// An operation holds its opcode for each valueType of its operands, from the lowest byte on. The signed operations also
// serve floats.
type operation uint32

const (
	isZero         operation = 0x00_00_50_45
	equal          operation = 0x61_5b_51_46
	notEqual       operation = 0x62_5c_52_47
	less           operation = 0x63_5d_53_48
	lessU          operation = 0x00_00_54_49
	greater        operation = 0x64_5e_55_4a
	greaterU       operation = 0x00_00_56_4b
	lessOrEqual    operation = 0x65_5f_57_4c
	lessOrEqualU   operation = 0x00_00_58_4d
	greaterOrEqual operation = 0x66_60_59_4e
	atLeastU       operation = 0x00_00_5a_4f
	leadingZeros   operation = 0x00_00_79_67
	trailingZeros  operation = 0x00_00_7a_68
	onesCount      operation = 0x00_00_7b_69
	add            operation = 0xa0_92_7c_6a
	subtract       operation = 0xa1_93_7d_6b
	multiply       operation = 0xa2_94_7e_6c
	divide         operation = 0xa3_95_7f_6d
	divideU        operation = 0x00_00_80_6e
	remainder      operation = 0x00_00_81_6f
	remainderU     operation = 0x00_00_82_70
	and            operation = 0x00_00_83_71
	or             operation = 0x00_00_84_72
	xor            operation = 0x00_00_85_73
	shiftLeft      operation = 0x00_00_86_74
	shiftRight     operation = 0x00_00_87_75
	shiftRightU    operation = 0x00_00_88_76
	rotateLeft     operation = 0x00_00_89_77
	absolute       operation = 0x99_8b_00_00
	negate         operation = 0x9a_8c_00_00
	ceiling        operation = 0x9b_8d_00_00
	floor          operation = 0x9c_8e_00_00
	truncate       operation = 0x9d_8f_00_00
	nearest        operation = 0x9e_90_00_00
	squareRoot     operation = 0x9f_91_00_00
	minimum        operation = 0xa4_96_00_00
	maximum        operation = 0xa5_97_00_00
	copySign       operation = 0xa6_98_00_00
)

func (o operation) on(v valueType) opcode { return opcode(o >> (8 * v) & 0xff) }

func (o operation) isComparison() bool { return o.on(i32) != 0 && o.on(i32) <= atLeastU.on(i32) }

// log2Width returns the alignment of a load or a store, which is always the natural one.
func (op opcode) log2Width() byte {
	switch op {
	case opLoad8S, opLoad8U, opStore8:
		return 0
	case opLoad16S, opLoad16U, opStore16:
		return 1
	case opLoad + opcode(i64), opLoad + opcode(f64), opStore + opcode(i64), opStore + opcode(f64):
		return 3
	}
	return 2
}
