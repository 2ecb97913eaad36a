//go:build slow

package sandbox_test

import (
	"encoding/binary"
	"flag"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"unsafe"

	"idlemesh/gpu/kernel"
	"idlemesh/sandbox"
)

var stateMiB = flag.Int64("state-mib", 1088, "device memory of TestLargeDeviceStateIsResumed, a multiple of 64")

// A snapshotFileHost keeps its snapshot in a file.
type snapshotFileHost struct {
	*savingHost
	file *os.File
}

func (h snapshotFileHost) Open(name string) (io.ReaderAt, error) {
	if name == sandbox.Snapshot {
		return h.file, nil
	}
	return h.savingHost.Open(name)
}

func (h snapshotFileHost) Create(name string) (io.WriteCloser, error) {
	if name == sandbox.Snapshot {
		return os.Create(h.file.Name())
	}
	return h.savingHost.Create(name)
}

// twoStepGuest fills a buffer with random numbers in its first step. In the second, it prints the sum of each MiB.
func twoStepGuest(mib int64) []byte {
	const flagAt, commandsAt, sumsAt, partMiB = 12, 16, 1 << 18, 64
	g := guest{step: true, pages: 8, imports: []imp{
		wasi("fd_write", vi32, vi32, vi32, vi32), {"mesh_gpu_v1", "alloc", []byte{vi64}, []byte{vi32}},
		{"mesh_gpu_v1", "submit", []byte{vi32, vi32}, []byte{vi64}},
		{"mesh_gpu_v1", "read", []byte{vi32, vi64, vi32, vi32}, []byte{vi32}},
	}}
	data, _ := binary.Append(nil, binary.LittleEndian, [commandsAt / 4]uint32{sumsAt, uint32(4 * mib)})
	submit := func(c kernel.Command) []byte {
		at := int64(len(data))
		data = append(data, unsafe.Slice((*byte)(unsafe.Pointer(&c)), kernel.Size)...)
		return do(i32(at), i32(1), call(2), drop)
	}
	first, second := do(i64(mib<<20), call(1), drop, i64(4*mib), call(1), drop), []byte(nil)
	for at := uint64(0); at < uint64(mib); at += partMiB {
		part := kernel.Operand{Buffer: 1, Offset: at << 20}
		first = do(first, submit(kernel.Command{Op: kernel.Random, M: partMiB, N: 1 << 18, Dst: part,
			Params: [10]uint32{uint32(at), 4: kernel.Uniform}}))
		second = do(second, submit(kernel.Command{Op: kernel.Reduce, M: partMiB, N: 1 << 18, K: 1, A: part,
			Dst: kernel.Operand{Buffer: 2, Offset: 4 * at}, Params: [10]uint32{kernel.ReduceSum}}))
	}
	second = do(second, i32(2), i64(0), i32(sumsAt), i32(4*mib), call(3), drop,
		i32(1), i32(0), i32(1), i32(8), call(0), drop)
	load, store := []byte{0x28, 2, 0}, []byte{0x36, 2, 0}
	ifSet, otherwise, end := []byte{0x04, vi32}, []byte{0x05}, []byte{0x0b}
	g.data = string(data)
	g.code = do(i32(flagAt), load, ifSet, second, i32(0), otherwise, first, i32(flagAt), i32(1), store, i32(1), end)
	return g.wasm()
}

// The worker's memory limit leaves it 512 MiB besides the device's buffers.
//
// Slow: it writes and reads more than a GiB.
func TestLargeDeviceStateIsResumed(t *testing.T) {
	size, wasm := uint64(*stateMiB)<<20, twoStepGuest(*stateMiB)
	p := openPool(t, sandbox.Config{Device: "cpu", Memory: 512 << 20, CPUMemory: size + 1<<20, Spares: -1})
	file, err := os.Create(filepath.Join(t.TempDir(), "snapshot"))
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	s := spec(wasm)
	s.Every, s.Limits.VRAM, s.Limits.Wall = 1, 0, 3_600_000
	run := func() *savingHost {
		defer p.StopTenantWorkers()
		h := &savingHost{testHost: newHost(wasm)}
		res, err := p.Execute(t.Context(), "alice", s, snapshotFileHost{h, file})
		if err != nil || res.End != sandbox.Exited {
			t.Fatalf("%+v, %v", res, err)
		}
		return h
	}
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	if h := run(); !strings.Contains(h.why, "larger than 1024 MiB") {
		t.Errorf("with the default limit: %d snapshots, %q", len(h.snapshots), h.why)
	}
	s.MaxSnapshot = 2 * size
	original := run()
	info, err := file.Stat()
	if err != nil || len(original.snapshots) != 1 || uint64(info.Size()) < size {
		t.Fatalf("%d snapshots, %q, %v, %v", len(original.snapshots), original.why, info, err)
	}
	s.Resume = sandbox.Input{Blob: sandbox.Snapshot, Size: info.Size()}
	want := original.out("stdout")
	got := run().out("stdout")
	if got != want || len(want) != int(4**stateMiB) || strings.Contains(want, "\x00\x00\x00\x00") {
		t.Errorf("the resumed run has other sums, or some are zero: %.32x, want %.32x", got, want)
	}
	runtime.ReadMemStats(&after)
	grown := (after.Sys - before.Sys) >> 20
	t.Logf("the snapshot has %d MiB, and the node's process has grown by %d MiB", info.Size()>>20, grown)
	if grown > 512 {
		t.Error("the node's memory is not bounded")
	}
}
