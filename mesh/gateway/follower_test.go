package gateway

import (
	"context"
	"io"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
)

// When a restarted gateway replays the ledger, it must not send Stop RPCs for jobs that were cancelled long ago.
func TestReplayIgnoresOldCancels(t *testing.T) {
	c := newTestMesh(t)
	q := c.request(0)
	v := c.cancellingProvider(q, func() {
		for c.count(q, record.TypeLease) == 0 && t.Context().Err() == nil {
			time.Sleep(time.Millisecond)
		}
	})
	v.open(c)
	if _, err := c.submit(q); err != nil {
		t.Fatal(err)
	}
	c.end(q)
	cfg, calls := c.gateway.cfg, atomic.Int64{}
	cfg.Open = opener(func(ctx context.Context, to record.NodeID, protocol string) (io.ReadWriteCloser, error) {
		if to == v.key.ID() {
			calls.Add(1)
		}
		return c.gateway.cfg.Open.Open(ctx, to, protocol)
	})
	g, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	g.env.Work.Open(t.Context())
	if err := g.env.Ledger.Sync(t.Context()); err != nil {
		t.Fatal(err)
	}
	g.env.Work.Close()
	if g.jobs.get(q.Job.Ref()).info().Ended == 0 || calls.Load() != 0 {
		t.Errorf("the provider was called %d times while the log was read", calls.Load())
	}
}

type opener func(context.Context, record.NodeID, string) (io.ReadWriteCloser, error)

func (f opener) Open(ctx context.Context, to record.NodeID, protocol string) (io.ReadWriteCloser, error) {
	return f(ctx, to, protocol)
}

// An idle gateway notices an entry that a tenant writes directly to the ledger.
func TestFollowerSeesOtherAuthors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestMesh(t)
		q := c.request(0)
		if _, err := c.submit(q); err != nil {
			t.Fatal(err)
		}
		c.append(record.Entry{
			Kind: record.TypeClose, Idem: record.Ref{9}, Close: &record.Close{Job: q.Job.Ref(), Why: record.ByTenant},
		})
		synctest.Wait()
		if c.gateway.Busy() != 0 {
			t.Error("the job is still open")
		}
	})
}

// The gateway may crash after writing a job to the ledger but before storing the job's body. If the tenant resubmits
// the job, it runs. Otherwise the tenant is refunded.
func TestEscrowWithoutBody(t *testing.T) {
	for _, again := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			c := newTestMesh(t)
			(&fakeProvider{ask: 1000}).open(c)
			q := c.request(0)
			if _, err := c.gateway.cfg.Author.Append(t.Context(), jobEntry(q.Job)); err != nil {
				t.Fatal(err)
			}
			time.Sleep(5 * time.Second)
			if again {
				c.submit(q)
			}
			_, last := c.end(q)
			if (last.Reason == record.Finished) != again || !again && c.earned(c.tenant.ID()) != 5*record.Credit {
				t.Errorf("sent again %v: ended with %v, %v", again, last.Reason, last.Err)
			}
		})
	}
}

func TestCancelRefundsUnadmittedJob(t *testing.T) {
	c := newTestMesh(t)
	q := c.request(0)
	c.append(jobEntry(q.Job))
	if err := c.cancel(q); err != nil || c.earned(c.tenant.ID()) != 5*record.Credit {
		t.Errorf("the tenant has %v: %v", c.earned(c.tenant.ID()), err)
	}
}

func TestAdoptsOnlyWithTheBody(t *testing.T) {
	c := newTestMesh(t)
	q := c.request(0)
	j := newJob(q.Job, 0)
	_, without := c.gateway.adoptionDelayLocked(j)
	c.blobs.PutBytes(q.Body)
	if err := c.gateway.loadBodyLocked(j); err != nil {
		t.Fatal(err)
	}
	if _, with := c.gateway.adoptionDelayLocked(j); without || !with {
		t.Errorf("adoption is allowed without the body: %v, and with it: %v", without, with)
	}
}
