package gateway

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/wire"
)

// A fillableStore returns blob.ErrFull while its "full" flag is set. Blobs that it refused can be fetched later.
type fillableStore struct {
	*blob.Store
	mu      sync.Mutex
	full    bool
	refused map[record.Ref][]byte
}

func (s *fillableStore) fill(full bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.full = full
}

func (s *fillableStore) PutAll(until record.Millis, blobs ...[]byte) ([]record.Ref, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.full {
		for _, b := range blobs {
			s.refused[blob.Sum(b)] = b
		}
		return nil, fmt.Errorf("put: %w", blob.ErrFull)
	}
	return s.Store.PutAll(until, blobs...)
}

func (s *fillableStore) Fetch(
	ctx context.Context, ref record.Ref, size int64, progress func(int64), holders ...record.NodeID,
) error {
	s.mu.Lock()
	b, refused := s.refused[ref]
	full := s.full
	s.mu.Unlock()
	if full {
		return fmt.Errorf("fetch: %w", blob.ErrFull)
	}
	if refused {
		_, err := s.Store.PutBytes(b)
		return err
	}
	return s.Store.Fetch(ctx, ref, size, progress, holders...)
}

// settleOnFullDisk runs a job during which the gateway's disk fills up, and checks that the provider is paid.
func settleOnFullDisk(t *testing.T, c *testMesh) (job, outputs record.Ref) {
	t.Helper()
	v := &fakeProvider{ask: 1000, tamper: func(r *record.Receipt) { outputs = r.Outputs },
		hook: func(rpc string, _ int64) error {
			c.disk.fill(rpc == "start")
			return nil
		}}
	v.open(c)
	q := c.request(0)
	if _, err := c.submit(q); err != nil {
		t.Fatal(err)
	}
	if kinds, last := c.end(q); last.Reason != record.Finished || c.earned(v.key.ID()) == 0 {
		t.Fatalf("ended with %v, %v after %v; the provider earned %v",
			last.Reason, last.Err, kinds, c.earned(v.key.ID()))
	}
	return q.Job.Ref(), outputs
}

// If the gateway's disk is full when a run ends, the provider is still paid, and the outputs are fetched once there
// is space.
func TestFullDiskAtSettlement(t *testing.T) { synctest.Test(t, testFullDiskAtSettlement) }

func testFullDiskAtSettlement(t *testing.T) {
	time.Sleep(time.Second) // Retention ends on the next full hour, and virtual time starts on one.
	c := newTestMesh(t)
	s := c.disk
	job, outputs := settleOnFullDisk(t, c)
	collect := func(full bool) (pending int) {
		s.fill(full)
		time.Sleep(2 * time.Minute) // Copies are retried at least once a minute.
		return len(c.gateway.storage.Copying())
	}
	if n := collect(true); n != 1 || c.blobs.Has(outputs) {
		t.Errorf("%d pending fetches while the disk is full, want 1", n)
	}
	if saved, _ := c.gateway.takeCheckpoint(); !slices.Contains(saved.jobs, job) {
		t.Errorf("the checkpoint lists %v, but not the job whose outputs are missing", saved.jobs)
	}
	if n := collect(false); n != 0 || !c.blobs.Has(outputs) || !c.gateway.MayRead(c.tenant.ID(), outputs) {
		t.Errorf("%d pending fetches once there is space, want 0; manifest stored: %v", n, c.blobs.Has(outputs))
	}
}

// A run that floods the gateway with events is rate-limited and still settles.
func TestEventFloodIsRateLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const events = 5000
		c := newTestMesh(t)
		v := &fakeProvider{ask: 1000}
		v.open(c)
		var took time.Duration
		wire.HandleStream(v.mux, wire.Start,
			func(ctx context.Context, who wire.Caller, q wire.StartRequest, send func(wire.LeaseEvent) error) error {
				begin := time.Now()
				for i := range events {
					if err := send(wire.LeaseEvent{Done: uint64(i), Total: 1, Text: "x"}); err != nil {
						return err
					}
				}
				took = time.Since(begin)
				return v.start(ctx, who, q, send)
			})
		q := c.request(0)
		if _, err := c.submit(q); err != nil {
			t.Fatal(err)
		}
		if _, last := c.end(q); last.Reason != record.Finished {
			t.Errorf("ended with %v, %v", last.Reason, last.Err)
		}
		if least := (events - burst - 10) * eventInterval; took < least {
			t.Errorf("%d events in %v, want no less than %v", events, took, least)
		}
	})
}

// A copy that the storage had to defer is queued again from the job's ledger entries.
func TestRestoreDataQueuesMissingOutputs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Second) // Retention ends on the next full hour, and virtual time starts on one.
		c := newTestMesh(t)
		job, outputs := settleOnFullDisk(t, c)
		g, err := New(c.gateway.cfg) // This gateway has applied no entry, so it has queued nothing.
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		g.env.Work.Open(ctx)
		g.env.SetReady()
		defer g.env.Work.Close()
		defer cancel()
		if err := (jobView{g}).RestoreData(ctx, job); err != nil || !slices.Contains(g.storage.Copying(), job) {
			t.Fatalf("copying %v: %v", g.storage.Copying(), err)
		}
		c.disk.fill(false)
		time.Sleep(time.Minute)
		if !g.MayRead(c.tenant.ID(), outputs) || len(g.storage.Copying()) != 0 {
			t.Errorf("copied: %v; jobs left in the queue: %v", c.blobs.Has(outputs), g.storage.Copying())
		}
	})
}
