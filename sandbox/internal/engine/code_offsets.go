package engine

import (
	"debug/dwarf"
	"slices"

	"idlemesh/sandbox"
	"idlemesh/sandbox/wasmbin"
)

// maxWithOffsets is the size in bytes of the largest metered module whose stack traces have code offsets. The compiler
// keeps 16 bytes for each instruction of such a module.
const maxWithOffsets = 8 << 20

// withCodeOffsets makes the stack traces of a metered module show code offsets, which the tenant turns into source
// lines. Wazero shows them only for code that DWARF covers, so this adds a line table with one row for all code. A node
// never parses the module's own DWARF, with which a hostile module could make stack traces slow.
func withCodeOffsets(metered []byte) []byte {
	const (
		version, addressSize            = 4, 4
		formAddress, formOffset         = 0x01, 0x17
		opCopy, opAdvanceLine, minusOne = 1, 3, 0x7f
		opEndSequence, opSetAddress     = 1, 2 // extended opcodes, which follow a zero and their length
	)
	u32 := func(n int) []byte { return le.AppendUint32(nil, uint32(n)) }
	sized := func(parts ...[]byte) []byte {
		body := slices.Concat(parts...)
		return append(u32(len(body)), body...)
	}
	low, high := u32(1), u32(len(metered)) // Address 0 would mark discarded code.
	abbrev := []byte{
		1, byte(dwarf.TagCompileUnit), 0,
		byte(dwarf.AttrStmtList), formOffset, byte(dwarf.AttrLowpc), formAddress, byte(dwarf.AttrHighpc), formAddress,
		0, 0, 0,
	}
	info := sized([]byte{version, 0}, u32(0), []byte{addressSize, 1}, u32(0), low, high)
	header := sized(
		[]byte{1, 1, 1, 0, 1}, // instruction length, operations, is_stmt, line base and line range
		[]byte{4, 0, 1, 1},    // first special opcode, and the operand counts of those below
		[]byte("\x00"+sandbox.MeteredCode()+"\x00\x00\x00\x00\x00"), // no directories, and one file
	)
	setAddress := []byte{0, 1 + addressSize, opSetAddress}
	line := sized([]byte{version, 0}, header,
		setAddress, low, []byte{opAdvanceLine, minusOne, opCopy},
		setAddress, high, []byte{0, 1, opEndSequence})
	metered = wasmbin.AppendCustom(metered, ".debug_abbrev", abbrev)
	metered = wasmbin.AppendCustom(metered, ".debug_info", info)
	return wasmbin.AppendCustom(metered, ".debug_line", line)
}
