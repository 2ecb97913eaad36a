//go:build slow

package blob_test

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/mesh/blob"
	"idlemesh/mesh/transport"
)

// Slow: It sends 40 MB as simulated QUIC packets.
func TestLossyPathGetsLanes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var lanes atomic.Int64
		here, there, to := distantStores(t, &wan{}, func(e *transport.Endpoint) blob.Opener {
			return laneCounter{e, &lanes}
		})
		up, down := content(20e6, 1), content(20e6, 2)
		ref := put(t, here, up)
		begin := time.Now()
		if err := here.Push(t.Context(), ref, to, nil); err != nil || lanes.Swap(0) < 15 {
			t.Fatalf("Push = %v, want success with at least 15 lanes", err)
		}
		wantBlob(t, there, ref, up)
		pushed := time.Now()
		ref = put(t, there, down)
		if err := here.Fetch(t.Context(), ref, int64(len(down)), nil, to); err != nil || lanes.Load() < 15 {
			t.Fatalf("Fetch = %v over %d lanes", err, lanes.Load())
		}
		wantBlob(t, here, ref, down)
		t.Logf("20 MB in virtual time: up %.1f s, down %.1f s",
			pushed.Sub(begin).Seconds(), time.Since(pushed).Seconds())
	})
}
