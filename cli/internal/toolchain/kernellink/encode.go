package kernellink

import (
	"encoding/binary"
	"slices"

	"idlemesh/gpu/device/custom"
	"idlemesh/sandbox/wasmbin"
)

// encode returns the kernel as a module of its own.
func (k *kernel) encode(name string, stack uint32, constants wasmbin.Segment) []byte {
	const functionKind, i32, mutable, pageSize = 0, 0x7f, 1, 64 << 10
	indices := map[*function]int{}
	var imports, declarations [][]byte
	for i, f := range k.functions {
		indices[f] = i
		if f.Import == nil {
			declarations = append(declarations, number(int(f.Type)))
			continue
		}
		names := slices.Concat(sized([]byte(f.Import.Module)), sized([]byte(f.Import.Name)))
		imports = append(imports, slices.Concat(names, []byte{functionKind}, number(int(f.Type))))
	}
	pages := (int(constants.Address)+len(constants.Data))/pageSize + 1
	module := slices.Concat([]byte("\x00asm\x01\x00\x00\x00"),
		[]byte{wasmbin.TypeSection}, sized(k.types),
		section(wasmbin.ImportSection, imports...),
		section(wasmbin.FunctionSection, declarations...),
		section(wasmbin.MemorySection, append([]byte{0}, number(pages)...)),
		section(wasmbin.GlobalSection, append([]byte{i32, mutable}, constant(custom.StackAddress+stack)...)),
		section(wasmbin.ExportSection, slices.Concat(sized([]byte(name)), []byte{functionKind}, number(indices[k.root]))))
	code, lines := encodeCode(k.functions[len(imports):], indices)
	module = slices.Concat(module, []byte{wasmbin.CodeSection}, sized(code))
	for i := range lines {
		lines[i].Offset += len(module) - len(code)
	}
	if len(constants.Data) > 0 {
		segment := slices.Concat([]byte{0}, constant(constants.Address), sized(constants.Data))
		module = append(module, section(wasmbin.DataSection, segment)...)
	}
	return custom.WithLines(module, lines)
}

// encodeCode returns the content of the code section, and lines whose offsets count from its start.
func encodeCode(functions []*function, indices map[*function]int) (code []byte, lines []custom.Line) {
	code = number(len(functions))
	var last custom.Line
	for _, f := range functions {
		firstLine := len(lines)
		body := slices.Clone(f.locals)
		for _, in := range f.code {
			if in.position != last.Position || in.reason != last.Reason {
				last = custom.Line{Offset: len(body), Position: in.position, Reason: in.reason}
				lines = append(lines, last)
			}
			if in.callee != nil {
				body = append(append(body, opCall), number(indices[in.callee])...)
			} else {
				body = append(body, in.Bytes...)
			}
		}
		code = append(code, sized(body)...)
		for i := firstLine; i < len(lines); i++ {
			lines[i].Offset += len(code) - len(body)
		}
	}
	return code, lines
}

func number(n int) []byte { return binary.AppendUvarint(nil, uint64(n)) }

func sized(b []byte) []byte { return append(number(len(b)), b...) }

func section(id byte, entries ...[]byte) []byte {
	if len(entries) == 0 {
		return nil
	}
	return append([]byte{id}, sized(append(number(len(entries)), slices.Concat(entries...)...))...)
}

// constant returns the constant expression for an i32.
func constant(value uint32) []byte {
	b := []byte{opI32Const}
	v := int32(value)
	for ; v < -64 || v > 63; v >>= 7 {
		b = append(b, byte(v)|0x80)
	}
	return append(b, byte(v)&0x7f, opEnd)
}
