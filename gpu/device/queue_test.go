package device_test

import (
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/gpu/device"
	"idlemesh/gpu/device/cpu"
	"idlemesh/gpu/kernel"
)

// A streamBackend simulates a GPU's stream, on which each command takes Command.N units of time.
type streamBackend struct {
	*cpu.Backend
	unit    time.Duration
	failure error // what waiting for commands returns

	mu      sync.Mutex
	end     time.Time     // when the stream runs dry
	idle    time.Duration // total time between two batches
	batches int
}

func newStream() *streamBackend {
	return &streamBackend{Backend: cpu.New(16 << 20), unit: time.Millisecond}
}

func (b *streamBackend) Enqueue(cmds []kernel.Command) (func() (time.Duration, error), error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if gap := time.Since(b.end); gap > 0 {
		b.end = time.Now()
		if b.batches > 0 {
			b.idle += gap
		}
	}
	var took time.Duration
	for _, c := range cmds {
		took += time.Duration(c.N) * b.unit
	}
	b.end, b.batches = b.end.Add(took), b.batches+1
	end := b.end
	return func() (time.Duration, error) {
		time.Sleep(time.Until(end))
		return took, b.failure
	}, nil
}

func (b *streamBackend) queued() time.Duration {
	b.mu.Lock()
	defer b.mu.Unlock()
	return max(0, time.Until(b.end))
}

func (b *streamBackend) Sync() error {
	time.Sleep(b.queued())
	return nil
}

func (b *streamBackend) ReadLater(h kernel.Buffer, off uint64, p []byte) error {
	return b.Backend.Read(h, off, p)
}

func (b *streamBackend) Read(h kernel.Buffer, off uint64, p []byte) error {
	return errors.Join(b.ReadLater(h, off, p), b.Sync())
}

// A streamSession submits commands of a given duration.
type streamSession struct {
	*device.Session
	t      *testing.T
	buffer kernel.Buffer
}

func openStream(t *testing.T, d *device.Device) streamSession {
	s := d.Session(0, ref)
	t.Cleanup(func() { s.Close() })
	return streamSession{s, t, alloc(t, s, 4<<20)}
}

func (s streamSession) work(millis int) kernel.Event {
	ev, err := s.Submit([]kernel.Command{{Op: kernel.Fill, M: 1, N: uint32(millis), Dst: at(s.buffer, 0)}})
	if err != nil {
		s.t.Error(err)
	}
	return ev
}

func elapsed(f func()) time.Duration {
	begin := time.Now()
	f()
	return time.Since(begin)
}

func TestDeviceIsNeverIdleBetweenLists(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newStream()
		s := openStream(t, device.New(b, 0))
		for range 500 {
			s.work(2)
			if err := errors.Join(s.Write(s.buffer, 0, []byte{1}), s.ReadLater(s.buffer, 0, []byte{0})); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Millisecond) // The guest prepares its next list.
		}
		if err := s.Read(s.buffer, 0, []byte{0}); err != nil {
			t.Fatal(err)
		}
		if busy := time.Duration(s.Spent().Busy); b.idle != 0 || busy != time.Second {
			t.Errorf("the device was idle for %v and busy for %v, want 0s and 1s", b.idle, busy)
		}
	})
}

func TestCloseHandsTheDeviceBackWithWorkInFlight(t *testing.T) {
	for name, tc := range map[string]struct {
		first, then int // milliseconds of the lists from which the estimate comes, and of the later ones
		most        time.Duration
	}{
		"steady":            {5, 5, 60 * time.Millisecond},
		"long lists":        {400, 400, 800 * time.Millisecond},
		"misleading start":  {1, 20, 32 * 20 * time.Millisecond},
		"before any timing": {0, 400, 800 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := newStream()
				s := openStream(t, device.New(b, 0))
				for i := 0; i < 100 && tc.first > 0; i++ {
					s.work(tc.first)
				}
				for range 100 {
					s.work(tc.then)
					if b.queued() > tc.most {
						t.Fatalf("%v of work is in flight, want at most %v", b.queued(), tc.most)
					}
				}
				if took := elapsed(func() { s.Close() }); took == 0 || took > tc.most || b.queued() > 0 {
					t.Errorf("Close took %v and left %v of work, want at most %v and none", took, b.queued(), tc.most)
				}
			})
		})
	}
}

func TestSessionsShareAStreamFairly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := device.New(newStream(), 0)
		greedy, reader, begin := openStream(t, d), openStream(t, d), time.Now()
		var wg sync.WaitGroup
		wg.Go(func() {
			for time.Since(begin) < 10*time.Second {
				greedy.work(20)
			}
		})
		time.Sleep(2 * time.Second)
		for time.Since(begin) < 10*time.Second {
			took := elapsed(func() {
				reader.work(2)
				if err := reader.Read(reader.buffer, 0, []byte{0}); err != nil {
					t.Fatal(err)
				}
			})
			if took > 100*time.Millisecond {
				t.Fatalf("a short list waited %v", took)
			}
		}
		wg.Wait()
		if got := time.Duration(reader.Spent().Busy); (got - 4*time.Second).Abs() > 200*time.Millisecond {
			t.Errorf("the session that reads every result had %v of 8s, want half", got)
		}
		reader.Close()
		if took := elapsed(func() { greedy.work(20) }); took > 0 {
			t.Errorf("the remaining session waited %v for its list", took)
		}
	})
}

func TestWaitLeavesLaterListsInFlight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newStream()
		s := openStream(t, device.New(b, 0))
		first, _ := s.work(3), s.work(7)
		if err := s.Wait(t.Context(), first); err != nil || b.queued() != 7*time.Millisecond {
			t.Errorf("Wait = %v with %v in flight, want 7ms", err, b.queued())
		}
		s.Save()
		if b.queued() > 0 {
			t.Errorf("Save left %v in flight", b.queued())
		}
	})
}

func TestListIsCutOnlyIfItIsSlow(t *testing.T) {
	for _, tc := range []struct{ millis, want int }{{1, 1}, {4, 8}} {
		synctest.Test(t, func(t *testing.T) {
			b := newStream()
			s := openStream(t, device.New(b, 0))
			// This GEMM costs 2^31 FLOP, so two of them make a chunk.
			gemm := kernel.Command{Op: kernel.Gemm, M: 1024, N: 1024, K: 1024, Dst: at(alloc(t, s.Session, 4<<20), 0),
				A: at(s.buffer, 0), B: at(s.buffer, 0)}
			b.unit = time.Duration(tc.millis) * time.Millisecond / 1024
			for range 2 { // The first list shows the device's speed.
				b.batches = 0
				ev, err := s.Submit(slices.Repeat([]kernel.Command{gemm}, 16))
				if err := errors.Join(err, s.Wait(t.Context(), ev)); err != nil {
					t.Fatal(err)
				}
			}
			if b.batches != tc.want {
				t.Errorf("16 commands of %d ms ran in %d batches, want %d", tc.millis, b.batches, tc.want)
			}
		})
	}
}

func TestFailureInFlightSurfaces(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newStream()
		b.failure = errors.New("illegal address")
		d := device.New(b, 0)
		faults := make(chan error, 8)
		d.OnFault(func(err error) { faults <- err })
		s := openStream(t, d)
		ev := s.work(1)
		if err := <-faults; err != b.failure { // The session has not asked for a result.
			t.Errorf("OnFault got %v", err)
		}
		_, again := s.Submit([]kernel.Command{{Op: kernel.Fill, M: 1, N: 1, Dst: at(s.buffer, 0)}})
		for i, err := range []error{again, s.Wait(t.Context(), ev), s.Read(s.buffer, 0, []byte{0})} {
			if !errors.Is(err, b.failure) {
				t.Errorf("call %d returned %v", i, err)
			}
		}
	})
}

func TestHangInFlightLosesTheDevice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := device.New(newStream(), 0)
		lost := make(chan error, 1)
		d.OnLost(func(err error) { lost <- err })
		openStream(t, d).work(1_000_000)
		if took := elapsed(func() { <-lost }); took > 302*time.Second {
			t.Errorf("the hang was reported after %v", took)
		}
		time.Sleep(time.Hour)
	})
}
