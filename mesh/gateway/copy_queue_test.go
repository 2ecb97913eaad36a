package gateway

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
)

func TestCopyIsDeferredWhileTheQueueIsFull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Second) // Retention ends on the next full hour, and virtual time starts on one.
		c := newTestMesh(t)
		s := c.disk
		queue, other := c.gateway.copies, record.Ref{1}
		queue.mu.Lock()
		queue.limit, queue.pending[other] = 1, other
		queue.mu.Unlock()
		job, outputs := settleOnFullDisk(t, c)
		s.fill(false)
		time.Sleep(time.Minute)
		if saved, _ := c.gateway.takeCheckpoint(); c.blobs.Has(outputs) || !slices.Contains(saved.jobs, job) {
			t.Fatalf("copied: %v; the checkpoint lists %v", c.blobs.Has(outputs), saved.jobs)
		}
		queue.remove(other)
		time.Sleep(time.Minute)
		if !c.gateway.MayRead(c.tenant.ID(), outputs) || len(queue.jobs()) != 0 {
			t.Errorf("copied: %v; jobs left in the queue: %v", c.blobs.Has(outputs), queue.jobs())
		}
	})
}
