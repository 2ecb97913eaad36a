package meshtest

import (
	"bytes"
	"slices"
)

// Logger returns a module that logs a number of lines of the given length, and reports a number of metrics. The nth
// metric has a name of n bytes. Both numbers must be positive.
func Logger(lines, length, metrics int) []byte {
	const (
		log, metric, main = 0, 1, 2
		typeI32, typeF64  = 0x7f, 0x7c
		f64Const          = 0x44
	)
	function := func(params ...byte) []byte { return slices.Concat([]byte{0x60}, sized(params), sized(nil)) }
	imported := func(name string, t byte) []byte {
		return slices.Concat(sized([]byte("mesh_job_v1")), sized([]byte(name)), []byte{0, t})
	}
	countDown := func(n int, body ...[]byte) []byte {
		return slices.Concat(number(n), []byte{set, 0, loop, none}, slices.Concat(body...),
			[]byte{get, 0, i32, 1, i32Sub, tee, 0, brIf, 0, end})
	}
	code := slices.Concat(
		countDown(lines, number(1), number(0), number(length), []byte{call, log}),
		countDown(metrics, number(0), []byte{get, 0, f64Const}, make([]byte, 8), []byte{call, metric}))
	text := bytes.Repeat([]byte{'x'}, max(length, metrics))
	return slices.Concat([]byte("\x00asm\x01\x00\x00\x00"),
		section(1, function(typeI32, typeI32, typeI32), function(typeI32, typeI32, typeF64), function()),
		section(2, imported("log", log), imported("metric", metric)),
		section(3, []byte{main}),
		section(5, []byte{0, 1}),
		section(7, append(sized([]byte("_start")), 0, main), append(sized([]byte("memory")), 2, 0)),
		section(10, sized(slices.Concat([]byte{1, 1, typeI32}, code, []byte{end}))),
		section(11, slices.Concat([]byte{0, i32, 0, end}, sized(text))))
}
