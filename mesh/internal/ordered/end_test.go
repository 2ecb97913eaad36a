package ordered

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/mesh/wire"
)

func TestEndHandsOverOnlyTheUnsavedCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := new(fakeService)
		c := newCaller(t, f)
		wantReply(t, c, "a", "1 a")
		f.locked(f.save)
		time.Sleep(2 * wire.PollEvery)
		wantReply(t, c, "b", "2 b")
		if err := c.End(t.Context()); err != nil || len(f.kept) != 1 {
			t.Fatalf("%v, after handing over %+v", err, f.kept)
		}
		if q := f.kept[0]; q.First != 1 || q.From != 2 || q.Answered != 2 || len(q.Calls) != 1 {
			t.Errorf("the gateway has got %+v", q)
		}
	})
}

func TestEndWaitsForASnapshotOfWhatNoGatewayKeeps(t *testing.T) {
	for name, sizes := range map[string][]int{
		"a large call":   {wire.MaxKeptBytes / 2},
		"too many calls": make([]int, wire.MaxKeptCalls+1),
		"too many bytes": {250e3, 250e3, 250e3, 250e3, 250e3, 250e3, 250e3, 250e3, 250e3},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := new(fakeService)
			c := newCaller(t, f)
			for _, size := range sizes {
				if _, err := c.Call(t.Context(), make([]byte, size)); err != nil {
					t.Fatal(err)
				}
			}
			time.AfterFunc(time.Second, func() { f.locked(f.crash) })
			time.AfterFunc(time.Minute, func() { f.locked(f.save) })
			if err := c.End(t.Context()); err != nil || f.saved != len(sizes) {
				t.Errorf("%s: %v, with %d calls saved", name, err, f.saved)
			}
		})
	}
}

func TestEndSaysThatCallsAreNotSafe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCaller(t, new(fakeService))
		if _, err := c.Call(t.Context(), make([]byte, wire.MaxKeptBytes)); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := c.End(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("without a snapshot: %v", err)
		}
	})
}
