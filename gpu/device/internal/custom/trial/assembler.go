package trial

import (
	"encoding/binary"
	"slices"

	"idlemesh/gpu/device/internal/custom/ir"
	"idlemesh/gpu/device/internal/custom/wasm"
)

// These are the opcodes that the package names. Void is the type of a block without results.
const (
	Unreachable = 0x00
	Block       = 0x02
	Loop        = 0x03
	If          = 0x04
	Else        = 0x05
	End         = 0x0b
	Br          = 0x0c
	BrIf        = 0x0d
	BrTable     = 0x0e
	Return      = 0x0f
	Call        = 0x10
	Drop        = 0x1a
	Select      = 0x1b
	LocalGet    = 0x20
	LocalSet    = 0x21
	LocalTee    = 0x22
	GlobalGet   = 0x23
	GlobalSet   = 0x24
	I32Load     = 0x28
	I32Store    = 0x36
	Void        = 0x40
	I32Eq       = 0x46
	I32LtS      = 0x48
	I32Add      = 0x6a
	I32Sub      = 0x6b
	I32And      = 0x71
	I32Shl      = 0x74
	I32ShrU     = 0x76
	I64ExtendU  = 0xad
	Prefix      = 0xfc
)

// FirstFunction is the index of a Module's first function. The accumulators add, min and max come before it.
const FirstFunction = 3

// ConstantsAddress is where a Module's constants start.
const ConstantsAddress = 1024

// A Module is a kernel before its encoding. Its first function is the export.
type Module struct {
	Functions []*Function
	StackSize uint32
	Constants []byte
}

// A Function is a function of a Module. Its type has the index that the function has in Module.Functions, plus one.
type Function struct {
	Params, Results, Locals []ir.Type
	Code                    []byte // without the last End
}

// Op appends an instruction whose immediates are unsigned numbers.
func (f *Function) Op(opcode byte, immediates ...uint32) *Function {
	f.Code = append(f.Code, opcode)
	for _, n := range immediates {
		f.Code = binary.AppendUvarint(f.Code, uint64(n))
	}
	return f
}

// Const appends the instruction for a constant.
func (f *Function) Const(t ir.Type, bits uint64) *Function {
	const i32Const = 0x41
	f.Op(i32Const + byte(ir.I32-t))
	if t.IsFloat() {
		f.Code = append(f.Code, binary.LittleEndian.AppendUint64(nil, bits)[:t.Bits()/8]...)
		return f
	}
	n := t.Signed(bits)
	for ; n < -64 || n > 63; n >>= 7 {
		f.Code = append(f.Code, byte(n)|0x80)
	}
	f.Code = append(f.Code, byte(n)&0x7f)
	return f
}

// I32 appends the instruction for a constant of that type.
func (f *Function) I32(n uint32) *Function { return f.Const(ir.I32, uint64(n)) }

// Load appends an aligned load of a whole value.
func (f *Function) Load(t ir.Type, offset uint32) *Function {
	return f.Op(I32Load+byte(ir.I32-t), 2, offset)
}

// Store appends an aligned store of a whole value.
func (f *Function) Store(t ir.Type, offset uint32) *Function {
	return f.Op(I32Store+byte(ir.I32-t), 2, offset)
}

// sized puts the length of some bytes before them.
func sized[T ~byte](contents []T) []byte {
	b := binary.AppendUvarint(nil, uint64(len(contents)))
	for _, c := range contents {
		b = append(b, byte(c))
	}
	return b
}

func section(id byte, entries ...[]byte) []byte {
	count := binary.AppendUvarint(nil, uint64(len(entries)))
	return append([]byte{id}, sized(append(count, slices.Concat(entries...)...))...)
}

// Encode returns the module's binary. It also exports its memory and its stack pointer, which only a general Wasm
// runtime needs.
func (m *Module) Encode() []byte {
	const functionType, pages = 0x60, wasm.InputsAddress>>16 + 1
	name := func(s string) []byte { return sized([]byte(s)) }
	constant := func(n uint32) []byte { return new(Function).I32(n).Op(End).Code }
	types := [][]byte{{functionType, 2, byte(ir.I32), byte(ir.I64), 0}}
	var imports, functions, bodies [][]byte
	for _, accumulator := range []string{"add", "min", "max"} {
		imports = append(imports, slices.Concat(name(wasm.ImportModule), name(accumulator), []byte{0, 0}))
	}
	for _, f := range m.Functions {
		functions = append(functions, binary.AppendUvarint(nil, uint64(len(types))))
		types = append(types, slices.Concat([]byte{functionType}, sized(f.Params), sized(f.Results)))
		body := binary.AppendUvarint(nil, uint64(len(f.Locals)))
		for _, t := range f.Locals {
			body = append(body, 1, byte(t))
		}
		bodies = append(bodies, sized(slices.Concat(body, f.Code, []byte{End})))
	}
	return slices.Concat([]byte("\x00asm\x01\x00\x00\x00"),
		section(1, types...), section(2, imports...), section(3, functions...),
		section(5, binary.AppendUvarint([]byte{0}, pages)),
		section(6, append([]byte{byte(ir.I32), 1}, constant(wasm.StackAddress+m.StackSize)...)),
		section(7, append(name("trial"), 0, FirstFunction), append(name("memory"), 2, 0), append(name("stack"), 3, 0)),
		section(10, bodies...),
		section(11, slices.Concat([]byte{0}, constant(ConstantsAddress), sized(m.Constants))))
}
