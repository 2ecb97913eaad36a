package meshtest

import (
	"encoding/binary"
	"slices"
	"testing"
	"time"

	"idlemesh/gpu/device/custom"
	"idlemesh/gpu/kernel"
	"idlemesh/sandbox/sandboxtest"
)

// A Program describes a tiny Wasm module that uses its device. The module copies Data to buffer 1. Each step then
// submits List and sleeps, and the last step prints the buffer's bytes. The host can snapshot the module between steps.
type Program struct {
	Data  []float32
	List  []kernel.Command
	Steps int
	Pause time.Duration
	// Padding is the number of zero bytes that follow Data on the device.
	Padding int
	// Serves makes the module a service without snapshots. It submits List for each request, and responds with the
	// buffer's bytes.
	Serves bool
	// Durable makes the module a durable service, which responds to requests as with Serves.
	Durable bool
	// Pools makes the module a rank of an elastic pool, which all-reduces its buffer after each step. It ends after Steps
	// sums, or with another rank. It prints four zero bytes unless the first two elements of some sum have differed.
	Pools bool
	// Kernel is an own kernel named k. If it is set, the module runs Map after each List, with one call of launch.
	Kernel []byte
	Map    kernel.Map
}

// adderLength is the number of values in each of an Adder's two vectors.
const adderLength = 64

// Adder returns a program whose every kernel call adds one to a vector, and what it prints on an honest device.
func Adder(steps, callsPerStep int) (p Program, prints string) {
	vector := func(x int) []float32 { return slices.Repeat([]float32{float32(x)}, adderLength) }
	sum, ones := kernel.Operand{Buffer: 1}, kernel.Operand{Buffer: 1, Offset: 4 * adderLength}
	add := kernel.Command{Op: kernel.Add, Dst: sum, A: sum, B: ones, M: 1, N: adderLength}
	list := slices.Repeat([]kernel.Command{add}, callsPerStep)
	p = Program{Data: slices.Concat(vector(0), vector(1)), List: list, Steps: steps}
	return p, string(bytesOf(slices.Concat(vector(steps*callsPerStep), vector(1))))
}

func bytesOf(v any) []byte {
	b, err := binary.Append(nil, binary.LittleEndian, v)
	if err != nil {
		panic(err)
	}
	return b
}

// Wasm returns the module.
func (a Program) Wasm() []byte {
	memory := make([]byte, textAddr)
	memory[subscriptionAddr+16] = 1 // the monotonic clock
	binary.LittleEndian.PutUint64(memory[subscriptionAddr+24:], uint64(a.Pause))
	binary.LittleEndian.PutUint32(memory[iovecAddr:], textAddr)
	binary.LittleEndian.PutUint32(memory[iovecAddr+4:], uint32(4*len(a.Data)))
	memory = slices.Concat(memory, bytesOf(a.Data), bytesOf(a.List))
	if a.Kernel != nil {
		memory = a.appendMap(memory)
	}
	const i32, i64 = 0x7f, 0x7e
	function := func(result byte, params ...byte) []byte {
		return slices.Concat([]byte{0x60}, sized(params), []byte{1, result})
	}
	imported := func(module, name string, t byte) []byte {
		return slices.Concat(sized([]byte(module)), sized([]byte(name)), []byte{0, t})
	}
	const wasi, device = "wasi_snapshot_preview1", "mesh_gpu_v1"
	types := [][]byte{function(i32), function(i32, i32, i32, i32, i32), function(i32, i64),
		function(i32, i32, i64, i32, i32), function(i64, i32, i32)}
	imports := [][]byte{imported(wasi, "poll_oneoff", 1), imported(wasi, "fd_write", 1), imported(device, "alloc", 2),
		imported(device, "write", 3), imported(device, "read", 3), imported(device, "submit", 4)}
	name, code := "step", a.step()
	requestTypes := [][]byte{function(i32, i32, i32), {0x60, 2, i32, i32, 0}}
	requestImports := [][]byte{imported("mesh_job_v1", "next_request", 5), imported("mesh_job_v1", "respond", 6)}
	switch {
	case a.Serves || a.Durable:
		types[0] = []byte{0x60, 0, 0}
		types = append(types, requestTypes...)
		copy(imports, requestImports)
		name, code = "_start", a.serve()
		if a.Durable {
			name, code = "serve", a.serveOnce()
		}
	case a.Pools:
		types = append(types, requestTypes...)
		imports = append(imports, requestImports...)
		memory, code = a.rank(memory)
	}
	if a.Kernel != nil {
		imports[submitImport] = imported(device, "launch", byte(len(types)))
		types = append(types, function(i32, i32, i32, i32))
	}
	module := slices.Concat([]byte("\x00asm\x01\x00\x00\x00"),
		section(1, types...), section(2, imports...),
		section(3, []byte{0}),
		section(5, []byte{0, byte(len(memory)>>16 + 1)}),
		section(7, append(sized([]byte(name)), 0, byte(len(imports))), append(sized([]byte("memory")), 2, 0)),
		section(10, sized(append([]byte{0}, code...))),
		section(11, slices.Concat([]byte{0, 0x41, 0, 0x0b}, sized(memory))))
	if a.Kernel != nil {
		return custom.Embed(module, a.Kernel)
	}
	return module
}

// submitImport is the index of the import submit, or of launch in its place.
const submitImport = 5

// submit returns the instructions that run the list.
func (a Program) submit() []byte {
	list := number(textAddr + 4*len(a.Data))
	if a.Kernel != nil {
		return invoke(submitImport, list, number(len(a.List)+1), number(1))
	}
	return invoke(submitImport, list, number(len(a.List)))
}

func longNumber(n int) []byte { return append([]byte{i64}, signed(int64(n))...) }

// invoke returns the instructions that call a function and drop its result.
func invoke(f byte, args ...[]byte) []byte { return append(slices.Concat(args...), call, f, drop) }

// serve returns the body of a service's function _start.
func (a Program) serve() []byte {
	const receive, answer, alloc, write, read = 0, 1, 2, 3, 4
	size := 4 * len(a.Data)
	return slices.Concat(
		invoke(alloc, longNumber(size+a.Padding)), invoke(write, number(1), longNumber(0), number(textAddr), number(size)),
		[]byte{loop, none},
		invoke(receive, number(0), number(textAddr)),
		a.submit(),
		invoke(read, number(1), longNumber(0), number(textAddr), number(size)),
		number(textAddr), number(size), []byte{call, answer, i32, 1, brIf, 0, end, end})
}

// serveOnce returns the body of a durable service's function serve.
func (a Program) serveOnce() []byte {
	const receive, answer, alloc, write, read, i64Eqz = 0, 1, 2, 3, 4, 0x50
	size := 4 * len(a.Data)
	return slices.Concat(
		number(counterAddr), []byte{load, 3, 0, i64Eqz, opIf, none}, invoke(alloc, longNumber(size+a.Padding)),
		invoke(write, number(1), longNumber(0), number(textAddr), number(size)),
		number(counterAddr), []byte{i64, 1, store, 3, 0, end},
		invoke(receive, number(0), number(0)),
		a.submit(),
		invoke(read, number(1), longNumber(0), number(textAddr), number(size)),
		number(textAddr), number(size), []byte{call, answer, end})
}

// step returns the body of the step function.
func (a Program) step() []byte {
	const poll, print, alloc, write, read, i64Eqz = 0, 1, 2, 3, 4, 0x50
	done, size := append(number(counterAddr), load, 3, 0), 4*len(a.Data)
	return slices.Concat(
		done, []byte{i64Eqz, opIf, none}, invoke(alloc, longNumber(size+a.Padding)),
		invoke(write, number(1), longNumber(0), number(textAddr), number(size)), []byte{end},
		a.submit(),
		invoke(poll, number(subscriptionAddr), number(eventAddr), number(1), number(resultAddr)),
		number(counterAddr), done, []byte{i64, 1, i64Add, store, 3, 0},
		done, longNumber(a.Steps), []byte{i64Ne, opIf, none, i32, 1, opReturn, end},
		invoke(read, number(1), longNumber(0), number(textAddr), number(size)),
		invoke(print, number(1), number(iovecAddr), number(1), number(resultAddr)), []byte{i32, 0, end})
}

// BuildExample compiles a module of wasm-examples with the given -buildmode.
func BuildExample(t testing.TB, name, mode string) []byte {
	t.Helper()
	return sandboxtest.Example(t, name, "-buildmode="+mode)
}
