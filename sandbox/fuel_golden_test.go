package sandbox_test

import (
	"encoding/binary"
	"slices"
	"strings"
	"testing"

	"idlemesh/gpu/kernel"
	"idlemesh/sandbox"
	"idlemesh/sandbox/worker"
)

// The tests in this file pin the fuel of modules that are assembled here, so the numbers depend on no compiler. There
// is deliberately no -update flag.

// checkFuel fails the test if a pinned amount of fuel has changed.
func checkFuel(t *testing.T, what string, got, want uint64) {
	t.Helper()
	if got != want {
		t.Errorf("%s uses %d fuel, but %d is pinned.\n"+
			"A change to fuel accounting changes users' bills and what fits in their --fuel limits, and makes nodes "+
			"of different releases disagree. It needs a new mesh feature level and a new wasmbin.Version; "+
			"do not just edit the number.", what, got, want)
	}
}

// A fuelModule describes a module with more features than a guest has. All its functions have the type () -> () and
// two i32 locals. It has one page of memory, a mutable i32 global, a table of 64 entries that starts with the last
// function, and passive data and element segments with index 0.
type fuelModule struct {
	imports []imp
	data    string   // initial memory
	start   []byte   // body of _start, which has the first index after the imports
	funcs   [][]byte // bodies of the functions that follow _start
}

func (m fuelModule) wasm() []byte {
	types := [][]byte{{0x60, 0, 0}}
	var imports, bodies [][]byte
	for i, f := range m.imports {
		types = append(types, do([]byte{0x60}, text(string(f.params)), text(string(f.results))))
		imports = append(imports, do(text(f.module), text(f.name), []byte{0}, uleb(uint64(i+1))))
	}
	for _, code := range append([][]byte{m.start}, m.funcs...) {
		bodies = append(bodies, text(string(do([]byte{1, 2, vi32}, code, blockEnd))))
	}
	start, last := uleb(uint64(len(imports))), uleb(uint64(len(imports)+len(m.funcs)))
	atZero := do([]byte{0}, i32(0), blockEnd)
	return do([]byte("\x00asm\x01\x00\x00\x00"), section(1, vec(types...)), section(2, vec(imports...)),
		section(3, vec(slices.Repeat([][]byte{{0}}, len(bodies))...)),
		section(4, vec([]byte{0x70, 0, 64})), section(5, vec([]byte{0, 1})),
		section(6, vec(do([]byte{vi32, 1}, i32(0), blockEnd))),
		section(7, vec(do(text("_start"), []byte{0}, start), do(text("memory"), []byte{2, 0}))),
		section(9, vec(do([]byte{1, 0}, vec(slices.Repeat([][]byte{last}, 32)...)), do(atZero, vec(last)))),
		section(12, []byte{2}), section(10, vec(bodies...)),
		section(11, vec(do([]byte{1}, text(strings.Repeat("x", 1000))), do(atZero, text(m.data)))))
}

var (
	blockEnd = []byte{0x0b}
	nullRef  = []byte{0xd0, 0x70}
)

// countdown runs body n times. The given local holds the number of iterations that are left.
func countdown(local byte, n int64, body ...[]byte) []byte {
	return do(i32(n), []byte{0x21, local, 0x03, 0x40}, do(body...),
		[]byte{0x20, local}, i32(1), []byte{0x6b, 0x22, local, 0x0d, 0}, blockEnd)
}

// divide is an i32 division whose result is dropped.
var divide = do(i32(6), i32(3), []byte{0x6d}, drop)

// bulk is the instruction with the prefix 0xfc and the given opcode and immediates, applied to i32 operands.
func bulk(op []byte, operands ...int64) (code []byte) {
	for _, n := range operands {
		code = append(code, i32(n)...)
	}
	return do(code, []byte{0xfc}, op)
}

// A hostCall is a call of an imported function with constant arguments.
type hostCall struct {
	imp
	args []int64
}

func abiCall(name string, args ...int64) hostCall {
	f := sandbox.HostFuncs[slices.IndexFunc(sandbox.HostFuncs, func(f sandbox.HostFunc) bool { return f.Name == name })]
	return hostCall{imp{f.Module, f.Name, f.Params, f.Results}, args}
}

// wasiCall takes the parameter types as a string, with i for i32 and l for i64.
func wasiCall(name, params string, args ...int64) hostCall {
	return hostCall{wasi(name, []byte(strings.NewReplacer("i", "\x7f", "l", "\x7e").Replace(params))...), args}
}

// calling returns a module with the given initial memory that makes the calls in order and drops their results.
func calling(data string, calls ...hostCall) fuelModule {
	m := fuelModule{data: data}
	for i, c := range calls {
		m.imports = append(m.imports, c.imp)
		for j, n := range c.args {
			m.start = append(m.start, map[byte][]byte{
				vi32: i32(n), vi64: i64(n), vf64: do([]byte{0x44}, make([]byte, 8)),
			}[c.params[j]]...)
		}
		m.start = do(m.start, call(i), slices.Repeat(drop, len(c.results)))
	}
	return m
}

// fillCommand encodes a kernel command that fills one element of buffer 1.
func fillCommand() string {
	b := make([]byte, kernel.Size)
	for at, v := range map[int]uint32{0: uint32(kernel.Fill), 8: 1, 72: 1, 76: 1} {
		binary.LittleEndian.PutUint32(b[at:], v)
	}
	return string(b)
}

// A fuelCase is a module and the fuel that it uses. The module exits normally unless a limit is given.
type fuelCase struct {
	name   string
	fuel   uint64
	module interface{ wasm() []byte }
	limit  uint64
}

func instructionFuelCases() []fuelCase {
	code := func(parts ...[]byte) fuelModule { return fuelModule{start: do(parts...)} }
	blocks := func(n int) []byte { return slices.Repeat([]byte{0x02, 0x40}, n) }
	lowBits := func(mask int64) []byte { return do([]byte{0x20, 0}, i32(mask), []byte{0x71}) }
	global, counter := []byte{0x23, 0}, do(i32(0), []byte{0x28, 2, 0})
	// Go's compiler implements goto with a loop around a br_table, which the rewriter turns into direct branches.
	jump := func(to int64, depth byte) []byte { return do(i32(to), []byte{0x21, 1, 0x0c, depth}) }
	dispatch := do([]byte{0x03, 0x40}, blocks(3), []byte{0x20, 1, 0x0e, 2, 0, 1, 2}, blockEnd,
		jump(2, 2), blockEnd, []byte{0x0f}, blockEnd, divide, jump(1, 0), blockEnd)
	return []fuelCase{
		{name: "empty", fuel: 0, module: code()},
		{name: "loop over several fuel slices", fuel: 8_000_001, module: code(countdown(0, 1_000_000, divide))},
		{name: "nested loops", fuel: 4891, module: code(countdown(0, 30, countdown(1, 20, divide)))},
		{name: "long basic block", fuel: 12000, module: code(slices.Repeat(divide, 2000))},
		{name: "if and else", fuel: 711, module: code(countdown(0, 101,
			lowBits(1), []byte{0x04, 0x40}, divide, []byte{0x05, 0x01}, blockEnd))},
		{name: "br_table", fuel: 1063, module: code(countdown(0, 101, blocks(3), lowBits(3), []byte{0x0e, 2, 0, 1, 2},
			blockEnd, divide, blockEnd, divide, blockEnd))},
		{name: "br_table as goto", fuel: 19, module: code(dispatch)},
		{name: "select, globals and references", fuel: 11, module: code(global, global, global, []byte{0x1b},
			global, global, []byte{0x1c, 1, vi32, 0x24, 0}, []byte{0xd2, 0, 0xd1}, drop, []byte{0x3f, 0}, drop)},
		{name: "call", fuel: 1101, module: fuelModule{start: countdown(0, 100, call(1)), funcs: [][]byte{divide}}},
		{name: "call_indirect", fuel: 1401,
			module: fuelModule{start: countdown(0, 100, i32(0), []byte{0x11, 0, 0}), funcs: [][]byte{divide}}},
		{name: "recursion", fuel: 903, module: code(global, i32(100), []byte{0x49, 0x04, 0x40},
			global, i32(1), []byte{0x6a, 0x24, 0}, call(0), blockEnd)},
		{name: "memory.fill", fuel: 4078, module: code(bulk([]byte{0x0b, 0}, 0, 7, 65000))},
		{name: "short memory.fill", fuel: 16, module: code(bulk([]byte{0x0b, 0}, 0, 7, 15))},
		{name: "memory.copy", fuel: 328, module: code(bulk([]byte{0x0a, 0, 0}, 0, 100, 5000))},
		{name: "short memory.copy", fuel: 18, module: code(bulk([]byte{0x0a, 0, 0}, 0, 100, 32))},
		{name: "memory.fill and memory.copy in chunks", fuel: 4_260_372, module: code(i32(400), grow, drop,
			bulk([]byte{0x0b, 0}, 0, 7, 20<<20+9), bulk([]byte{0x0a, 0, 0}, 100, 0, 20<<20+9))},
		{name: "memory.init and data.drop", fuel: 94,
			module: code(bulk([]byte{0x08, 0, 0}, 0, 0, 1000), bulk([]byte{0x09, 0}))},
		{name: "memory.grow", fuel: 12788, module: code(i32(3), grow, drop)},
		{name: "failed memory.grow", fuel: 268_435_956, module: code(i32(-1), grow, drop)},
		{name: "table.get, table.set and table.size", fuel: 5,
			module: code(i32(1), i32(0), []byte{0x25, 0, 0x26, 0}, bulk([]byte{0x10, 0}), drop)},
		{name: "table.init and elem.drop", fuel: 47,
			module: code(bulk([]byte{0x0c, 0, 0}, 0, 0, 31), bulk([]byte{0x0d, 0}))},
		{name: "table.copy", fuel: 36, module: code(bulk([]byte{0x0e, 0, 0}, 1, 0, 40))},
		{name: "table.fill", fuel: 42, module: code(i32(0), nullRef, bulk([]byte{0x11, 0}, 50))},
		{name: "table.grow", fuel: 70, module: code(nullRef, bulk([]byte{0x0f, 0}, 10), drop)},
		{name: "step", fuel: 420, module: guest{step: true, data: "\x05",
			code: do(i32(0), counter, i32(1), []byte{0x6b, 0x36, 2, 0}, counter)}},
		{name: "loop stopped by the limit", fuel: 12349, module: code(forever(divide)), limit: 12345},
	}
}

func hostFuelCases() []fuelCase {
	// This memory has an iovec for 1000 bytes at address 0, and the given paths from address 16.
	paths := func(s string) string { return iovec(s + strings.Repeat("x", 1000-len(s))) }
	const (
		root, file = 3, 4 // descriptors
		result     = 2000 // address
		create     = 1    // flag of path_open
		read       = 1 << 1
		write      = 1<<6 | 1<<22
	)
	open := func(n, flags, rights int64) hostCall {
		return wasiCall("path_open", "iiiiillii", root, 0, 16, n, flags, rights, 0, 0, result)
	}
	buffer := abiCall("alloc", 4096)
	return []fuelCase{
		{name: "proc_exit", fuel: 303, module: calling("", hostCall{exitWith, []int64{0}})},
		{name: "clock_time_get", fuel: 303, module: calling("", wasiCall("clock_time_get", "ili", 0, 0, result))},
		{name: "random_get", fuel: 365, module: calling("", wasiCall("random_get", "ii", 0, 1000))},
		{name: "args_get", fuel: 315, module: calling("", wasiCall("args_get", "ii", 0, result))},
		{name: "environ_get", fuel: 315, module: calling("", wasiCall("environ_get", "ii", 0, result))},
		{name: "poll_oneoff", fuel: 603, module: calling("", wasiCall("poll_oneoff", "iiii", 0, 1000, 3, result))},
		{name: "fd_write to stdout", fuel: 465,
			module: calling(paths(""), wasiCall("fd_write", "iiii", 1, 0, 1, result))},
		{name: "fd_read and fd_pread of an input", fuel: 1233, module: calling(paths("in/a"), open(4, 0, read),
			wasiCall("fd_read", "iiii", file, 0, 1, result), wasiCall("fd_pread", "iiili", file, 0, 1, 0, result))},
		{name: "fd_pwrite and fd_filestat_set_size of an output", fuel: 1624, module: calling(paths("out/a"),
			open(5, create, write), wasiCall("fd_pwrite", "iiili", file, 0, 1, 0, result),
			wasiCall("fd_filestat_set_size", "il", file, 5000), wasiCall("fd_close", "i", file))},
		{name: "fd_readdir", fuel: 610, module: calling(paths("in"), open(2, 0, read),
			wasiCall("fd_readdir", "iiili", file, 0, 1000, 0, result))},
		{name: "path_rename", fuel: 1009, module: calling(paths("tmp/a/btmp/c"),
			wasiCall("path_create_directory", "iii", root, 16, 5), open(7, create, write),
			wasiCall("path_rename", "iiiiii", root, 16, 5, root, 23, 5))},
		{name: "progress, log and metric", fuel: 2009, module: calling(paths(""),
			abiCall("progress", 1, 2, 16, 100), abiCall("log", 1, 16, 100), abiCall("metric", 16, 8, 0))},
		{name: "checkpoint, restore and preempt_notice", fuel: 7071, module: calling("",
			abiCall("checkpoint", 0, 1000), abiCall("restore", 0, 1000), abiCall("preempt_notice"))},
		{name: "respond", fuel: 1065, module: calling("", abiCall("respond", 0, 1000))},
		{name: "alloc, write, read and free", fuel: 5055, module: calling("", buffer,
			abiCall("write", 1, 0, 0, 1000), abiCall("read", 1, 0, 0, 2000), abiCall("free", 1))},
		{name: "submit and wait", fuel: 3565,
			module: calling(strings.Repeat(fillCommand(), 3), buffer, abiCall("submit", 0, 3), abiCall("wait", 1))},
		{name: "info and last_error", fuel: 2206,
			module: calling("", abiCall("info", 0, 1000), abiCall("last_error", 0, 1000))},
		{name: "buffer_from_input", fuel: 2259, module: calling("/in/a", abiCall("buffer_from_input", 0, 5, 0, 0))},
	}
}

// run runs the module with fixed arguments, environment and input, and returns the fuel that it used.
func (c fuelCase) run(t *testing.T, p *sandbox.Pool) uint64 {
	t.Helper()
	wasm := c.module.wasm()
	h, s, want := newHost(wasm), spec(wasm), sandbox.Exited
	h.blobs["a"] = make([]byte, 4096)
	s.Inputs = map[string]sandbox.Input{"a": {Blob: "a", Size: 4096}}
	s.Args, s.Env = []string{strings.Repeat("a", 100)}, map[string]string{"KEY": strings.Repeat("v", 100)}
	s.Limits.Fuel = c.limit
	if c.limit > 0 {
		want = sandbox.OverLimit
	}
	res, err := p.Execute(t.Context(), "alice", s, h)
	if err != nil || res.End != want || res.Exit != 0 && want == sandbox.Exited {
		t.Fatalf("%s: Execute = %+v, %v; want the end %q", c.name, res, err, want)
	}
	return res.Usage.Fuel
}

func TestGoldenFuel(t *testing.T) {
	p := openPool(t, sandbox.Config{Start: worker.InProcess})
	for _, c := range append(instructionFuelCases(), hostFuelCases()...) {
		t.Run(c.name, func(t *testing.T) { checkFuel(t, "the module", c.run(t, p), c.fuel) })
	}
}

// TestGoldenFuelOfHostFunctions covers the functions that TestGoldenFuel cannot call, such as the blocking
// next_request, and makes sure that a new function gets a pinned cost.
func TestGoldenFuelOfHostFunctions(t *testing.T) {
	pinned := map[string]uint64{
		"progress": 500, "log": 1000, "metric": 500, "checkpoint": 5000, "restore": 1000, "preempt_notice": 1000,
		"next_request": 1000, "respond": 1000, "alloc": 2000, "free": 2000, "write": 300, "read": 300, "submit": 500,
		"wait": 500, "last_error": 200, "info": 2000, "buffer_from_input": 2000, "device_count": 200, "set_device": 200,
		"read_request": 300, "write_reply": 300, "write_from_request": 300, "read_to_reply": 300,
		"map": 5000, "launch": 5000, "add": 200, "min": 200, "max": 200,
	}
	for _, f := range sandbox.HostFuncs {
		if want, ok := pinned[f.Name]; ok {
			checkFuel(t, "a call of "+f.Name, f.Fuel, want)
		} else {
			t.Errorf("the new host function %s has no pinned fuel; add it to this test", f.Name)
		}
	}
}
