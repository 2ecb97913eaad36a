package sandbox_test

import (
	"context"
	"slices"
	"testing"
	"time"
	"unsafe"

	"idlemesh/gpu/device"
	"idlemesh/gpu/device/cpu"
	"idlemesh/gpu/kernel"
	"idlemesh/sandbox"
	"idlemesh/sandbox/trace"
	"idlemesh/sandbox/worker"
)

// A lateBackend delivers a deferred read as late as it may, and counts how often the host waits for data.
type lateBackend struct {
	*cpu.Backend
	deliveries []func()
	waits      int
}

func (b *lateBackend) Enqueue(cmds []kernel.Command) (func() (time.Duration, error), error) {
	return func() (time.Duration, error) { return time.Microsecond, nil }, b.Launch(nil, cmds)
}

func (b *lateBackend) ReadLater(h kernel.Buffer, off uint64, p []byte) error {
	data := make([]byte, len(p))
	b.deliveries = append(b.deliveries, func() { copy(p, data) })
	return b.Backend.Read(h, off, data)
}

func (b *lateBackend) Read(h kernel.Buffer, off uint64, p []byte) error {
	err := b.ReadLater(h, off, p)
	_ = b.Sync()
	return err
}

func (b *lateBackend) Sync() error {
	for _, deliver := range b.deliveries {
		deliver()
	}
	b.deliveries, b.waits = nil, b.waits+1
	return nil
}

// samplingGuest submits three lists that are each sampled, reads a word, and submits three more.
func samplingGuest() []byte {
	const words = 1 << 20
	g := guest{imports: []imp{
		{"mesh_gpu_v1", "alloc", []byte{vi64}, []byte{vi32}}, {"mesh_gpu_v1", "submit", []byte{vi32, vi32}, []byte{vi64}},
		{"mesh_gpu_v1", "read", []byte{vi32, vi64, vi32, vi32}, []byte{vi32}},
	}}
	c := kernel.Command{Op: kernel.Random, M: 1, N: words, Dst: kernel.Operand{Buffer: 1},
		Params: [10]uint32{4: kernel.Uniform}}
	g.data = string(unsafe.Slice((*byte)(unsafe.Pointer(&c)), kernel.Size))
	lists := slices.Repeat(do(i32(0), i32(1), call(1), drop), 3)
	g.code = do(i64(4*words), call(0), drop, lists, i32(1), i64(0), i32(1000), i32(4), call(2), drop, lists)
	return g.wasm()
}

// A checker's CPU reads each sample at once, and must arrive at the same trace as a GPU that does not.
func TestDeferredSamplesGiveTheSameTrace(t *testing.T) {
	wasm := samplingGuest()
	run := func(b device.Backend, version kernel.Version, again *sandbox.Recompute) trace.State {
		p := openPool(t, sandbox.Config{Spares: -1, Start: func(ctx context.Context) (*sandbox.Process, error) {
			return worker.InProcessWith(ctx, func(string, uint64) (*device.Device, error) { return device.New(b, 0), nil })
		}})
		s := spec(wasm)
		s.Limits.VRAM, s.Kernels, s.Trace = 0, version, &sandbox.Tracing{Recompute: again}
		res, err := p.Execute(t.Context(), "alice", s, newHost(wasm))
		if err != nil || res.Trace == nil || res.Trace.Chain == [32]byte{} {
			t.Fatalf("%+v, %v", res, err)
		}
		return *res.Trace
	}
	for _, tc := range []struct {
		version kernel.Version
		again   *sandbox.Recompute
		waits   int
	}{
		{0, nil, 7}, {6, nil, 2},
		{6, &sandbox.Recompute{Cut: true, Steps: 2}, 1}, // The run is stopped with samples on their way.
	} {
		late := &lateBackend{Backend: cpu.New(1 << 24)}
		got, want := run(late, tc.version, tc.again), run(cpu.New(1<<24), tc.version, tc.again)
		if got != want || late.waits != tc.waits {
			t.Errorf("version %d: %d waits and %+v, want %d and %+v", tc.version, late.waits, got, tc.waits, want)
		}
	}
}
