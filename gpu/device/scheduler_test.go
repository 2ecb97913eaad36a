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

// slowBackend simulates device time by sleeping for Command.N milliseconds per command.
type slowBackend struct{ *cpu.Backend }

func (slowBackend) Launch(stop <-chan struct{}, cmds []kernel.Command) error {
	for _, c := range cmds {
		select {
		case <-time.After(time.Duration(c.N) * time.Millisecond):
		case <-stop:
			return cpu.ErrStopped
		}
	}
	return nil
}

// A tenant repeatedly submits the same command list. Its fields give the number of commands, the milliseconds that
// each takes, and the time at which the tenant starts.
type tenant struct {
	commands, millis int
	from             time.Duration
}

// kernelTime runs the tenants on one device for the given duration and returns each tenant's device time.
func kernelTime(t *testing.T, tenants []tenant, until time.Duration) []time.Duration {
	had := make([]time.Duration, len(tenants))
	synctest.Test(t, func(t *testing.T) {
		d := device.New(slowBackend{cpu.New(1 << 20)}, 0)
		begin := time.Now()
		var wg sync.WaitGroup
		for i, x := range tenants {
			wg.Go(func() {
				time.Sleep(x.from)
				s := d.Session(0, ref)
				defer s.Close()
				b := alloc(t, s, 4096)
				list := slices.Repeat([]kernel.Command{{Op: kernel.Fill, M: 1, N: uint32(x.millis), Dst: at(b, 0)}},
					x.commands)
				for time.Since(begin) < until {
					if _, err := s.Submit(list); err != nil {
						t.Error(err)
						return
					}
				}
				had[i] = time.Duration(s.Spent().Busy)
			})
		}
		wg.Wait()
	})
	return had
}

func TestFairKernelTime(t *testing.T) {
	const all = 10 * time.Second
	for name, tc := range map[string]struct {
		tenants []tenant
		want    []time.Duration
	}{
		"alone":                     {[]tenant{{1, 10, 0}}, []time.Duration{all}},
		"alike":                     {[]tenant{{1, 10, 0}, {1, 10, 0}}, []time.Duration{all / 2, all / 2}},
		"short lists and long ones": {[]tenant{{1, 10, 0}, {20, 10, 0}}, []time.Duration{all / 2, all / 2}},
		"several tenants, one greedy": {
			[]tenant{{1, 5, 0}, {1, 20, 0}, {2, 100, 0}, {1, 1, 0}},
			[]time.Duration{all / 4, all / 4, all / 4, all / 4},
		},
		"late arrival has no saved credit": {
			[]tenant{{1, 10, 0}, {4, 10, 5 * time.Second}},
			[]time.Duration{7500 * time.Millisecond, 2500 * time.Millisecond},
		},
	} {
		t.Run(name, func(t *testing.T) {
			for i, got := range kernelTime(t, tc.tenants, all) {
				if off := got - tc.want[i]; off.Abs() > 350*time.Millisecond {
					t.Errorf("tenant %d had %v of the device, want %v", i, got, tc.want[i])
				}
			}
		})
	}
}

// TestLongListsAreChunked checks that the largest allowed command list is split into chunks, so that another
// session's short list waits for only one chunk.
func TestLongListsAreChunked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := device.New(slowBackend{cpu.New(16 << 20)}, 0)
		long, short := d.Session(0, ref), d.Session(0, ref)
		a, b, c, x := alloc(t, long, 1<<22), alloc(t, long, 1<<22), alloc(t, long, 1<<22), alloc(t, short, 4)
		// This GEMM costs 2^31 FLOP, and the fake backend takes 1.024 s to run it.
		gemm := kernel.Command{Op: kernel.Gemm, M: 1024, N: 1024, K: 1024, Dst: at(c, 0), A: at(a, 0), B: at(b, 0)}
		begin := time.Now()
		var wg sync.WaitGroup
		wg.Go(func() {
			if _, err := long.Submit(slices.Repeat([]kernel.Command{gemm}, 32)); err != nil {
				t.Error(err)
			}
			if s := long.Spent(); s.FLOP != 1<<36 || time.Duration(s.Busy) != 32*1024*time.Millisecond {
				t.Errorf("the long list is metered at %+v", s)
			}
		})
		synctest.Wait()
		if _, err := short.Submit([]kernel.Command{{Op: kernel.Fill, M: 1, N: 1, Dst: at(x, 0)}}); err != nil {
			t.Error(err)
		}
		if took := time.Since(begin); took > 2500*time.Millisecond {
			t.Errorf("a short list waited %v for a long one", took)
		}
		wg.Wait()
	})
}

// TestCloseWhileQueued checks that a session that is closed while waiting for the device is not charged, and that the
// next session gets the device.
func TestCloseWhileQueued(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := device.New(slowBackend{cpu.New(1 << 20)}, 0)
		var s [3]*device.Session
		var wg sync.WaitGroup
		var errs [3]error
		for i := range s {
			s[i] = d.Session(0, ref)
			b := alloc(t, s[i], 4096)
			wg.Go(func() {
				_, errs[i] = s[i].Submit([]kernel.Command{{Op: kernel.Fill, M: 1, N: 1000, Dst: at(b, 0)}})
			})
			synctest.Wait()
		}
		begin := time.Now()
		s[1].Close()
		wg.Wait()
		if errs[0] != nil || !errors.Is(errs[1], device.ErrClosed) || errs[2] != nil ||
			time.Since(begin) != 2*time.Second {
			t.Errorf("ended with %v after %v", errs, time.Since(begin))
		}
		if got := s[1].Spent(); got != (kernel.Spent{}) {
			t.Errorf("a session that never ran was charged %+v", got)
		}
	})
}

// hanging is a backend whose launches block until the test closes a channel.
type hanging struct {
	*cpu.Backend
	end chan struct{}
}

func (h hanging) Launch(<-chan struct{}, []kernel.Command) error {
	<-h.end
	return nil
}

// shortTimeout is a hanging backend that overrides the default launch timeout.
type shortTimeout struct{ hanging }

func (shortTimeout) MaxLaunch() time.Duration { return 3 * time.Second }

func TestHungKernel(t *testing.T) {
	for want, wrap := range map[time.Duration]func(hanging) device.Backend{
		5 * time.Minute: func(h hanging) device.Backend { return h },
		3 * time.Second: func(h hanging) device.Backend { return shortTimeout{h} },
	} {
		synctest.Test(t, func(t *testing.T) {
			h := hanging{cpu.New(1 << 20), make(chan struct{})}
			d := device.New(wrap(h), 0)
			begin := time.Now()
			var after time.Duration
			d.OnLost(func(error) {
				after = time.Since(begin)
				close(h.end)
			})
			s := d.Session(0, ref)
			if _, err := s.Submit([]kernel.Command{{Op: kernel.Fill, M: 1,
				N: 1, Dst: at(alloc(t, s, 4), 0)}}); err != nil || after != want {
				t.Errorf("OnLost was called after %v, want %v (%v)", after, want, err)
			}
		})
	}
}

// lostBackend is a backend that exposes the OnLost callback to the test.
type lostBackend struct {
	*cpu.Backend
	notify *func(error)
}

func (l lostBackend) OnLost(f func(error)) { *l.notify = f }

// TestLostDevice checks that a fatal error reported by the backend reaches the Device's OnLost callback.
func TestLostDevice(t *testing.T) {
	var notify func(error)
	var got error
	device.New(lostBackend{cpu.New(1 << 20), &notify}, 0).OnLost(func(err error) { got = err })
	gone := errors.New("gone")
	if notify == nil {
		t.Fatal("OnLost was not forwarded to the backend")
	}
	notify(gone)
	if got != gone {
		t.Errorf("the callback got %v, want the backend's error", got)
	}
}
