package lease

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/provider/internal/envtest"
	"idlemesh/mesh/wire"
)

// A listener that attaches late receives the latest progress and the final event.
func TestLateListener(t *testing.T) {
	key := envtest.NewKey(t)
	job, err := record.Sign(key, record.Job{Delegate: key.ID()})
	if err != nil {
		t.Fatal(err)
	}
	signed, err := record.Sign(key, record.Lease{})
	if err != nil {
		t.Fatal(err)
	}
	l := &Lease{
		Signed: signed, Job: job, feed: feed{subscribers: map[chan *wire.LeaseEvent]bool{}},
		finish: make(chan struct{}), chain: chain{current: signed},
	}
	l.Publish(wire.LeaseEvent{Done: 3, Total: 9})
	l.Publish(wire.LeaseEvent{Channel: wire.Stdout, Data: []byte("x")})
	receipt := record.Signed[record.Receipt]{}
	l.result.end = &wire.LeaseEvent{Receipt: &receipt}
	close(l.finish)
	var got []wire.LeaseEvent
	err = l.Listen(t.Context(), l.Ref(),
		func(e wire.LeaseEvent) error {
			got = append(got, e)
			return nil
		})
	if err != nil || len(got) != 2 || got[0].Done != 3 || got[1].Receipt == nil || !l.result.delivered {
		t.Errorf("received %+v, %v; delivered: %v", got, err, l.result.delivered)
	}
	l.result.delivered = false
	gone := errors.New("hung up")
	err = l.Listen(t.Context(), l.Ref(),
		func(wire.LeaseEvent) error { return gone })
	if !errors.Is(err, gone) || l.result.delivered {
		t.Errorf("disconnected listener: %v; delivered: %v", err, l.result.delivered)
	}
}

// Progress events are rate-limited, and the latest one is retained.
func TestProgressFlood(t *testing.T) {
	l := &Lease{feed: feed{subscribers: map[chan *wire.LeaseEvent]bool{}}}
	c := make(chan *wire.LeaseEvent, maxQueued)
	l.feed.subscribers[c] = true
	begin := time.Now()
	for i := range 100_000 {
		l.Publish(wire.LeaseEvent{Done: uint64(i)})
	}
	if most := int(time.Since(begin)/progressInterval) + 2; len(c) > most || len(c) == 0 || l.feed.last.Done != 99_999 {
		t.Errorf("sent %d events, want at most %d; the latest is %d", len(c), most, l.feed.last.Done)
	}
}

func TestLastProgressPrecedesTheReceipt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // The fake clock stands still, so the rate limit holds back the second report.
		events := make(chan *wire.LeaseEvent, maxQueued)
		l := &Lease{feed: feed{subscribers: map[chan *wire.LeaseEvent]bool{events: true}}, finish: make(chan struct{})}
		l.Publish(wire.LeaseEvent{Done: 21, Total: 24})
		l.Publish(wire.LeaseEvent{Done: 24, Total: 24})
		l.result.end = &wire.LeaseEvent{Receipt: &record.Signed[record.Receipt]{}}
		close(l.finish)
		var got []wire.LeaseEvent
		err := l.relay(t.Context(), l.Ref(), events, func(e wire.LeaseEvent) error {
			got = append(got, e)
			return nil
		})
		if err != nil || len(got) != 3 || got[0].Done != 21 || got[1].Done != 24 || got[2].Receipt == nil {
			t.Errorf("received %+v, %v; want 21 steps, 24 steps and the receipt", got, err)
		}
	})
}
