package meshtest

import (
	"encoding/binary"
	"slices"
	"time"
)

// A Guest describes a tiny hand-assembled Wasm module that compiles instantly. In each step, the module runs a busy
// loop, sleeps and reports progress. After the last step it prints a fixed text.
type Guest struct {
	Steps int
	Pause time.Duration // sleep time per step
	Spin  int           // busy-loop iterations per step
	Says  string        // text written to stdout, at most 60,000 bytes
	// If Saves is true, the module exports a step function instead of _start, so that the host can snapshot the guest
	// between steps.
	Saves bool
	// If Keeps is true, the _start function checkpoints its step counter at each step and restores the counter on
	// startup.
	Keeps bool
	// If Reports is true, every step prints Says, and reports its number as two metrics. Their names are the first byte
	// and the first two bytes of Says. Reports cannot be combined with Keeps.
	Reports bool
	// State is the number of bytes that each step fills with ones, which makes snapshots that large.
	State int
}

// These are the addresses in guest memory of the arguments and results of host calls.
const (
	subscriptionAddr = 0   // subscription passed to poll_oneoff
	eventAddr        = 64  // event returned by poll_oneoff
	counterAddr      = 104 // number of completed steps
	iovecAddr        = 112 // iovec passed to fd_write
	resultAddr       = 120
	textAddr         = 128
	stateAddr        = pageSize
)

// Wasm returns the module.
func (g Guest) Wasm() []byte {
	memory := make([]byte, textAddr, textAddr+len(g.Says))
	memory[subscriptionAddr+16] = 1 // the monotonic clock
	binary.LittleEndian.PutUint64(memory[subscriptionAddr+24:], uint64(g.Pause))
	binary.LittleEndian.PutUint32(memory[iovecAddr:], textAddr)
	binary.LittleEndian.PutUint32(memory[iovecAddr+4:], uint32(len(g.Says)))
	memory = append(memory, g.Says...)
	const i32, i64 = 0x7f, 0x7e
	function := func(params ...byte) func(results ...byte) []byte {
		return func(results ...byte) []byte { return slices.Concat([]byte{0x60}, sized(params), sized(results)) }
	}
	imported := func(module, name string, t byte) []byte {
		return slices.Concat(sized([]byte(module)), sized([]byte(name)), []byte{0, t})
	}
	begin := slices.Concat(sized([]byte("_start")), []byte{0, start})
	if g.Saves {
		begin = slices.Concat(sized([]byte("step")), []byte{0, step})
	}
	fourth, fourthType := "checkpoint", function(i32, i32)()
	if g.Reports {
		const f64 = 0x7c
		fourth, fourthType = "metric", function(i32, i32, f64)()
	}
	return slices.Concat([]byte("\x00asm\x01\x00\x00\x00"),
		section(1, function()(), function(i32, i32, i32, i32)(i32), function(i64, i64, i32, i32)(), function()(i32),
			fourthType,
			function(i32, i32)(i32)),
		section(2, imported("wasi_snapshot_preview1", "poll_oneoff", 1), imported("mesh_job_v1", "progress", 2),
			imported("wasi_snapshot_preview1", "fd_write", 1), imported("mesh_job_v1", fourth, 4),
			imported("mesh_job_v1", "restore", 5)),
		section(3, []byte{3}, []byte{0}),
		section(5, binary.AppendUvarint([]byte{0}, uint64(1+(g.State+pageSize-1)/pageSize))),
		section(7, begin, append(sized([]byte("memory")), 2, 0)),
		section(10, sized(slices.Concat([]byte{1, 1, i64}, g.step())),
			sized(slices.Concat([]byte{0}, g.start()))),
		section(11, slices.Concat([]byte{0, 0x41, 0, 0x0b}, sized(memory))))
}

// These are the indexes of the module's two functions, which follow its five imports, and the Wasm opcodes they use.
const (
	step, start = 5, 6

	loop, opIf, end, brIf, opReturn, call, drop = 0x03, 0x04, 0x0b, 0x0d, 0x0f, 0x10, 0x1a
	get, set, tee, load, store, i32, i64        = 0x20, 0x21, 0x22, 0x29, 0x37, 0x41, 0x42
	i64Ne, i64Add, i64Sub                       = 0x52, 0x7c, 0x7d
	none                                        = 0x40
)

// step returns the body of the step function, which returns 1 if more steps remain. Local 0 is the spin counter.
func (g Guest) step() []byte {
	spin, steps := signed(int64(max(g.Spin, 1))), signed(int64(max(g.Steps, 1)))
	at := append([]byte{i32}, signed(counterAddr)...)
	done := append(at[:len(at):len(at)], load, 3, 0)
	say := slices.Concat([]byte{i32, 1, i32}, signed(iovecAddr), []byte{i32, 1, i32}, signed(resultAddr),
		[]byte{call, 2, drop})
	var eachStep, lastStep []byte = nil, say
	if g.Reports {
		const f64FromI64 = 0xb9
		metric := func(length byte) []byte {
			return slices.Concat([]byte{i32}, signed(textAddr), []byte{i32, length}, done, []byte{f64FromI64, call, 3})
		}
		eachStep, lastStep = slices.Concat(say, metric(1), metric(2)), nil
	}
	var fill []byte
	if g.State > 0 {
		memoryFill := []byte{0xfc, 0x0b, 0}
		fill = slices.Concat([]byte{i32}, signed(stateAddr), []byte{i32, 1, i32}, signed(int64(g.State)), memoryFill)
	}
	return slices.Concat(fill,
		[]byte{i64}, spin, []byte{set, 0},
		[]byte{loop, none, get, 0, i64, 1, i64Sub, tee, 0, i64, 0, i64Ne, brIf, 0, end},
		[]byte{i32, subscriptionAddr, i32}, signed(eventAddr), []byte{i32, 1, i32}, signed(resultAddr),
		[]byte{call, 0, drop},
		at, done, []byte{i64, 1, i64Add, store, 3, 0},
		done, []byte{i64}, steps, []byte{i32, 0, i32, 0, call, 1}, eachStep,
		done, []byte{i64}, steps, []byte{i64Ne, opIf, none, i32, 1, opReturn, end},
		lastStep, []byte{i32, 0, end})
}

// start returns the body of _start, which runs all steps.
func (g Guest) start() []byte {
	if !g.Keeps {
		return []byte{loop, none, call, step, brIf, 0, end, end}
	}
	kept := slices.Concat([]byte{i32}, signed(counterAddr), []byte{i32, 8})
	return slices.Concat(kept, []byte{call, 4, drop, loop, none}, kept, []byte{call, 3, call, step, brIf, 0, end, end})
}

func section(id byte, items ...[]byte) []byte {
	return append([]byte{id}, sized(append([]byte{byte(len(items))}, slices.Concat(items...)...))...)
}

// The sized function returns b prefixed with its length.
func sized(b []byte) []byte { return append(binary.AppendUvarint(nil, uint64(len(b))), b...) }

// The signed function encodes n as signed LEB128.
func signed(n int64) (b []byte) {
	for {
		c := byte(n & 0x7f)
		n >>= 7
		if n == 0 && c&0x40 == 0 || n == -1 && c&0x40 != 0 {
			return append(b, c)
		}
		b = append(b, c|0x80)
	}
}
