package ordered

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/mesh/wire"
)

func TestCallerHearsOfALossAfterAnotherError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := new(fakeService)
		var isFull atomic.Bool
		f.intercept = func(wire.OrderedReply) error {
			if isFull.Swap(false) {
				return wire.Refuse(wire.Funds, "no room")
			}
			return nil
		}
		c := newCaller(t, f)
		wantReply(t, c, "a", "1 a")
		isFull.Store(true)
		if _, err := c.Call(t.Context(), []byte("b")); !wire.Is(err, wire.Funds) {
			t.Fatalf("got %v, want the refusal", err)
		}
		f.locked(f.crash)
		wantError(t, c, "lost its calls 1 to 1", 1)
		c.AcceptLoss()
		wantReply(t, c, "c", "1 c")
	})
}

func TestOnlyALastingInternalErrorEndsACall(t *testing.T) {
	for _, code := range []wire.Code{wire.Internal, wire.Unavailable} {
		for _, lasts := range []time.Duration{maxFaultTime / 2, 2 * maxFaultTime} {
			synctest.Test(t, func(t *testing.T) {
				f := new(fakeService)
				var until atomic.Int64
				f.intercept = func(wire.OrderedReply) error {
					if time.Now().UnixNano() < until.Load() {
						return wire.Refuse(code, "the disk fails")
					}
					return nil
				}
				c := newCaller(t, f)
				wantReply(t, c, "a", "1 a")
				until.Store(time.Now().Add(lasts).UnixNano())
				_, err := c.Call(t.Context(), []byte("b"))
				if mustFail := code == wire.Internal && lasts > maxFaultTime; wire.Is(err, code) != mustFail {
					t.Errorf("after errors of the code %v for %v: %v", code, lasts, err)
				}
			})
		}
	}
}
