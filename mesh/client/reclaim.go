package client

import (
	"context"
	"time"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/internal/plan"
	"idlemesh/mesh/wire"
)

// Reclaim cancels a job and refunds its escrow through the keepers alone, for when the job's gateways are lost. It
// returns the job's final status, without the private name and labels.
//
// Running leases can be cut only account.CancelGrace after the cancellation. While
// Reclaim waits for that, it calls the waiting callback, if not nil, about once a second with the time left.
func (c *Client) Reclaim(ctx context.Context, job record.Ref, waiting func(time.Duration)) (wire.JobInfo, error) {
	for {
		j, err := c.replay(ctx, job)
		if err != nil || j.state.Closed != 0 {
			return j.status(), err
		}
		err = c.advanceReclaim(ctx, &j.state)
		left := (j.cancelled + account.CancelGrace - record.At(c.now())).Duration()
		if wire.Is(err, wire.Denied) && j.state.Live() > 0 && left > -account.CancelGrace.Duration() {
			if waiting != nil {
				waiting(max(left, 0))
			}
			if !delay.Sleep(ctx, time.Second) {
				return j.status(), context.Cause(ctx)
			}
		} else if err != nil {
			// The entry is also rejected if a gateway has just done the same, which adds an entry to the job.
			if after, _ := c.replay(ctx, job); after.entries <= j.entries {
				return j.status(), err
			}
		}
	}
}

// advanceReclaim writes the next entries that lead to a job's refund.
func (c *Client) advanceReclaim(ctx context.Context, s *plan.State) error {
	var list []record.Entry
	add := func(what string, of record.Ref, e record.Entry) {
		e.Stream, e.Idem = s.ID, blob.Sum(append([]byte(what), of[:]...))
		list = append(list, e)
	}
	switch {
	case !s.Cancelled():
		cancel, err := record.Sign(c.key, record.Cancel{Job: s.ID})
		if err != nil {
			return err
		}
		add("cancel", s.ID, record.Entry{Kind: record.TypeCancel, Cancel: &cancel})
	case s.Live() > 0:
		for _, t := range s.Tasks {
			if t.Phase == plan.Leased {
				add("cut", t.Lease, record.Entry{Kind: record.TypeCut, Cut: &record.Cut{Lease: t.Lease}})
			}
		}
	default:
		add("close", s.ID, record.Entry{Kind: record.TypeClose, Close: &record.Close{Job: s.ID, Why: record.ByTenant}})
	}
	_, err := c.author.AppendAll(ctx, list...)
	return err
}

// A replayedJob is a job's state according to its ledger entries.
type replayedJob struct {
	state                     plan.State
	entries                   int
	index                     uint64 // of the entry that opened the escrow
	created, cancelled, ended record.Millis
}

func (c *Client) replay(ctx context.Context, job record.Ref) (j replayedJob, _ error) {
	for e, err := range c.Entries(ctx, wire.QueryRequest{Job: job}) {
		if err != nil {
			return j, err
		}
		j.entries++
		if j.state.Apply(e.Time, e.Value) != nil {
			continue // The entry does not change the job's state. An example is a delegation.
		}
		switch {
		case e.Value.Job != nil:
			j.index, j.created = e.Index, e.Time
		case e.Value.Cancel != nil:
			j.cancelled = e.Time
		case j.state.Closed != 0:
			j.ended = e.Time
		}
	}
	if j.state.ID != job || j.state.Job.By() != c.ID() {
		return j, wire.Refuse(wire.NotFound, "no such job")
	}
	return j, nil
}

func (j replayedJob) status() wire.JobInfo {
	s := j.state
	info := wire.JobInfo{Job: s.ID, Terms: s.Job.Value, Created: j.created, Ended: j.ended, Reason: s.Closed,
		Spent: s.Spent, Entry: j.index, Added: s.Added}
	for shard := range s.Tasks {
		s.Count(&info, shard, plan.Intent{})
	}
	return info
}
