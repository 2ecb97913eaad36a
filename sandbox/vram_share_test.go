package sandbox_test

import (
	"context"
	"errors"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/sandbox"
	"idlemesh/sandbox/frame"
)

// loads runs a guest that loads n bytes of an input onto the device. It reports whether the input had to be read,
// that is, whether it was a cache miss.
func loads(t *testing.T, p *sandbox.Pool, tenant string, n int, vram uint64) bool {
	t.Helper()
	wasm := fromInput("w", 0, 0, 6).wasm()
	s, h := spec(wasm), counting{testHost: newHost(wasm)}
	h.blobs["big"] = []byte(strings.Repeat("w", n))
	s.Inputs, s.Limits.VRAM = map[string]sandbox.Input{"w": {Blob: "big", Size: int64(n)}}, vram
	res, err := p.Execute(t.Context(), tenant, s, &h)
	if err != nil || res.End != sandbox.Exited || h.out("stdout") != "wwwwww" {
		t.Fatalf("%s: %q, %+v, %v", tenant, h.out("stdout"), res, err)
	}
	return h.reads.Load() > 0
}

// counting is a Host that counts how often its input is opened.
type counting struct {
	*testHost
	reads atomic.Int32
}

func (c *counting) Open(name string) (io.ReaderAt, error) {
	if name == "big" {
		c.reads.Add(1)
	}
	return c.testHost.Open(name)
}

// TestCachedBuffersYieldToLeases checks that a tenant's cached buffers are evicted when another tenant's run needs
// the memory, and that no more is evicted than necessary. It also checks that tenants never share cached buffers.
func TestCachedBuffersYieldToLeases(t *testing.T) {
	p := openPool(t, sandbox.Config{Device: "sim:t4", VRAM: 4 << 20, Slots: 4})
	const meg = 1 << 20
	if !loads(t, p, "alice", meg, 2*meg) || loads(t, p, "alice", meg, 2*meg) {
		t.Fatal("alice: want a cache miss on the first run and a hit on the second")
	}
	if !loads(t, p, "bob", meg, 2*meg) { // alice may keep half of the remaining 2 MiB
		t.Error("bob got a cache hit on alice's buffer")
	}
	if loads(t, p, "alice", meg, 2*meg) {
		t.Error("alice's buffer was evicted although there was room")
	}
	if !loads(t, p, "carol", meg, 4*meg) { // leases the whole device
		t.Error("carol got a cache hit on another tenant's buffer")
	}
	if !loads(t, p, "alice", meg, 2*meg) || !loads(t, p, "bob", meg, 2*meg) {
		t.Error("a lease of the whole device did not evict other tenants' buffers")
	}
}

// TestLeasesWaitForMemory checks that a run waits for device memory that other runs hold, and can be cancelled while
// it waits.
func TestLeasesWaitForMemory(t *testing.T) {
	p := openPool(t, sandbox.Config{Device: "sim:t4", VRAM: 4 << 20, Slots: 4})
	long := guest{
		imports: printing(1, "x").imports, data: iovec("up"), code: do(printing(1, "").code, forever()),
	}.wasm()
	ctx, cancel := context.WithCancel(t.Context())
	alice := start(t, p, ctx, "alice", long, 3<<20)
	<-alice.eventCh
	impatient, stop := context.WithCancel(t.Context())
	carol := start(t, p, impatient, "carol", long, 2<<20)
	bob := start(t, p, ctx, "bob", long, 1<<20)
	<-bob.eventCh // bob's 1 MiB fits next to alice's 3 MiB
	select {
	case <-carol.eventCh:
		t.Error("carol's run started without enough free device memory")
	case <-time.After(200 * time.Millisecond):
	}
	stop()
	if e := <-carol.done; e.err != nil || e.res.End != sandbox.Cancelled {
		t.Errorf("carol's run ended with %+v", e)
	}
	dave := start(t, p, t.Context(), "dave", printing(1, "up").wasm(), 4<<20)
	cancel()
	<-alice.done
	<-bob.done
	if e := <-dave.done; e.err != nil || e.res.End != sandbox.Exited {
		t.Errorf("dave's run, after the others, ended with %+v", e)
	}
}

type started struct {
	eventCh chan sandbox.Event
	done    chan ended
}

type ended struct {
	res sandbox.Result
	err error
}

func start(t *testing.T, p *sandbox.Pool, ctx context.Context, tenant string, wasm []byte, vram uint64) started {
	h := newHost(wasm)
	h.eventCh = make(chan sandbox.Event, 16)
	s := spec(wasm)
	s.Limits.VRAM = vram
	r := started{h.eventCh, make(chan ended, 1)}
	go func() {
		res, err := p.Execute(ctx, tenant, s, h)
		r.done <- ended{res, err}
	}()
	return r
}

// TestShareViolationKillsWorker checks that a worker is killed if it fails to acknowledge a lower device memory
// limit, or sends an acknowledgement that was not requested. The run that was waiting for the memory must then
// proceed.
func TestShareViolationKillsWorker(t *testing.T) {
	for name, unasked := range map[string]bool{"silent": false, "unasked": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var started atomic.Int32
				gone := make(chan struct{})
				p := sandbox.NewPool(sandbox.Config{Slots: 4,
					Start: func(ctx context.Context) (*sandbox.Process, error) {
						lies := started.Add(1) == 1
						proc, err := answering(func(c *frame.Conn, f frame.Frame) {
							switch f.Type {
							case frame.TypeSetup:
								c.Send(frame.TypeHello, 0, frame.Hello{Version: "v", VRAM: 4 << 20})
							case frame.TypeShare:
								if !lies {
									c.SendBody(frame.TypeShared, 0, nil)
								}
							case frame.TypeStart:
								if unasked && lies {
									c.SendBody(frame.TypeShared, 0, nil)
									c.SendBody(frame.TypeShared, 0, nil)
								}
								send(c, frame.TypeDone, f.Run, sandbox.Result{End: sandbox.Exited})
							}
						})(ctx)
						if err == nil && lies {
							wait := proc.Wait
							proc.Wait = func() error { defer close(gone); return wait() }
						}
						return proc, err
					}})
				s := spec([]byte("x"))
				res, err := p.Execute(t.Context(), "alice", s, newHost(nil)) // alice leases the whole device
				if lost := errors.Is(err, sandbox.ErrWorkerLost); lost != unasked ||
					!lost && res.End != sandbox.Exited {
					t.Errorf("alice: %+v, %v", res, err)
				}
				if res, err := p.Execute(t.Context(), "bob", s, newHost(nil)); err != nil || res.End != sandbox.Exited {
					t.Errorf("bob: %+v, %v", res, err)
				}
				<-gone
				ctx, cancel := context.WithCancel(t.Context())
				cancel()
				p.Run(ctx) // stops the remaining workers
			})
		})
	}
}

// TestLeasesWaitForEvictedWorkerToExit checks that the next run starts only after an evicted worker has exited,
// because the worker holds its device memory until then.
func TestLeasesWaitForEvictedWorkerToExit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const slow = 5 * time.Second
		var begun []time.Time
		p := sandbox.NewPool(sandbox.Config{Slots: 1, Start: func(ctx context.Context) (*sandbox.Process, error) {
			proc, err := answering(func(c *frame.Conn, f frame.Frame) {
				switch f.Type {
				case frame.TypeSetup:
					c.Send(frame.TypeHello, 0, frame.Hello{Version: "v", VRAM: 4 << 20})
				case frame.TypeShare:
					c.SendBody(frame.TypeShared, 0, nil)
				case frame.TypeStart:
					begun = append(begun, time.Now())
					send(c, frame.TypeDone, f.Run, sandbox.Result{End: sandbox.Exited})
				}
			})(ctx)
			wait := proc.Wait
			proc.Wait = func() error {
				time.Sleep(slow)
				return wait()
			}
			return proc, err
		}})
		for _, who := range []string{"alice", "bob"} {
			if res, err := p.Execute(t.Context(), who, spec([]byte("x")), newHost(nil)); err != nil ||
				res.End != sandbox.Exited {
				t.Fatalf("%s: %+v, %v", who, res, err)
			}
		}
		if took := begun[1].Sub(begun[0]); took < slow {
			t.Errorf("bob's run began after %v, while alice's worker held its memory", took)
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		p.Run(ctx)
	})
}
