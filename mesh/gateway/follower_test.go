package gateway

import (
	"context"
	"io"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
)

// TestOldCancels: a gateway that reads its log again stops nothing that ended long ago.
func TestOldCancels(t *testing.T) {
	c := newTown(t)
	q := c.request(0)
	v := c.cancelled(q, func() {
		for c.count(q, record.TypeLease) == 0 && t.Context().Err() == nil {
			time.Sleep(time.Millisecond)
		}
	})
	v.open(c)
	if _, err := c.submit(q); err != nil {
		t.Fatal(err)
	}
	c.end(q)
	cfg, calls := c.gate.cfg, atomic.Int64{}
	cfg.Open = opener(func(ctx context.Context, to record.NodeID, protocol string) (io.ReadWriteCloser, error) {
		if to == v.key.ID() {
			calls.Add(1)
		}
		return c.gate.cfg.Open.Open(ctx, to, protocol)
	})
	g, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	g.work.open(t.Context())
	if err := g.log.sync(t.Context()); err != nil {
		t.Fatal(err)
	}
	g.work.close()
	if g.jobs.get(q.Job.Ref()).info().Ended == 0 || calls.Load() != 0 {
		t.Errorf("the provider was called %d times while the log was read", calls.Load())
	}
}

type opener func(context.Context, record.NodeID, string) (io.ReadWriteCloser, error)

func (f opener) Open(ctx context.Context, to record.NodeID, protocol string) (io.ReadWriteCloser, error) {
	return f(ctx, to, protocol)
}

// TestEntriesInOrder: whichever way entries come, and however often, each is applied once and in order.
func TestEntriesInOrder(t *testing.T) {
	var got []uint64
	f := newFollower(Config{Key: newKey(t)}, func(e entry) { got = append(got, e.index) })
	for _, index := range []uint64{2, 1, 2, 0, 1, 4, 3, 4, 6} {
		f.take(entry{index: index})
	}
	if !slices.Equal(got, []uint64{0, 1, 2, 3, 4}) || len(f.early) != 1 {
		t.Errorf("applied %v, and %d wait", got, len(f.early))
	}
}

// TestFollowsOthers: what a tenant writes to the log reaches the gateway, though nobody tells
// it and it writes nothing itself.
func TestFollowsOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTown(t)
		q := c.request(0)
		if _, err := c.submit(q); err != nil {
			t.Fatal(err)
		}
		c.append(record.Entry{Kind: record.TypeClose, Idem: record.Ref{9}, Close: &record.Close{Job: q.Job.Ref(), Why: record.ByTenant}})
		if synctest.Wait(); c.gate.Busy() != 0 {
			t.Error("the job is still open")
		}
	})
}

// TestEscrowWithoutBody: a job whose gateway fell between the escrow and the disk runs if it is
// sent again, and is refunded if not.
func TestEscrowWithoutBody(t *testing.T) {
	for _, again := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			c := newTown(t)
			(&villain{ask: 1000}).open(c)
			q := c.request(0)
			if _, err := c.gate.cfg.Author.Append(t.Context(), opening(q.Job)); err != nil {
				t.Fatal(err)
			}
			if time.Sleep(5 * time.Second); again {
				c.submit(q)
			}
			_, last := c.end(q)
			if (last.Reason == record.Finished) != again || !again && c.earned(c.tenant.ID()) != 5*record.Credit {
				t.Errorf("sent again %v: ended with %v, %v", again, last.Reason, last.Err)
			}
		})
	}
}

func TestCancelOfAJobThatNobodyAdmitted(t *testing.T) {
	c := newTown(t)
	q := c.request(0)
	c.append(opening(q.Job))
	if err := c.cancel(q); err != nil || c.earned(c.tenant.ID()) != 5*record.Credit {
		t.Errorf("the tenant has %v: %v", c.earned(c.tenant.ID()), err)
	}
}

func TestAdoptsOnlyWithTheBody(t *testing.T) {
	c := newTown(t)
	q := c.request(0)
	c.gate.jobs.assign(newJob(q.Job, 0), standingBy, 0)
	without := len(c.gate.adoptions())
	c.blobs.PutBytes(q.Body)
	if with := len(c.gate.adoptions()); without != 0 || with != 1 {
		t.Errorf("it would adopt %d jobs without the body and %d with it", without, with)
	}
}
