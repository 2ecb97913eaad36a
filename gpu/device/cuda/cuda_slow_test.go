//go:build slow && linux && cgo

package cuda_test

import (
	"bytes"
	"errors"
	"testing"

	"encoding/binary"
	"idlemesh/gpu/kernel"
	"testing/synctest"
	"time"

	"idlemesh/gpu/device"
	"idlemesh/gpu/device/cuda"
)

// TestNewerTarget checks that kernels are retargeted to sm_75 if the driver no longer supports sm_70.
//
// Slow: PoCL compiles the kernels again for another target.
func TestNewerTarget(t *testing.T) {
	b := openGPU(t, noSM70GPU)
	h, err := b.Alloc(8)
	if err != nil {
		t.Fatal(err)
	}
	got := make([]byte, 8)
	if err := errors.Join(b.Launch(nil, []kernel.Command{fill(h, 2, 0x07070707)}), b.Read(h, 0, got)); err != nil ||
		!bytes.Equal(got, bytes.Repeat([]byte{7}, 8)) {
		t.Errorf("a fill gives % x, %v", got, err)
	}
}

// TestOutOfMemoryIsRecoverable checks that a full GPU returns ErrMemory and keeps working.
//
// Slow: It loads the fake driver, for which PoCL compiles kernels.
func TestOutOfMemoryIsRecoverable(t *testing.T) {
	b := openGPU(t, healthyGPU)
	b.OnLost(func(err error) { t.Errorf("lost: %v", err) })
	const piece = 64 << 20
	var all []kernel.Buffer
	for {
		h, err := b.Alloc(piece)
		if errors.Is(err, cuda.ErrMemory) {
			break
		}
		if err != nil || len(all) > 16 {
			t.Fatalf("buffer %d: %v", len(all), err)
		}
		all = append(all, h)
	}
	b.Free(all[0])
	h, err := b.Alloc(piece)
	if err != nil {
		t.Fatalf("after a buffer was freed: %v", err)
	}
	if err := b.Launch(nil, []kernel.Command{fill(h, 1, 1)}); err != nil {
		t.Errorf("Launch on a full GPU: %v", err)
	}
}

// TestLostGPU checks that every call on a failed GPU reports ErrLost and invokes the OnLost callback.
//
// Slow: It loads the fake driver, for which PoCL compiles kernels.
func TestLostGPU(t *testing.T) {
	b := openGPU(t, crashingGPU)
	lost := 0
	b.OnLost(func(error) { lost++ })
	h, err := b.Alloc(8)
	if err != nil {
		t.Fatal(err)
	}
	for i, do := range []func() error{
		func() error { return b.Launch(nil, []kernel.Command{fill(h, 1, 1)}) },
		func() error { return b.Launch(nil, []kernel.Command{fill(h, 1, 1)}) },
		func() error { _, err := b.Alloc(8); return err },
		func() error { return b.Write(h, 0, make([]byte, 8)) },
		func() error { return b.Read(h, 0, make([]byte, 8)) },
		func() error { b.Free(h); return cuda.ErrLost },
	} {
		if err := do(); !errors.Is(err, cuda.ErrLost) || lost != i+1 {
			t.Errorf("step %d: got %v and %d OnLost calls in total", i, err, lost)
		}
	}
}

// TestIdleContextIsReleased checks that the CUDA context is created on first use and destroyed after an idle period.
//
// Slow: It loads the fake driver, for which PoCL compiles kernels.
func TestIdleContextIsReleased(t *testing.T) {
	lib := driver(t)
	openGPU(t, healthyGPU)
	synctest.Test(t, func(t *testing.T) {
		b, err := cuda.OpenLibrary(lib, healthyGPU)
		if err != nil {
			t.Fatal(err)
		}
		defer b.Close()
		look := func(when string, want bool) {
			if b.HasContext() != want {
				t.Errorf("%s: HasContext = %v, want the opposite", when, !want)
			}
		}
		look("when opened", false)
		for range 2 {
			h, err := b.Alloc(8)
			if err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Hour)
			look("with a buffer", true)
			b.Free(h)
			look("when the buffer is freed", true)
			time.Sleep(time.Hour)
			synctest.Wait()
			look("an hour later", false)
		}
	})
}

// TestNoDataLeaksBetweenTenants checks that GPU memory written by one tenant is never visible to another. The second
// tenant allocates memory both while the first is running and after the first has closed its backend.
//
// Slow: It loads the fake driver, for which PoCL compiles kernels.
func TestNoDataLeaksBetweenTenants(t *testing.T) {
	lib := driver(t)
	openGPU(t, healthyGPU)
	open := func() *cuda.Backend {
		b, err := cuda.OpenLibrary(lib, healthyGPU)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { b.Close() })
		return b
	}
	secret := bytes.Repeat([]byte("secret"), 1000)
	write := func(b *cuda.Backend, size uint64) kernel.Buffer {
		h, err := b.Alloc(size)
		if err == nil {
			err = b.Write(h, 0, secret[:min(size, uint64(len(secret)))])
		}
		if err != nil {
			t.Fatal(err)
		}
		return h
	}
	look := func(who string, b *cuda.Backend, size uint64) {
		h, err := b.Alloc(size)
		got := make([]byte, size)
		if err == nil {
			err = b.Read(h, 0, got)
		}
		if err != nil || bytes.Count(got, []byte{0}) != len(got) {
			t.Errorf("%s finds %.20q in %d bytes, %v", who, got, size, err)
		}
		b.Free(h)
	}
	sizes := []uint64{1, 256, 6000, 1 << 20, 70 << 20}
	for range 3 {
		alice, bob := open(), open()
		for _, size := range sizes {
			h := write(alice, size)
			look("bob while alice holds her buffer", bob, size)
			alice.Free(h)
			look("alice's next run", alice, size)
			look("bob after alice's run", bob, size)
			write(alice, size)
		}
		alice.Close()
		for _, size := range sizes {
			look("bob after alice", bob, size)
		}
		bob.Close()
	}
}

// TestPlanningDoesNotAllocate checks that planning a command list reuses the memory of the previous plan.
//
// Slow: It loads the fake driver, for which PoCL compiles kernels.
func TestPlanningDoesNotAllocate(t *testing.T) {
	b := openGPU(t, healthyGPU)
	cmds, err := decodeCommands(b)
	if err != nil {
		t.Fatal(err)
	}
	if n := testing.AllocsPerRun(100, func() { b.Launches(cmds) }); n > 0 {
		t.Errorf("%v allocations for a list of %d", n, len(cmds))
	}
}

// TestTransfersSpanStagingBuffers checks copies that are shorter than, equal to and longer than the staging buffer.
//
// Slow: It loads the fake driver, for which PoCL compiles kernels.
func TestTransfersSpanStagingBuffers(t *testing.T) {
	b := openGPU(t, healthyGPU)
	want := make([]byte, 13<<20)
	for i := 0; i < len(want); i += 4 {
		binary.LittleEndian.PutUint32(want[i:], uint32(i))
	}
	for _, size := range []int{1, 4 << 20, 4<<20 + 1, 8 << 20, 13 << 20} {
		h, err := b.Alloc(uint64(size) + 3)
		if err != nil {
			t.Fatal(err)
		}
		got := make([]byte, size)
		if err := errors.Join(b.Write(h, 3, want[:size]), b.Read(h, 3, got)); err != nil || !bytes.Equal(got, want[:size]) {
			t.Errorf("%d bytes do not read back as written: %v", size, err)
		}
		b.Free(h)
	}
}

// Transfers and launches must take effect in the order of their calls, also when the staging buffer wraps around.
//
// Slow: It loads the fake driver, for which PoCL compiles kernels.
func TestWorkInFlightKeepsItsOrder(t *testing.T) {
	const words = 100_000
	s := device.New(openGPU(t, healthyGPU), 0).Session(0, kernel.Reference{})
	h, err := s.Alloc(8 * words)
	if err != nil {
		t.Fatal(err)
	}
	source, results := make([]byte, 4*words), make([][]byte, 40)
	for i := range results {
		source[0], source[len(source)-1], results[i] = byte(i), byte(i), make([]byte, len(source))
		err = errors.Join(err, s.Write(h, 0, source))
		_, errSubmit := s.Submit([]kernel.Command{{Op: kernel.Copy, M: 1, N: words,
			Dst: kernel.Operand{Buffer: h, Offset: 4 * words}, A: kernel.Operand{Buffer: h}}})
		err = errors.Join(err, errSubmit, s.ReadLater(h, 4*words, results[i]))
	}
	if err := errors.Join(err, s.Close(), s.Flush()); err != nil {
		t.Fatal(err)
	}
	for i, p := range results {
		if p[0] != byte(i) || p[len(p)-1] != byte(i) {
			t.Errorf("read %d has the data of writes %d and %d", i, p[0], p[len(p)-1])
		}
	}
	if s.Spent().Busy == 0 {
		t.Error("the session has used no device time")
	}
}
