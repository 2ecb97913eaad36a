package sandbox_test

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"unsafe"

	"idlemesh/gpu/kernel"
	"idlemesh/sandbox"
	"idlemesh/sandbox/wasmbin"
)

func TestProfileCountsStallsAndLeavesTheTranscriptAlone(t *testing.T) {
	fill := kernel.Command{Op: kernel.Fill, M: 1, N: 1024, Dst: kernel.Operand{Buffer: 1}}
	submit := do(i32(0), i32(1), call(1), drop)
	read := do(i32(1), i64(0), i32(1024), i32(4), call(2), drop)
	wasm := guest{
		imports: []imp{
			{"mesh_gpu_v1", "alloc", []byte{vi64}, []byte{vi32}},
			{"mesh_gpu_v1", "submit", []byte{vi32, vi32}, []byte{vi64}},
			{"mesh_gpu_v1", "read", []byte{vi32, vi64, vi32, vi32}, []byte{vi32}},
		},
		data: unsafe.String((*byte)(unsafe.Pointer(&fill)), kernel.Size),
		code: do(i64(4096), call(0), drop, submit, submit, read, read, submit, read),
	}.wasm()
	e, s := newEngine(t, false), spec(wasm)
	plain, profiled := newHost(wasm), newHost(wasm)
	s.Record = true
	if res := e.Run(t.Context(), s, plain, nil); res.End != sandbox.Exited || res.Profile != nil {
		t.Fatalf("without a profile: %+v", res)
	}
	s.Profile = true
	res := e.Run(t.Context(), s, profiled, nil)
	p := res.Profile
	if p == nil || p.Submits != 3 || p.Stalls != 2 || p.Fuel != res.Usage.Fuel ||
		len(p.Kernels) != 1 || p.Kernels[0].Work != res.Usage.Work {
		t.Errorf("profile %+v for the usage %+v", p, res.Usage)
	}
	if plain.out(sandbox.Transcript) != profiled.out(sandbox.Transcript) {
		t.Error("the transcripts differ")
	}
}

func TestTrapHasTheOffsetOfItsInstruction(t *testing.T) {
	const load, emptyLoop = "\x28\x02\x00", "\x03\x40\x0b"
	code := do([]byte(emptyLoop+emptyLoop), i32(-8), []byte(load), drop)
	bare := guest{code: code}.wasm()
	wasm := wasmbin.AppendCustom(bare, ".debug_line", []byte("a node never parses this"))
	e := newEngine(t, false)
	without := e.Run(t.Context(), spec(bare), newHost(bare), nil)
	with := e.Run(t.Context(), spec(wasm), newHost(wasm), nil)
	if with.Usage.Fuel != without.Usage.Fuel {
		t.Errorf("DWARF changes the fuel from %d to %d", without.Usage.Fuel, with.Usage.Fuel)
	}
	var offset int
	added := strings.TrimSpace(strings.TrimPrefix(with.Error, without.Error))
	if _, err := fmt.Sscanf(added, "0x%x: "+sandbox.MeteredCode(), &offset); err != nil {
		t.Fatalf("%q: %v", with.Error, err)
	}
	sources, err := sandbox.SourceMap(wasm)
	if err != nil {
		t.Fatal(err)
	}
	const beforeCode = 3 // the numbers of functions, bytes and locals
	want := beforeCode + bytes.Index(code, []byte(load))
	if got, ok := sources.Original(offset); !ok || got != want {
		t.Errorf("offset %d maps to %d, want %d", offset, got, want)
	}
}

func TestRedirectedStdinReadsTheInput(t *testing.T) {
	g := printing(1, "......") // Its iovec lies in the memory that the redirection borrows.
	if _, err := sandbox.RedirectStdin(g.wasm()); err == nil {
		t.Error("a module without fd_read is accepted")
	}
	g.imports = append(g.imports, wasi("fd_read", vi32, vi32, vi32, vi32))
	g.code = do(i32(0), i32(0), i32(1), i32(8), call(1), drop, g.code)
	wasm := wasmbin.AppendCustom(g.wasm(), ".debug_line", []byte("lines"))
	for range 2 { // The second time, the module has a start function.
		var err error
		if wasm, err = sandbox.RedirectStdin(wasm); err != nil {
			t.Fatal(err)
		}
		h, s := newHost(wasm), spec(wasm)
		h.blobs["piped"] = []byte("text")
		s.Inputs = map[string]sandbox.Input{wasmbin.StdinInput: {Blob: "piped", Size: 4}}
		res := newEngine(t, false).Run(t.Context(), s, h, nil)
		if h.out("stdout") != "text.." || len(wasmbin.DWARF(wasm)) != 1 {
			t.Errorf("stdout %q, DWARF %q, result %+v", h.out("stdout"), wasmbin.DWARF(wasm), res)
		}
	}
}

func TestGuardedModuleFailsOnlyIfItReadsItsStdin(t *testing.T) {
	run := func(fd int64, redirect bool) (sandbox.Result, string) {
		g := printing(1, "......")
		g.imports = append(g.imports, wasi("fd_read", vi32, vi32, vi32, vi32))
		g.code = do(i32(fd), i32(0), i32(1), i32(8), call(1), drop, g.code)
		wasm, err := sandbox.GuardStdin(g.wasm())
		if err == nil && redirect {
			wasm, err = sandbox.RedirectStdin(wasm)
		}
		if err != nil {
			t.Fatal(err)
		}
		h, s := newHost(wasm), spec(wasm)
		h.blobs["piped"] = []byte("text")
		s.Inputs = map[string]sandbox.Input{wasmbin.StdinInput: {Blob: "piped", Size: 4}}
		res := newEngine(t, false).Run(t.Context(), s, h, nil)
		return res, h.out("stdout") + h.out("stderr")
	}
	if res, printed := run(0, false); res.Exit != 2 || printed != wasmbin.WithheldStdinMessage {
		t.Errorf("reading stdin prints %q: %+v", printed, res)
	}
	if res, printed := run(9, false); res.Exit != 0 || printed != "......" {
		t.Errorf("reading another descriptor prints %q: %+v", printed, res)
	}
	if res, printed := run(0, true); res.Exit != 0 || printed != "text.." {
		t.Errorf("reading a file as descriptor 0 prints %q: %+v", printed, res)
	}
}
