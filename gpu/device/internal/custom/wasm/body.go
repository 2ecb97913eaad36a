package wasm

import (
	"bytes"
	"encoding/binary"

	"idlemesh/gpu/device/internal/custom/ir"
)

// These are the opcodes that are not numeric instructions, and the ends of the ranges that are. An opcode after the
// prefix 0xfc is numbered from opPrefixed on.
const (
	opUnreachable  = 0x00
	opNop          = 0x01
	opBlock        = 0x02
	opLoop         = 0x03
	opIf           = 0x04
	opElse         = 0x05
	opFaultIf      = 0x06 // This stands for "if unreachable end", which needs neither a jump nor a label.
	opEnd          = 0x0b
	opBr           = 0x0c
	opBrIf         = 0x0d
	opBrTable      = 0x0e
	opReturn       = 0x0f
	opCall         = 0x10
	opCallIndirect = 0x11
	opDrop         = 0x1a
	opSelect       = 0x1b
	opTypedSelect  = 0x1c
	opLocalGet     = 0x20
	opLocalSet     = 0x21
	opLocalTee     = 0x22
	opGlobalGet    = 0x23
	opGlobalSet    = 0x24
	opFirstLoad    = 0x28
	opFirstStore   = 0x36
	opLastStore    = 0x3e
	opMemorySize   = 0x3f
	opMemoryGrow   = 0x40
	opI32Const     = 0x41
	opI64Const     = 0x42
	opF32Const     = 0x43
	opF64Const     = 0x44
	opFirstNumeric = 0x45
	opLastNumeric  = 0xc4
	opPrefix       = 0xfc
	opVectorPrefix = 0xfd

	opPrefixed       = 0x100
	opLastSaturating = opPrefixed + 7
	opMemoryCopy     = opPrefixed + 10
	opMemoryFill     = opPrefixed + 11
)

// A body is a decoded function.
type body struct {
	locals []ir.Type // with the parameters, and with the stack pointer last
	code   []instruction
}

// An instruction is a decoded instruction. The stack pointer has become a local, because each call has its own.
type instruction struct {
	op     uint32
	offset int
	index  uint32 // of a local, a label or a function; for a load or a store, the logarithm of its alignment
	value  uint64 // of a constant, or the offset of a load or a store
	labels []uint32
	block  signature
	next   int // for block, loop, if and else, the index of the else or the end that follows at the same depth
}

func isNumberType(t ir.Type) bool { return t >= ir.F64 && t <= ir.I32 }

// checkTypes refuses the kernel if a list of types is longer than maxLocals, or has a type that is not a number.
func checkTypes(offset int, lists ...[]ir.Type) {
	for _, list := range lists {
		if len(list) > maxLocals {
			refuse(offset, "a function or a block has more than %d locals or results; split it", maxLocals)
		}
		for _, t := range list {
			if !isNumberType(t) {
				refuse(offset, "it uses vectors or references; build it without SIMD")
			}
		}
	}
}

// decode parses a function's locals and instructions. It wraps the code in a block, and links each block to its else or
// end.
func (m *module) decode(f *function) *body {
	r := f.source
	b := &body{locals: append([]ir.Type(nil), f.signature.params...)}
	for range r.u32() {
		count, t := r.u32(), ir.Type(r.byte())
		for i := uint32(0); i < count && len(b.locals) <= maxLocals; i++ {
			b.locals = append(b.locals, t)
		}
	}
	checkTypes(r.at, b.locals, f.signature.results)
	b.locals = append(b.locals, ir.I32)
	b.code = []instruction{{op: opBlock, offset: r.at, block: signature{results: f.signature.results}}}
	for open := []int{0}; len(open) > 0; {
		if len(b.code) > maxInstructions {
			refuseSize(r.at)
		}
		in, top := m.decodeInstruction(&r, len(b.locals)-1), &b.code[open[len(open)-1]]
		switch in.op {
		case opBlock, opLoop, opIf:
			open = append(open, len(b.code))
		case opElse:
			if top.op != opIf {
				refuse(in.offset, "the module is malformed: an else has no if")
			}
			top.next, open[len(open)-1] = len(b.code), len(b.code)
		case opEnd:
			top.next, open = len(b.code), open[:len(open)-1]
		}
		b.code = append(b.code, in)
	}
	return b
}

func refuseSize(offset int) {
	refuse(offset, "it has more than %d instructions once its calls are inlined; "+
		"call large functions from fewer places, or split the kernel", maxInstructions)
}

// decodeInstruction reads one instruction with its immediates, in a function that has the given number of locals.
func (m *module) decodeInstruction(r *reader, locals int) instruction {
	in := instruction{offset: r.at}
	in.op = uint32(r.byte())
	if in.op == opPrefix {
		in.op = opPrefixed + min(r.u32(), 0xff)
	}
	switch op := in.op; {
	case op == opUnreachable, op == opNop, op == opElse, op == opEnd, op == opReturn, op == opDrop, op == opSelect:
	case op >= opFirstNumeric && op <= opLastNumeric, op >= opPrefixed && op <= opLastSaturating:
	case op == opBlock, op == opLoop, op == opIf:
		in.block = m.blockType(r)
		isCheck := bytes.HasPrefix(r.module[r.at:r.end], []byte{opUnreachable, opEnd})
		if op == opIf && isCheck && len(in.block.params)+len(in.block.results) == 0 {
			in.op, in.offset = opFaultIf, r.take(2).at
		}
	case op == opBr, op == opBrIf, op == opCall:
		in.index = r.u32()
	case op == opBrTable:
		for range uint64(r.u32()) + 1 {
			in.labels = append(in.labels, r.u32())
		}
	case op == opTypedSelect:
		in.op = opSelect
		checkTypes(in.offset, r.types())
	case op >= opLocalGet && op <= opLocalTee:
		if in.index = r.u32(); int64(in.index) >= int64(locals) {
			refuse(in.offset, "the module is malformed: a function has no local %d", in.index)
		}
	case op == opGlobalGet, op == opGlobalSet:
		if r.u32() != 0 {
			refuse(in.offset, "it uses a Wasm global other than the stack pointer; pass the value as an argument")
		}
		in.op, in.index = op-opGlobalGet+opLocalGet, uint32(locals)
	case op >= opFirstLoad && op <= opLastStore:
		in.index = r.u32()
		in.value = uint64(r.u32())
	case op >= opI32Const && op <= opF64Const:
		in.value = readConstant(r, op)
	case op == opMemoryCopy:
		r.take(2) // These are the numbers of memories, of which there is only one.
	case op == opMemoryFill:
		r.take(1)
	default:
		refuseInstruction(in)
	}
	return in
}

func readConstant(r *reader, op uint32) uint64 {
	switch op {
	case opI32Const:
		return uint64(r.signed(32))
	case opI64Const:
		return uint64(r.signed(64))
	case opF32Const:
		return uint64(binary.LittleEndian.Uint32(r.bytes(4)))
	}
	return binary.LittleEndian.Uint64(r.bytes(8))
}

func refuseInstruction(in instruction) {
	switch in.op {
	case opCallIndirect:
		refuse(in.offset, "it calls a function through a pointer; call it directly")
	case opMemorySize, opMemoryGrow:
		refuse(in.offset, "it allocates memory; use local arrays or the row")
	case opVectorPrefix:
		refuse(in.offset, "it uses SIMD instructions; build it without them")
	}
	refuse(in.offset, "it uses instruction %#x, which kernels do not have", in.op)
}

// blockType reads the type of a block, loop or if, and checks that it has only the types that kernels allow.
func (m *module) blockType(r *reader) (s signature) {
	const empty = 0x40
	offset := r.at
	switch code := r.signed(33); {
	case code >= 0:
		s = m.signatureAt(uint32(code), offset)
		m.signatures[code].isChecked = true // Check a long signature only once, however many blocks use it.
	case code&0x7f != empty:
		s.results = []ir.Type{ir.Type(code & 0x7f)}
	}
	if !s.isChecked {
		checkTypes(offset, s.params, s.results)
	}
	return s
}
