package gateway

import (
	"testing"

	"idlemesh/mesh/gateway/internal/receipt"
	"idlemesh/mesh/wire"
)

// A watcher's queue is limited in bytes and in events, and reading from it frees space.
func TestWatcherQueueIsBounded(t *testing.T) {
	e := &subscriber{queue: make(chan *wire.JobEvent, maxQueued)}
	for range 100 {
		e.put(&wire.JobEvent{Data: make([]byte, receipt.MaxEventData)})
	}
	if n := len(e.queue); n != maxQueuedBytes/receipt.MaxEventData {
		t.Errorf("%d events are queued", n)
	}
	e.bytes.Add(-int64(len((<-e.queue).Data)))
	e.put(&wire.JobEvent{Data: make([]byte, receipt.MaxEventData)})
	if len(e.queue) != maxQueuedBytes/receipt.MaxEventData {
		t.Error("no room after a read")
	}
	for range 2 * maxQueued {
		e.put(&wire.JobEvent{})
	}
	if len(e.queue) != maxQueued {
		t.Errorf("%d events are queued", len(e.queue))
	}
}
