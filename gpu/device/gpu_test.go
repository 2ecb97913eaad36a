package device_test

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math"
	"slices"
	"strings"
	"sync"
	"testing"

	"idlemesh/gpu/device"
	"idlemesh/gpu/device/cpu"
	"idlemesh/gpu/kernel"
)

var ref = kernel.Reference{FLOPS: 1e9, Bandwidth: 1e9}

func at(b kernel.Buffer, off uint64) kernel.Operand { return kernel.Operand{Buffer: b, Offset: off} }

func alloc(t *testing.T, s *device.Session, size uint64) kernel.Buffer {
	t.Helper()
	b, err := s.Alloc(size)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func TestOpen(t *testing.T) {
	best := device.Paths()
	best = slices.DeleteFunc(best, func(p device.Path) bool { return !p.Opens })
	backend, _, _ := strings.Cut(best[0].Device, ":")
	for name, want := range map[string]string{"": backend, "auto": backend, "cpu": "cpu", "sim:t4": "simulated"} {
		d, err := device.Open(name, 1<<20)
		if err != nil {
			t.Fatal(err)
		}
		if got := d.Info().Backend; got != want {
			t.Errorf("Open(%q) is %s, want %s", name, got, want)
		}
		d.Close()
	}
	for _, name := range []string{"cuda:99", "cuda", "cuda:-1", "opencl:99", "opencl", "sim:", "sim:none", "cpu:1"} {
		if _, err := device.Open(name, 0); err == nil || !strings.Contains(err.Error(), name[:3]) {
			t.Errorf("Open(%q) = %v, want an error that names the device", name, err)
		}
	}
}

func TestQuotas(t *testing.T) {
	d := device.New(cpu.New(1<<20), 4096)
	a, b := d.Session(3072, ref), d.Session(0, ref)
	first := alloc(t, a, 2000)
	if _, err := a.Alloc(1025); !errors.Is(err, device.ErrQuota) {
		t.Errorf("Alloc beyond the session's quota = %v, want ErrQuota", err)
	}
	if _, err := b.Alloc(2049); !errors.Is(err, device.ErrQuota) {
		t.Errorf("Alloc beyond the device's remaining quota = %v, want ErrQuota", err)
	}
	for _, size := range []uint64{math.MaxUint64, math.MaxUint64 - 300, 1 << 63} {
		if _, err := b.Alloc(size); !errors.Is(err, device.ErrQuota) {
			t.Errorf("%d bytes: %v, want ErrQuota", size, err)
		}
	}
	if _, err := b.Alloc(0); err == nil {
		t.Error("Alloc(0) succeeded, want an error")
	}
	if err := a.Free(first); err != nil {
		t.Fatal(err)
	}
	alloc(t, b, 4096)
	if err := b.Close(); err != nil {
		t.Fatal(err)
	}
	alloc(t, a, 3072)
}

func TestTinyBuffersAreChargedAPage(t *testing.T) {
	s := device.New(cpu.New(1<<20), 0).Session(1<<16, ref)
	n := 0
	for ; n < 1000; n++ {
		if _, err := s.Alloc(1); err != nil {
			break
		}
	}
	if n != 256 {
		t.Errorf("%d buffers of a byte in 64 KiB, want 256", n)
	}
}

func TestHandlesArePrivateAndNeverReused(t *testing.T) {
	d := device.New(cpu.New(1<<20), 0)
	a, b := d.Session(0, ref), d.Session(0, ref)
	one, two := alloc(t, a, 8), alloc(t, a, 8)
	mine := alloc(t, b, 8)
	if mine != one {
		t.Errorf("first handles of two sessions are %d and %d, want them equal so that runs are deterministic",
			one, mine)
	}
	if err := b.Write(mine, 0, []byte("secret!!")); err != nil {
		t.Fatal(err)
	}
	if err := b.Read(two, 0, make([]byte, 8)); !errors.Is(err, device.ErrBuffer) {
		t.Errorf("reading another run's handle: %v", err)
	}
	if _, err := b.Submit([]kernel.Command{{Op: kernel.Fill, M: 1, N: 1, Dst: at(two, 0)}}); !errors.Is(err,
		kernel.ErrCommand) {
		t.Errorf("filling another run's handle: %v", err)
	}
	if err := a.Free(two); err != nil {
		t.Fatal(err)
	}
	if again := alloc(t, a, 8); again == two || again == one {
		t.Errorf("handle %d was given out twice", again)
	}
	for name, err := range map[string]error{"twice": a.Free(two), "none": a.Free(0), "write": a.Write(two, 0, nil)} {
		if !errors.Is(err, device.ErrBuffer) {
			t.Errorf("%s: %v, want ErrBuffer", name, err)
		}
	}
}

func TestBounds(t *testing.T) {
	s := device.New(cpu.New(1<<20), 0).Session(0, ref)
	b := alloc(t, s, 10)
	for _, tc := range []struct {
		off uint64
		n   int
		ok  bool
	}{
		{0, 10, true}, {10, 0, true}, {4, 6, true}, {4, 7, false}, {11, 0, false}, {math.MaxUint64, 1, false},
		{math.MaxUint64 - 3, 8, false},
	} {
		p := make([]byte, tc.n)
		if r, w := s.Read(b, tc.off, p), s.Write(b, tc.off, p); (r == nil) != tc.ok || (w == nil) != tc.ok {
			t.Errorf("%d bytes at %d: read %v, write %v", tc.n, tc.off, r, w)
		}
	}
}

// freeSpy is a backend that notifies the test through a callback after every Free.
type freeSpy struct {
	*cpu.Backend
	freed func()
}

func (k freeSpy) Free(b kernel.Buffer) {
	k.Backend.Free(b)
	k.freed()
}

func TestBuffersStartZeroedAndAreFreed(t *testing.T) {
	frees := 0
	d := device.New(freeSpy{cpu.New(1 << 20), func() { frees++ }}, 0)
	s := d.Session(0, ref)
	for range 50 {
		b := alloc(t, s, 4096)
		p := make([]byte, 4096)
		if err := s.Read(b, 0, p); err != nil || !bytes.Equal(p, make([]byte, 4096)) {
			t.Fatalf("a new buffer is not zero (%v)", err)
		}
		s.Write(b, 0, bytes.Repeat([]byte{7}, 4096))
		s.Free(b)
	}
	alloc(t, s, 1)
	alloc(t, s, 1)
	s.Close()
	if frees != 52 {
		t.Errorf("%d buffers freed, want 52", frees)
	}
}

func TestInvalidListRunsNoCommands(t *testing.T) {
	s := device.New(cpu.New(1<<20), 0).Session(0, ref)
	b := alloc(t, s, 16)
	fill := kernel.Command{Op: kernel.Fill, M: 1, N: 4, Dst: at(b, 0), Params: [10]uint32{1}}
	bad := fill
	bad.N = 5
	if _, err := s.Submit([]kernel.Command{fill, bad}); !errors.Is(err, kernel.ErrCommand) ||
		!strings.Contains(err.Error(), "command 1") {
		t.Fatalf("Submit = %v, want ErrCommand for command 1", err)
	}
	p := make([]byte, 16)
	s.Read(b, 0, p)
	if !bytes.Equal(p, make([]byte, 16)) {
		t.Error("the first command of a refused list ran")
	}
	if got := s.Spent(); got != (kernel.Spent{}) {
		t.Errorf("a refused list costs %+v", got)
	}
	if fill.Dst.Buffer != b {
		t.Error("Submit changed the caller's commands")
	}
}

func TestMeter(t *testing.T) {
	s := device.New(cpu.New(1<<20), 0).Session(0, kernel.Reference{FLOPS: 3e9, Bandwidth: 7e9})
	b, c := alloc(t, s, 400), alloc(t, s, 400)
	add := kernel.Command{Op: kernel.Add, M: 1, N: 10, Dst: at(b, 0), A: at(b, 0), B: at(c, 0)}
	for i := range 5 {
		ev, err := s.Submit([]kernel.Command{add, add})
		if err != nil || ev != kernel.Event(i+1) {
			t.Fatalf("event %d, %v, want %d", ev, err, i+1)
		}
		if err := s.Wait(t.Context(), ev); err != nil {
			t.Error(err)
		}
	}
	got := s.Spent()
	// Each of the ten commands moves 120 bytes at 7 GB/s, which takes 17,142 ps. Only the sum is rounded down, which
	// gives 171 ns.
	if got.FLOP != 100 || got.Bytes != 1200 || got.Work != 171 || got.Busy == 0 {
		t.Errorf("Spent = %+v, want 100 FLOP, 1200 bytes, 171 ns and a busy time", got)
	}
	for _, ev := range []kernel.Event{0, 6} {
		if err := s.Wait(t.Context(), ev); err == nil {
			t.Errorf("Wait(%d) succeeded for an event that was never submitted", ev)
		}
	}
}

// launchSpy is a backend that signals the start of a launch by closing a channel.
type launchSpy struct {
	*cpu.Backend
	begun chan struct{}
}

func (e launchSpy) Launch(stop <-chan struct{}, cmds []kernel.Command) error {
	close(e.begun)
	return e.Backend.Launch(stop, cmds)
}

func TestCloseEndsARunningList(t *testing.T) {
	begun := make(chan struct{})
	s := device.New(launchSpy{cpu.New(64 << 20), begun}, 0).Session(0, ref)
	a, b, c := alloc(t, s, 1<<22), alloc(t, s, 1<<22), alloc(t, s, 1<<22)
	gemm := kernel.Command{Op: kernel.Gemm, M: 1024, N: 1024, K: 1024, Dst: at(c, 0), A: at(a, 0), B: at(b, 0)}
	var wg sync.WaitGroup
	var err error
	wg.Go(func() { _, err = s.Submit(slices.Repeat([]kernel.Command{gemm}, 30)) })
	<-begun
	s.Close()
	wg.Wait()
	if !errors.Is(err, cpu.ErrStopped) {
		t.Errorf("Submit = %v, want ErrStopped after Close", err)
	}
	if s.Spent().FLOP != 30<<31 {
		t.Errorf("the interrupted list was metered at %d FLOP, want its full cost", s.Spent().FLOP)
	}
	if _, err := s.Alloc(1); !errors.Is(err, device.ErrClosed) {
		t.Errorf("Alloc after Close = %v", err)
	}
	if err := s.Close(); err != nil {
		t.Errorf("closing twice: %v", err)
	}
}

func TestConcurrentSessions(t *testing.T) {
	d := device.New(cpu.New(1<<20), 0)
	var wg sync.WaitGroup
	for i := range 4 {
		wg.Go(func() {
			s := d.Session(0, ref)
			defer s.Close()
			for n := range 50 {
				b, err := s.Alloc(64)
				if err != nil {
					t.Error(err)
					return
				}
				word := uint32(i<<16 | n)
				if _, err := s.Submit([]kernel.Command{
					{Op: kernel.Fill, M: 4, N: 4, Dst: at(b, 0), Params: [10]uint32{word}},
				}); err != nil {
					t.Error(err)
				}
				p := make([]byte, 64)
				if err := s.Read(b, 0, p); err != nil || binary.LittleEndian.Uint32(p[60:]) != word {
					t.Errorf("session %d reads %x, %v", i, p[60:], err)
				}
				s.Free(b)
			}
		})
	}
	wg.Wait()
	if _, err := d.Session(0, ref).Alloc(1 << 20); err != nil {
		t.Errorf("closed sessions did not release their memory: %v", err)
	}
}

// BenchmarkSubmit measures the host overhead of a small command: decoding, validation, metering and operand lookup.
func BenchmarkSubmit(b *testing.B) {
	s := device.New(cpu.New(0), 0).Session(0, ref)
	defer s.Close()
	h, _ := s.Alloc(64)
	var guest []byte
	for range kernel.MaxCommands {
		c := kernel.Command{Op: kernel.Fill, M: 1, N: 1, Dst: kernel.Operand{Buffer: h}}
		guest, _ = binary.Append(guest, binary.LittleEndian, c)
	}
	cmds := make([]kernel.Command, kernel.MaxCommands)
	b.ReportAllocs()
	for b.Loop() {
		n, err := kernel.Decode(cmds, guest)
		if err == nil {
			_, err = s.Submit(cmds[:n])
		}
		if err != nil {
			b.Fatal(err)
		}
	}
	b.ReportMetric(float64(b.Elapsed())/float64(b.N*kernel.MaxCommands), "ns/command")
	b.ReportMetric(0, "ns/op")
}

func TestARepeatedListIsRefusedOnceItsBufferIsFreed(t *testing.T) {
	s := device.New(cpu.New(1<<20), 0).Session(0, ref)
	defer s.Close()
	cache, other := alloc(t, s, 128), alloc(t, s, 4)
	twoLayers := func(b kernel.Buffer) (cmds []kernel.Command) {
		for row := range uint64(8) {
			cmds = append(cmds, kernel.Command{Op: kernel.Fill, M: 1, N: 4, Dst: at(b, 16*row)})
			if row == 3 {
				cmds = append(cmds, kernel.Command{Op: kernel.Copy, M: 1, N: 1, Dst: at(other, 0), A: at(b, 0)})
			}
		}
		return cmds
	}
	if _, err := s.Submit(twoLayers(cache)); err != nil {
		t.Fatal(err)
	}
	s.Free(cache)
	for b, want := range map[kernel.Buffer]string{cache: "command 0: ", alloc(t, s, 124): "command 8: "} {
		if _, err := s.Submit(twoLayers(b)); !errors.Is(err, kernel.ErrCommand) || !strings.Contains(err.Error(), want) {
			t.Errorf("buffer %d: got %v, want an error for %q", b, err, want)
		}
	}
}
