package ordered

import (
	"sync/atomic"
	"testing"
	"testing/synctest"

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
