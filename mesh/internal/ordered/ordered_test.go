package ordered

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/mesh/wire"
)

// A fakeService follows the protocol of wire.OrderedCall. Its state is the list of its requests.
type fakeService struct {
	mu      sync.Mutex
	state   []string
	saved   int
	session [2]uint64 // now, and in the snapshot
	salt    string    // changes the replies
	// The fault function, if it is not nil, is called before and after each attempt, and says whether that is lost.
	fault func() bool
	// The intercept function, if it is not nil, may replace the error of an attempt.
	intercept func(wire.OrderedReply) error
	kept      []wire.KeptCalls
}

func (f *fakeService) Begin(ctx context.Context, _ bool) (wire.BeginReply, error) {
	rep, _, err := f.Send(ctx, Attempt{})
	return wire.BeginReply{Next: rep.Next}, err
}

func (f *fakeService) Keep(_ context.Context, q wire.KeptCalls) (wire.KeepReply, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.kept = append(f.kept, q)
	return wire.KeepReply{IsSafe: len(q.Calls) > 0 || uint64(f.saved) >= q.Answered}, nil
}

func (f *fakeService) save()  { f.saved, f.session[1] = len(f.state), f.session[0] }
func (f *fakeService) crash() { f.state, f.session[0] = f.state[:f.saved], f.session[1] }

func (f *fakeService) locked(do func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	do()
}

func (f *fakeService) Send(ctx context.Context, a Attempt) (rep wire.OrderedReply, message []byte, err error) {
	q := a.OrderedCall
	for waits := true; waits && err == nil; err = ctx.Err() {
		time.Sleep(time.Duration(1+q.Number%7) * time.Millisecond)
		var isLost bool
		f.locked(func() {
			if isLost = f.fault != nil && f.fault(); !isLost {
				rep, waits = f.serve(q)
				isLost = !waits && f.fault != nil && f.fault()
			}
		})
		if isLost {
			return wire.OrderedReply{}, nil, wire.Refuse(wire.Unavailable, "lost")
		}
	}
	if err == nil && f.intercept != nil {
		err = f.intercept(rep)
	}
	return rep, rep.Data, err
}

func (f *fakeService) serve(q wire.OrderedCall) (rep wire.OrderedReply, waits bool) {
	next := uint64(len(f.state) + 1)
	switch {
	case q.Number != 0 && q.Session != f.session[0] && q.First < next:
		return wire.OrderedReply{Outcome: wire.OrderReplaced, Next: next}, false
	case q.Number == 0 || q.Oldest > next:
		return wire.OrderedReply{Outcome: wire.OrderBehind, Next: next, Saved: uint64(f.saved)}, false
	case q.Number > next:
		return rep, true
	case q.Number == next:
		f.state, f.session[0] = append(f.state, string(q.Data[1:])), q.Session
	}
	return wire.OrderedReply{Data: fmt.Appendf(nil, "%d %s%s", q.Number, f.state[q.Number-1], f.salt)}, false
}

func newCaller(t *testing.T, f *fakeService) *Caller {
	c := NewCaller(f)
	t.Cleanup(c.Close)
	return c
}

func wantReply(t *testing.T, c *Caller, request, want string) {
	t.Helper()
	got, err := c.Call(t.Context(), []byte(request))
	if err != nil || string(got) != want {
		t.Errorf("%s: got %q, %v; want %q", request, got, err, want)
	}
}

func wantError(t *testing.T, c *Caller, why string, next uint64) {
	t.Helper()
	_, err := c.Call(t.Context(), []byte("refused"))
	if e, ok := errors.AsType[*Error](err); !ok || !strings.Contains(e.Why, why) || e.Next != next {
		t.Errorf("got %v, want %q and call %d", err, why, next)
	}
}

func TestEachCallTakesEffectOnceAndInOrderUnderFaults(t *testing.T) {
	for seed := range uint64(100) {
		synctest.Test(t, func(t *testing.T) {
			f, random := new(fakeService), rand.New(rand.NewPCG(seed, 0))
			f.fault = func() bool {
				switch random.IntN(500) {
				case 0:
					f.crash()
				case 1, 2, 3, 4:
					f.save()
				case 5, 6:
					return true
				}
				return false
			}
			c := newCaller(t, f)
			var want []string
			var calls sync.WaitGroup
			for n := 1; n <= 150; n++ {
				request := fmt.Sprint("request", n)
				want = append(want, request)
				calls.Go(func() { wantReply(t, c, request, fmt.Sprint(n, " ", request)) })
				time.Sleep(time.Duration(1+seed%3*seed) * 100 * time.Microsecond)
			}
			calls.Wait()
			f.locked(func() { f.fault = nil })
			time.Sleep(time.Minute) // The caller repeats what a last crash has lost.
			f.locked(func() {
				if !slices.Equal(f.state, want) {
					t.Errorf("seed %d: the service has had %q", seed, f.state)
				}
			})
		})
	}
}

func TestServiceSaysFromWhichCallItContinues(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := new(fakeService)
		gone, c := newCaller(t, f), newCaller(t, f)
		wantReply(t, gone, "a", "1 a")
		f.locked(f.save)
		wantReply(t, gone, "b", "2 b")
		gone.Close()
		wantReply(t, c, "c", "3 c")
		f.locked(f.crash)
		time.Sleep(time.Minute)
		wantError(t, c, "lost its calls 2 to 2", 2)
		wantError(t, c, "lost its calls 2 to 3", 2)
		c.AcceptLoss()
		wantReply(t, c, "d", "2 d")
	})
}

func TestCallerHearsThatAnotherHasTakenItsPlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := new(fakeService)
		first, second := newCaller(t, f), newCaller(t, f)
		wantReply(t, first, "a", "1 a")
		wantReply(t, second, "b", "2 b")
		wantError(t, first, "another process", 3)
		wantReply(t, first, "c", "3 c")
	})
}

func TestNewCallersThatStartTogetherAllGetTheirTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := new(fakeService)
		var calls sync.WaitGroup
		for range 10 {
			calls.Go(func() {
				if _, err := newCaller(t, f).Call(t.Context(), []byte("x")); err != nil {
					t.Error(err)
				}
			})
		}
		calls.Wait()
		if len(f.state) != 10 {
			t.Errorf("the service has had %d calls", len(f.state))
		}
	})
}

func TestRepeatedCallMustGiveTheSameReply(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := new(fakeService)
		c := newCaller(t, f)
		wantReply(t, c, "a", "1 a")
		f.locked(f.save)
		wantReply(t, c, "b", "2 b")
		f.locked(func() {
			f.crash()
			f.salt = "!"
		})
		wantError(t, c, "different replies to call 2", 3)
		if len(f.state) != 2 {
			t.Errorf("a new call has run on the faulty provider: %q", f.state)
		}
	})
}

func TestNextCallHearsOfARepeatThatHasFailed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := new(fakeService)
		c, forged := newCaller(t, f), wire.Refuse(wire.Unverified, "forged")
		f.intercept = func(rep wire.OrderedReply) error {
			if strings.HasSuffix(string(rep.Data), "!") {
				return forged
			}
			return nil
		}
		wantReply(t, c, "a", "1 a")
		f.locked(func() {
			f.crash()
			f.salt = "!"
		})
		time.Sleep(time.Minute)
		f.locked(func() { f.salt = "" })
		if _, err := c.Call(t.Context(), nil); !errors.Is(err, forged) {
			t.Errorf("got %v, want the repeat's error", err)
		}
	})
}

func TestCallerGivesUpWhileAnotherNeverPauses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := new(fakeService)
		f.fault = func() bool {
			f.state = append(f.state, "of another caller")
			return false
		}
		_, err := newCaller(t, f).Call(t.Context(), nil)
		if err == nil || !strings.Contains(err.Error(), "keeps calling") {
			t.Errorf("got %v", err)
		}
	})
}

func TestCallerKeepsOnlyUnsavedCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := new(fakeService)
		c, request := newCaller(t, f), make([]byte, maxUnsaved/4)
		for n := range 5 {
			if _, err := c.Call(t.Context(), request); (err == nil) != (n < 4) {
				t.Fatalf("call %d without a snapshot: %v", n+1, err)
			}
		}
		f.locked(f.save)
		time.Sleep(2 * wire.PollEvery)
		if _, err := c.Call(t.Context(), request); err != nil {
			t.Errorf("after a snapshot: %v", err)
		}
	})
}
