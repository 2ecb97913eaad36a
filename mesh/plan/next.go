package plan

import (
	"iter"
	"slices"

	"idlemesh/ledger/record"
)

// A Want describes a task that needs a provider.
type Want struct {
	Shard   uint32
	Attempt uint32          // number of the next attempt, starting at 1
	Since   record.Millis   // when the task began to wait
	Avoid   []record.NodeID // distinct nodes that lost earlier attempts
}

// Cancel stops scheduling the job's tasks. After the last lease has ended, State.End reports the reason ByTenant. A
// gateway calls Cancel when it decides locally to cancel a job, and the ledger learns of this only when the job is
// closed. A cancellation by the tenant arrives as a ledger entry instead.
func (s *State) Cancel() { s.cancelled = true }

// Cancelled reports whether the job has been cancelled.
func (s *State) Cancelled() bool { return s.cancelled }

// Live returns how many tasks have a provider.
func (s *State) Live() int { return s.count[Leased] }

// Begun reports whether any task has ever had a provider.
func (s *State) Begun() bool {
	return slices.ContainsFunc(s.Tasks, func(t Task) bool { return t.Attempt > 0 })
}

// Todo yields, in shard order, the tasks that need a provider at the given time and are not backing off. It yields
// nothing if a task has failed permanently or the job is expired, cancelled or closed.
func (s *State) Todo(now record.Millis) iter.Seq[Want] {
	return func(yield func(Want) bool) {
		if s.over() || now > s.Job.Value.Expires || s.count[Waiting] == 0 {
			return
		}
		for i := range s.Tasks {
			t := &s.Tasks[i]
			if t.Phase != Waiting || t.NotTill > now {
				continue
			}
			w := Want{Shard: uint32(i), Attempt: t.Attempt + 1, Since: t.Since}
			for _, id := range t.Lost {
				if !slices.Contains(w.Avoid, id) {
					w.Avoid = append(w.Avoid, id)
				}
			}
			if !yield(w) {
				return
			}
		}
	}
}

// over reports whether the job is cancelled, closed or permanently failed, so that no new attempt should start.
func (s *State) over() bool { return s.cancelled || s.Closed != 0 || s.count[Failed] > 0 }

// Reserve returns how much of the escrow the next lease may use. This is the free amount divided evenly among the
// waiting tasks, rounded down. Every task can therefore start, and all leases together never exceed MaxTotal. Credits
// that a lease does not use become free again.
func (s *State) Reserve() record.Amount {
	return s.Free / record.Amount(max(s.count[Waiting], 1))
}

// Extra returns the additional escrow that a live lease may get after using up its reserve. It gets the same share of
// the free amount as each waiting task.
func (s *State) Extra() record.Amount {
	return s.Free / record.Amount(s.count[Waiting]+1)
}

// End reports whether the job should be closed at the given time, and why. It returns false while any lease is live,
// and for a job that is already closed.
func (s *State) End(now record.Millis) (record.Reason, bool) {
	switch {
	case s.Closed != 0 || s.count[Leased] > 0 || len(s.Tasks) == 0:
		return 0, false
	case s.count[Done] == len(s.Tasks) && !s.stopped:
		return record.Finished, true
	case s.cancelled || s.stopped:
		return record.ByTenant, true
	case s.count[Failed] > 0:
		return record.GivenUp, true
	case now > s.Job.Value.Expires:
		return record.Expired, true
	case s.Reserve() == 0 && s.Job.Value.MaxTotal > 0:
		return record.Unaffordable, true
	}
	return 0, false
}

// Stop reports whether live leases should be stopped because the job was cancelled. Leases of a failed or expired job
// run to completion and are paid.
func (s *State) Stop() bool { return s.cancelled && s.count[Leased] > 0 }

// Last reports whether settling receipt r finishes the job. If so, the settlement entry can also close the escrow.
// Last returns false if the tenant stopped any task, because such a job is closed as cancelled.
func (s *State) Last(r record.Signed[record.Receipt]) bool {
	return s.finishes(r) && r.Value.End != record.Cancelled && !s.stopped
}

// finishes reports whether no task is left after the settlement of r.
func (s *State) finishes(r record.Signed[record.Receipt]) bool {
	i := int64(r.Value.Shard)
	return r.Value.End.Paid() && s.Closed == 0 && s.count[Done] == len(s.Tasks)-1 && i < int64(len(s.Tasks)) &&
		s.Tasks[i].Phase != Done
}
