package gokernel

import (
	"encoding/binary"
	"slices"

	"idlemesh/gpu/device/custom"
	"idlemesh/sandbox/wasmbin"
)

const (
	functionType = 0x60
	noResult     = 0x40
	pageSize     = 1 << 16
)

// encode returns the module, with its table of lines.
func (t *translator) encode(name string) []byte {
	t.simplify(t.dropDeadStores())
	t.shareLocals()
	var parameters []byte
	for _, kind := range t.locals[:t.parameters] {
		parameters = append(parameters, kind.encoding())
	}
	module := []byte("\x00asm\x01\x00\x00\x00")
	section := func(id byte, entries ...[]byte) {
		module = append(append(module, id), sized(vector(entries))...)
	}
	signature := func(parameters ...byte) []byte {
		return slices.Concat([]byte{functionType}, sized(parameters), []byte{0})
	}
	section(wasmbin.TypeSection, signature(parameters...), signature(i32.encoding(), i64.encoding()))
	var imports [][]byte
	for _, function := range [...]string{"add", "min", "max"} {
		imports = append(imports, slices.Concat(sized([]byte(custom.ImportModule)), sized([]byte(function)), []byte{0, 1}))
	}
	section(wasmbin.ImportSection, imports...)
	section(wasmbin.FunctionSection, []byte{0})
	section(wasmbin.MemorySection, []byte{0, (constantsAddress+maxConstants)/pageSize + 1})
	stackTop := constantExpression(custom.StackAddress + t.stackSize)
	section(wasmbin.GlobalSection, append([]byte{i32.encoding(), 1}, stackTop...))
	section(wasmbin.ExportSection, append(sized([]byte(name)), 0, byte(len(imports))))
	body, lines := t.encodeBody()
	section(wasmbin.CodeSection, sized(body))
	for i := range lines {
		lines[i].Offset += len(module) - len(body)
	}
	if len(t.data) > 0 {
		section(wasmbin.DataSection, slices.Concat([]byte{0}, constantExpression(constantsAddress), sized(t.data)))
	}
	return custom.WithLines(module, lines)
}

// encodeBody returns the function, and its lines with offsets from its start.
func (t *translator) encodeBody() (body []byte, lines []custom.Line) {
	var locals [][]byte
	for _, kind := range t.locals[t.parameters:] {
		locals = append(locals, []byte{1, kind.encoding()})
	}
	body = vector(locals)
	var labels []uint64
	var previous site
	for _, in := range t.code {
		if in.site != previous {
			previous = in.site
			line := custom.Line{Offset: len(body), Position: t.line(in.site.pos), Reason: in.site.reason}
			if n := len(lines); n == 0 || lines[n-1].Position != line.Position || lines[n-1].Reason != line.Reason {
				lines = append(lines, line)
			}
		}
		switch in.op {
		case opBlock, opLoop, opIf:
			labels = append(labels, in.immediate)
		case opEnd:
			labels = labels[:len(labels)-1]
		case opBr, opBrIf:
			in.immediate = uint64(len(labels) - 1 - slices.Index(labels, in.immediate))
		}
		body = in.appendTo(body)
	}
	return append(body, byte(opEnd)), lines
}

// appendTo appends the instruction in Wasm's binary encoding.
func (in instruction) appendTo(b []byte) []byte {
	if in.op > 0xff {
		b = append(b, byte(in.op>>8))
	}
	b = append(b, byte(in.op))
	switch op := in.op; {
	case op == opBlock, op == opLoop, op == opIf:
		return append(b, noResult)
	case op == opBr, op == opBrIf, op == opCall, in.usesLocal():
		return binary.AppendUvarint(b, in.immediate)
	case op >= opLoad && op <= opStore16:
		return binary.AppendUvarint(append(b, op.log2Width()), in.immediate)
	case op == opConst+opcode(i32):
		return appendSigned(b, int64(int32(in.immediate)))
	case op == opConst+opcode(i64):
		return appendSigned(b, int64(in.immediate))
	case op == opConst+opcode(f32):
		return binary.LittleEndian.AppendUint32(b, uint32(in.immediate))
	case op == opConst+opcode(f64):
		return binary.LittleEndian.AppendUint64(b, in.immediate)
	case op == opMemoryCopy:
		return append(b, 0, 0)
	case op == opMemoryFill:
		return append(b, 0)
	}
	return b
}

// appendSigned appends a number in signed LEB128.
func appendSigned(b []byte, n int64) []byte {
	for n < -0x40 || n >= 0x40 {
		b = append(b, byte(n)|0x80)
		n >>= 7
	}
	return append(b, byte(n)&0x7f)
}

func constantExpression(n uint32) []byte { return append(word(n).code[0].appendTo(nil), byte(opEnd)) }

func sized(content []byte) []byte {
	return append(binary.AppendUvarint(nil, uint64(len(content))), content...)
}

func vector(entries [][]byte) []byte {
	return append(binary.AppendUvarint(nil, uint64(len(entries))), slices.Concat(entries...)...)
}
