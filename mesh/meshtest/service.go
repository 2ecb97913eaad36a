package meshtest

import (
	"encoding/binary"
	"slices"
	"time"
)

// These are the indexes of the functions in a module that handles requests. Each has a type with the same index.
const (
	pollOneoff = iota
	nextRequest
	respond
	procExit
	entry
)

// These opcodes add to those of a Guest.
const (
	load8, i32Ne, i32Add, i32Mul              = 0x2d, 0x47, 0x6a, 0x6c
	f32Store, f32FromI32, i32FromF32, f32Load = 0x38, 0xb2, 0xa8, 0x2a
	load32, store32                           = 0x28, 0x36
)

// CountingService returns a service module that waits for the given time after each request. It then responds with
// the number of requests so far, as eight little-endian bytes, followed by the request.
func CountingService(pause time.Duration) []byte {
	return requestModule(pause, nil, slices.Concat([]byte{loop, none},
		number(textAddr+8), number(256<<10), []byte{call, nextRequest, set, 0},
		number(textAddr), number(textAddr), []byte{load, 3, 0, i64, 1, i64Add, store, 3, 0}, sleep(),
		number(textAddr), []byte{get, 0, i32, 8, i32Add, call, respond, i32, 1, brIf, 0, end}))
}

// DurableCounter returns a durable service that responds like CountingService. Each call also spins for a number of
// iterations, which must be positive.
func DurableCounter(spin int) []byte {
	return moduleWithRequests("serve", 0, nil, slices.Concat(
		number(spin), []byte{set, 0, loop, none, get, 0, i32, 1, i32Sub, tee, 0, brIf, 0, end},
		number(textAddr+8), number(256<<10), []byte{call, nextRequest, set, 0},
		number(textAddr), number(textAddr), []byte{load, 3, 0, i64, 1, i64Add, store, 3, 0},
		number(textAddr), []byte{get, 0, i32, 8, i32Add, call, respond}))
}

// LastReply returns a durable service that waits for the given time after its first request, replies with a number of
// bytes up to 256 KiB, and exits.
func LastReply(pause time.Duration, size int) []byte {
	return moduleWithRequests("serve", pause, nil, slices.Concat(
		number(textAddr), number(1024), []byte{call, nextRequest, drop}, sleep(),
		number(textAddr), number(size), []byte{call, respond, i32, 0, call, procExit}))
}

// These are the exit codes of AllReduces.
const (
	ExitCallFailed = 3
	ExitWrongSum   = 4
)

// AllReduces returns a module for a pool of the given size. In each round it waits for the given time, takes part in
// an all-reduce of 32 KiB that starts with the round's number, and checks the sum.
func AllReduces(ranks, rounds int, pause time.Duration) []byte {
	const size, replyAddr = 32 << 10, 1 << 16
	receive := slices.Concat(number(replyAddr), number(1+size), []byte{call, nextRequest, drop})
	exitIf := func(code byte) []byte { return []byte{opIf, none, i32, code, call, procExit, end} }
	return requestModule(pause, []byte{4, 0}, slices.Concat(receive, []byte{loop, none}, sleep(),
		number(textAddr+2), []byte{get, 0, i32, 1, i32Add, tee, 0, f32FromI32, f32Store, 0, 0},
		number(textAddr), number(2+size), []byte{call, respond}, receive,
		number(replyAddr), []byte{load8, 0, 0}, exitIf(ExitCallFailed),
		number(replyAddr+1), []byte{f32Load, 0, 0, i32FromF32, get, 0}, number(ranks), []byte{i32Mul, i32Ne},
		exitIf(ExitWrongSum),
		[]byte{get, 0}, number(rounds), []byte{i32Ne, brIf, 0, end}))
}

// SteppedAllReduces returns a module with a step function for an elastic pool. Each step receives a message and spins
// for a number of iterations. It then contributes 256 KiB that start with the step's number to an all-reduce.
func SteppedAllReduces(steps, spin int) []byte {
	const size, replyAddr = 256<<10 - 8, 5 << 16
	counter := slices.Concat(number(counterAddr), []byte{load32, 2, 0})
	return moduleWithRequests("step", 0, []byte{4, 0}, slices.Concat(
		number(replyAddr), number(256<<10), []byte{call, nextRequest, drop},
		number(spin), []byte{set, 0, loop, none, get, 0, i32, 1, i32Sub, tee, 0, brIf, 0, end},
		number(counterAddr), counter, []byte{i32, 1, i32Add, store32, 2, 0},
		number(textAddr+2), counter, []byte{f32FromI32, f32Store, 0, 0},
		number(textAddr), number(2+size), []byte{call, respond},
		counter, number(steps), []byte{i32Ne}))
}

// ElasticBarriers returns a module for an elastic pool. It waits for the given time before each barrier, and exits when
// it has passed the given number of them since the pool last changed.
func ElasticBarriers(rounds int, pause time.Duration) []byte {
	const replyAddr, restart, statusOffset, brBack = 1 << 16, 2, 3, 0x0c
	return requestModule(pause, []byte{3, 0}, slices.Concat([]byte{loop, none},
		number(replyAddr), number(1024), []byte{call, nextRequest, drop},
		number(replyAddr), []byte{load8, 0, 0, i32, restart, i32Ne, opIf, none},
		number(replyAddr), []byte{load8, 0, statusOffset, opIf, none, i32, ExitCallFailed, call, procExit, end, end},
		// The count of barriers grows by one, or becomes zero after a restart.
		[]byte{get, 0, i32, 1, i32Add}, number(replyAddr), []byte{load8, 0, 0, i32, restart, i32Ne, i32Mul, tee, 0},
		number(rounds), []byte{i32Ne, opIf, none}, sleep(),
		number(textAddr), number(2), []byte{call, respond, brBack, 1, end, end}))
}

func number(n int) []byte { return append([]byte{i32}, signed(int64(n))...) }

// The sleep function returns the instructions that wait for a module's pause.
func sleep() []byte {
	return slices.Concat(number(subscriptionAddr), number(eventAddr), number(1), number(resultAddr),
		[]byte{call, pollOneoff, drop})
}

// requestModule returns a module that runs code with one i32 local, and has the given data at textAddr.
func requestModule(pause time.Duration, data, code []byte) []byte {
	return moduleWithRequests("_start", pause, data, code)
}

// moduleWithRequests returns a module that exports code with one i32 local under a name, which is _start, step or
// serve. The module has the given data at textAddr.
func moduleWithRequests(name string, pause time.Duration, data, code []byte) []byte {
	results, pages := 0, byte(5)
	if name == "step" {
		results, pages = 1, 9
	}
	memory := make([]byte, textAddr)
	memory[subscriptionAddr+16] = 1 // the monotonic clock
	binary.LittleEndian.PutUint64(memory[subscriptionAddr+24:], uint64(pause))
	const typeI32 = 0x7f
	function := func(params, results int) []byte {
		return slices.Concat([]byte{0x60}, sized(slices.Repeat([]byte{typeI32}, params)),
			sized(slices.Repeat([]byte{typeI32}, results)))
	}
	imported := func(module, name string, t byte) []byte {
		return slices.Concat(sized([]byte(module)), sized([]byte(name)), []byte{0, t})
	}
	const wasi, job = "wasi_snapshot_preview1", "mesh_job_v1"
	return slices.Concat([]byte("\x00asm\x01\x00\x00\x00"),
		section(1, function(4, 1), function(2, 1), function(2, 0), function(1, 0), function(0, results)),
		section(2, imported(wasi, "poll_oneoff", pollOneoff), imported(job, "next_request", nextRequest),
			imported(job, "respond", respond), imported(wasi, "proc_exit", procExit)),
		section(3, []byte{entry}),
		section(5, []byte{0, pages}),
		section(7, append(sized([]byte(name)), 0, entry), append(sized([]byte("memory")), 2, 0)),
		section(10, sized(slices.Concat([]byte{1, 1, typeI32}, code, []byte{end}))),
		section(11, slices.Concat([]byte{0, i32, 0, end}, sized(append(memory, data...)))))
}
