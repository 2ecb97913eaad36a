package ledgerview

import (
	"context"
	"fmt"

	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/wire"
)

// A LastSnapshot says when a durable service was last saved.
type LastSnapshot struct {
	Time  term.Stamp `json:"time"`
	Entry uint64     `json:"entry"`
	// Calls is the number of calls that it holds. It is nil once the mesh no longer has the snapshot.
	Calls *uint64 `json:"calls"`
}

func (s *LastSnapshot) String() string {
	switch {
	case s == nil:
		return "none yet"
	case s.Calls == nil:
		return s.Time.Age() + " ago"
	}
	return fmt.Sprintf("%s ago, after %d %s", s.Time.Age(), *s.Calls, humanize.Plural(int(*s.Calls), "call"))
}

// LastSnapshotOf returns nil if a job is no durable service, or has not been saved.
func LastSnapshotOf(ctx context.Context, cl *client.Client, job wire.JobInfo) (*LastSnapshot, error) {
	if !job.Terms.IsDurable() {
		return nil, nil
	}
	for e, err := range cl.Entries(ctx, wire.QueryRequest{Job: job.Job, Kind: record.TypeSettle, Reverse: true}) {
		if err != nil {
			return nil, err
		}
		if e.Value.Settle.Receipt.Value.End != record.Saved {
			continue
		}
		s := &LastSnapshot{Time: term.Stamp(e.Time), Entry: e.Index}
		if stored, _ := cl.Checkpoints(ctx, job); len(stored) == 1 { // Its retention may have ended.
			s.Calls = new(stored[0].Calls)
		}
		return s, nil
	}
	return nil, nil
}
