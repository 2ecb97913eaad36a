package gateway

import (
	"testing"

	"idlemesh/ledger/record"
	"idlemesh/mesh/internal/plan"
)

// A job's spending includes the posted vouchers of tasks that are still running.
func TestSpentIncludesPostedVouchers(t *testing.T) {
	j := newJob(record.Signed[record.Job]{Value: record.Job{Shards: 2}}, 0)
	exited := new(record.Signed[record.Receipt])
	exited.Value.End = record.Exited
	j.plan = plan.State{Spent: 5, Tasks: []plan.Task{
		{Phase: plan.Done, Spent: 3, Receipt: exited}, {Phase: plan.Leased, Spent: 2, Vouched: 4},
	}}
	if i := j.info(); i.Spent != 9 || i.Running != 1 || i.Done != 1 {
		t.Errorf("spent %d with %d running and %d done, want 9, 1, 1", i.Spent, i.Running, i.Done)
	}
}
