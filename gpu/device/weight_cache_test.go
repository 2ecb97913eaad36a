package device_test

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"idlemesh/gpu/device"
	"idlemesh/gpu/device/cpu"
	"idlemesh/gpu/kernel"
)

// A source supplies a file's bytes to Load and counts the chunks that were read.
type source struct {
	io.ReaderAt
	chunks int
}

func (s *source) fill(off uint64, p []byte) error {
	s.chunks++
	_, err := s.ReadAt(p, int64(off))
	return err
}

func (s *source) load(t *testing.T, run *device.Session, name string, size uint64) kernel.Buffer {
	t.Helper()
	b, err := run.Load(name, size, s.fill)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func TestLoadIsShared(t *testing.T) {
	d := device.New(cpu.New(4<<20), 0)
	want := bytes.Repeat([]byte("weights."), 3<<17)[:3<<20-4]
	src := &source{ReaderAt: bytes.NewReader(want)}
	a, b := d.Session(0, ref), d.Session(0, ref)
	x, y := src.load(t, a, "w", uint64(len(want))), src.load(t, b, "w", uint64(len(want)))
	if src.chunks != 3 {
		t.Errorf("read %d chunks, want 3 (a single upload)", src.chunks)
	}
	for s, h := range map[*device.Session]kernel.Buffer{a: x, b: y} {
		got := make([]byte, len(want))
		if err := s.Read(h, 0, got); err != nil || !bytes.Equal(got, want) {
			t.Errorf("handle %d has the wrong contents (%v)", h, err)
		}
	}
	if _, err := b.Alloc(1<<20 + 8); !errors.Is(err, device.ErrQuota) {
		t.Errorf("Alloc = %v, want ErrQuota because shared weights count against the quota", err)
	}
	alloc(t, b, 1<<20)
	if _, err := b.Load("w", 8, src.fill); !errors.Is(err, device.ErrBuffer) && !errors.Is(err, device.ErrQuota) {
		t.Errorf("the same name with another size: %v", err)
	}
	if err := a.Free(x); err != nil {
		t.Fatal(err)
	}
	got := make([]byte, 8)
	if err := b.Read(y, 8, got); err != nil || string(got) != "weights." {
		t.Errorf("after another run's Free: %q, %v", got, err)
	}
	b.Close()
	src.load(t, a, "w", uint64(len(want)))
	if src.chunks != 3 {
		t.Errorf("cached weights were read again: %d chunks", src.chunks)
	}
}

// TestLoadIsReadOnly passes a loaded buffer as each operand of every kernel and checks that it never changes.
func TestLoadIsReadOnly(t *testing.T) {
	d := device.New(cpu.New(1<<20), 0)
	want := bytes.Repeat([]byte{0, 0, 0x80, 0x3f}, 1<<10)
	src := &source{ReaderAt: bytes.NewReader(want)}
	s := d.Session(0, ref)
	defer s.Close()
	w, free := src.load(t, s, "w", 4<<10), [4]kernel.Buffer{
		alloc(t, s, 4<<10), alloc(t, s, 4<<10), alloc(t, s, 4<<10), alloc(t, s, 4<<10),
	}
	if err := s.Write(w, 0, []byte{1}); !errors.Is(err, device.ErrReadOnly) {
		t.Errorf("Write = %v, want ErrReadOnly", err)
	}
	refused := 0
	for _, spec := range kernel.Specs {
		for at := range 4 {
			for _, m := range []uint32{1, 2, 4} {
				c := kernel.Command{Op: spec.Op, M: m, N: 4, K: 4, L: 2, Params: [10]uint32{1, 8}}
				ops := []*kernel.Operand{&c.Dst, &c.A, &c.B, &c.C}
				for i, o := range ops {
					o.Buffer = free[i]
				}
				ops[at].Buffer = w
				makePlausible(&c)
				if _, err := s.Submit([]kernel.Command{c}); err != nil && strings.Contains(err.Error(), "read only") {
					refused++
				}
			}
		}
		got := make([]byte, len(want))
		if err := s.Read(w, 0, got); err != nil || !bytes.Equal(got, want) {
			t.Fatalf("%s changed an input (%v)", spec.Name, err)
		}
	}
	if refused == 0 {
		t.Error("no command was rejected for writing to a read-only buffer")
	}
	// kv_append, topk and adamw also write to operand C.
	c := kernel.Command{
		Op: kernel.TopK, M: 1, N: 8, K: 2, Dst: at(free[0], 0), A: at(free[1], 0),
		C: kernel.Operand{Buffer: w, Type: kernel.I32},
	}
	if _, err := s.Submit([]kernel.Command{c}); !errors.Is(err, kernel.ErrCommand) ||
		!strings.Contains(err.Error(), "C is written") {
		t.Errorf("topk with a read-only C = %v, want ErrCommand", err)
	}
}

// TestUnusedWeightsAreEvictedLRU checks that unused weights stay cached until their memory is needed, and that the
// least recently used are freed first.
func TestUnusedWeightsAreEvictedLRU(t *testing.T) {
	frees := 0
	d := device.New(freeSpy{cpu.New(1 << 20), func() { frees++ }}, 4<<10)
	src := &source{ReaderAt: bytes.NewReader(make([]byte, 8<<10))}
	s := d.Session(0, ref)
	handles := map[string]kernel.Buffer{}
	for _, n := range []string{"a", "b", "c", "d"} {
		handles[n] = src.load(t, s, n, 1<<10)
	}
	for _, n := range []string{"b", "a", "d", "c"} { // release order, oldest first
		if err := s.Free(handles[n]); err != nil {
			t.Fatal(err)
		}
	}
	if frees != 0 {
		t.Errorf("%d buffers were evicted although there was enough memory", frees)
	}
	alloc(t, s, 1<<10) // evicts the weights named "b"
	src.chunks = 0
	src.load(t, s, "a", 1<<10)
	if src.chunks != 0 || frees != 1 {
		t.Errorf("want a still cached and 1 eviction, got %d evictions", frees)
	}
	src.load(t, s, "b", 1<<10)
	if src.chunks != 1 || frees != 2 { // This evicts the weights named "d".
		t.Errorf("reloading b read %d chunks with %d evictions in total, want 1 and 2", src.chunks, frees)
	}
	if _, err := s.Alloc(2 << 10); !errors.Is(err, device.ErrQuota) || frees != 2 {
		t.Errorf("more than the device has: %v, %d freed", err, frees)
	}
	s.Close()
	d.KeepWarm(0)
	if frees != 6 {
		t.Errorf("%d freed in the end, want all 6", frees)
	}
	if _, err := d.Session(0, ref).Alloc(4 << 10); err != nil {
		t.Errorf("device memory was not fully released: %v", err)
	}
}

// TestKeepWarm checks that the cache of unused weights stays within the KeepWarm limit.
func TestKeepWarm(t *testing.T) {
	d := device.New(cpu.New(1<<20), 0)
	d.KeepWarm(2 << 10)
	src := &source{ReaderAt: bytes.NewReader(make([]byte, 8<<10))}
	s := d.Session(0, ref)
	for i := range 8 {
		src.load(t, s, fmt.Sprint(i), 1<<10)
	}
	s.Close()
	src.chunks = 0
	s = d.Session(0, ref)
	for i := range 8 {
		src.load(t, s, fmt.Sprint(i), 1<<10)
	}
	if src.chunks != 6 {
		t.Errorf("%d of 8 were read again, want 6", src.chunks)
	}
}

// TestResize checks that shrinking a device evicts unused weights, keeps those in use and rejects allocations beyond
// the new limit.
func TestResize(t *testing.T) {
	d := device.New(cpu.New(1<<20), 8<<10)
	src := &source{ReaderAt: bytes.NewReader(make([]byte, 8<<10))}
	s := d.Session(0, ref)
	h := src.load(t, s, "warm", 2<<10)
	src.load(t, s, "used", 2<<10)
	if err := s.Free(h); err != nil {
		t.Fatal(err)
	}
	d.Resize(1 << 10)
	for name, want := range map[string]int{"used": 0, "warm": 1} {
		src.chunks = 0
		_, err := s.Load(name, 2<<10, src.fill)
		if name == "warm" && !errors.Is(err, device.ErrQuota) || name == "used" && err != nil || src.chunks > want {
			t.Errorf("%s, after the device shrank: %v, %d pieces read", name, err, src.chunks)
		}
	}
	d.Resize(1 << 40)
	if d.Quota() != 8<<10 {
		t.Errorf("the device grew to %d", d.Quota())
	}
	alloc(t, s, 2<<10)
	if _, err := d.Session(0, ref).Alloc(6 << 10); !errors.Is(err, device.ErrQuota) {
		t.Errorf("beyond the device: %v", err)
	}
}

// TestLoadFails checks that a failed Load uses no quota or handle and can be retried.
func TestLoadFails(t *testing.T) {
	d := device.New(cpu.New(1<<20), 0)
	s := d.Session(4<<10, ref)
	broken := errors.New("the blob is gone")
	if _, err := s.Load("w", 4<<10, func(uint64, []byte) error { return broken }); !errors.Is(err, broken) {
		t.Fatalf("Load = %v", err)
	}
	for _, size := range []uint64{0, 4<<10 + 1, 1 << 63, ^uint64(0)} {
		if _, err := s.Load("x", size, nil); err == nil {
			t.Errorf("Load of %d bytes succeeded, want an error", size)
		}
	}
	src := &source{ReaderAt: bytes.NewReader(make([]byte, 4<<10))}
	if h := src.load(t, s, "w", 4<<10); h != 1 {
		t.Errorf("handle %d after refusals, want the first", h)
	}
}

// TestConcurrentLoads checks that a second Load of the same name waits for the first Load, and takes over the upload
// if the first session is closed.
func TestConcurrentLoads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := device.New(cpu.New(8<<20), 0)
		first, second := d.Session(0, ref), d.Session(0, ref)
		var wg sync.WaitGroup
		hold := make(chan struct{})
		wg.Go(func() {
			_, err := first.Load("w", 3<<20, func(off uint64, p []byte) error {
				if off > 0 {
					<-hold
				}
				return nil
			})
			if !errors.Is(err, device.ErrClosed) {
				t.Errorf("interrupted Load = %v, want ErrClosed", err)
			}
		})
		synctest.Wait()
		src := &source{ReaderAt: bytes.NewReader(make([]byte, 3<<20))}
		wg.Go(func() { src.load(t, second, "w", 3<<20) })
		synctest.Wait()
		if src.chunks != 0 {
			t.Error("the second Load did not wait for the first")
		}
		first.Close()
		close(hold)
		wg.Wait()
		if src.chunks != 3 {
			t.Errorf("the second loaded %d pieces, want 3", src.chunks)
		}
	})
}

// sparseBackend accepts writes of any size but records only one byte per 64 MiB.
type sparseBackend struct {
	*cpu.Backend
	kept map[uint64]byte
	at   uint64
}

func (h *sparseBackend) Info() kernel.Info                   { return kernel.Info{VRAM: 1 << 40} }
func (h *sparseBackend) Alloc(uint64) (kernel.Buffer, error) { return 1, nil }
func (h *sparseBackend) Free(kernel.Buffer)                  {}
func (h *sparseBackend) Write(_ kernel.Buffer, off uint64, p []byte) error {
	if off != h.at {
		return fmt.Errorf("a piece at %d, want %d", off, h.at)
	}
	h.at += uint64(len(p))
	if off%(64<<20) == 0 {
		h.kept[off] = p[0]
	}
	return nil
}

// prefixReader reads only the first bytes of each chunk, to avoid copying gigabytes of file holes.
type prefixReader struct{ io.ReaderAt }

func (b prefixReader) ReadAt(p []byte, off int64) (int, error) {
	if n, err := b.ReaderAt.ReadAt(p[:min(len(p), 64)], off); err != nil {
		return n, err
	}
	return len(p), nil
}

// TestLoadBeyond4GiB checks that Load can upload an input that is larger than a guest's 4 GiB address space. The
// input is a sparse file.
func TestLoadBeyond4GiB(t *testing.T) {
	const size = 4<<30 + 128<<20
	f, err := os.Create(filepath.Join(t.TempDir(), "weights"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	marks := []uint64{0, 64 << 20, 4<<30 - 64<<20, 4 << 30, 4<<30 + 64<<20}
	if err := f.Truncate(size); err != nil {
		t.Fatal(err)
	}
	for i, off := range marks {
		if _, err := f.WriteAt([]byte{byte(i + 1)}, int64(off)); err != nil {
			t.Fatal(err)
		}
	}
	h := &sparseBackend{Backend: cpu.New(1), kept: map[uint64]byte{}}
	src := &source{ReaderAt: prefixReader{f}}
	src.load(t, device.New(h, 0).Session(0, ref), "w", size)
	if h.at != size {
		t.Errorf("got %d bytes, want %d", h.at, uint64(size))
	}
	for off, b := range h.kept {
		if want := byte(slices.Index(marks, off) + 1); b != want {
			t.Errorf("at %d is %d, want %d", off, b, want)
		}
	}
}

// TestInputsFeedKernels checks that a kernel can read a loaded buffer.
func TestInputsFeedKernels(t *testing.T) {
	s := device.New(cpu.New(1<<20), 0).Session(0, ref)
	in, err := binary.Append(nil, binary.LittleEndian, []float32{1, 2, 3, 4})
	if err != nil {
		t.Fatal(err)
	}
	src := &source{ReaderAt: bytes.NewReader(in)}
	w, x := src.load(t, s, "w", 16), alloc(t, s, 16)
	add := kernel.Command{Op: kernel.Add, M: 1, N: 4, Dst: at(x, 0), A: at(w, 0), B: at(w, 0)}
	if _, err := s.Submit([]kernel.Command{add}); err != nil {
		t.Fatal(err)
	}
	var got [4]float32
	out := make([]byte, 16)
	if err := s.Read(x, 0, out); err != nil {
		t.Fatal(err)
	}
	if _, err := binary.Decode(out, binary.LittleEndian, &got); err != nil || got != [4]float32{2, 4, 6, 8} {
		t.Errorf("twice the input is %v, %v", got, err)
	}
}

func TestReplayDeviceReadsNoWeights(t *testing.T) {
	d, err := device.Open(device.Replay, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	s := d.Session(0, kernel.Reference{})
	defer s.Close()
	if _, err := s.Load("weights", 16<<30, func(uint64, []byte) error { return errors.New("read") }); err != nil {
		t.Error(err)
	}
}
