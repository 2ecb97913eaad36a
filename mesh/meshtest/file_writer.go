package meshtest

import (
	"encoding/binary"
	"slices"
)

// FileWriter returns a module that writes one output file, which is too large for a segment of a blob store.
func FileWriter() []byte {
	const (
		pathOpen, fdWrite, main   = 0, 1, 2
		typeI32, typeI64          = 0x7f, 0x7e
		flagCreate, rightsToWrite = 1, 1<<2 | 1<<6
		path, size                = "out/file", 60_000
	)
	memory := append(make([]byte, textAddr), path...)
	binary.LittleEndian.PutUint32(memory[iovecAddr+4:], size)
	function := func(results []byte, params ...byte) []byte {
		return slices.Concat([]byte{0x60}, sized(params), sized(results))
	}
	imported := func(name string, t byte) []byte {
		return slices.Concat(sized([]byte("wasi_snapshot_preview1")), sized([]byte(name)), []byte{0, t})
	}
	code := slices.Concat(
		invoke(pathOpen, number(rootFD), number(0), number(textAddr), number(len(path)), number(flagCreate),
			longNumber(rightsToWrite), longNumber(0), number(0), number(resultAddr)),
		invoke(fdWrite, number(resultAddr), []byte{load32, 2, 0}, number(iovecAddr), number(1), number(resultAddr)))
	errno := []byte{typeI32}
	return slices.Concat([]byte("\x00asm\x01\x00\x00\x00"),
		section(1, function(errno, typeI32, typeI32, typeI32, typeI32, typeI32, typeI64, typeI64, typeI32, typeI32),
			function(errno, typeI32, typeI32, typeI32, typeI32), function(nil)),
		section(2, imported("path_open", pathOpen), imported("fd_write", fdWrite)),
		section(3, []byte{main}),
		section(5, []byte{0, 1}),
		section(7, append(sized([]byte("_start")), 0, main), append(sized([]byte("memory")), 2, 0)),
		section(10, sized(slices.Concat([]byte{0}, code, []byte{end}))),
		section(11, slices.Concat([]byte{0, i32, 0, end}, sized(memory))))
}
