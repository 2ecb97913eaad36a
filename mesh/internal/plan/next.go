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
	Avoid   []record.NodeID // nodes on which earlier attempts were lost, without duplicates
}

// Cancel stops scheduling the job's tasks. Once the last lease has ended, State.End reports the reason ByTenant.
//
// Cancel is for cancellations that the gateway itself decides on, which reach the ledger only when the job is closed.
// A tenant's cancellation is a ledger entry and goes through Apply instead.
func (s *State) Cancel() { s.cancelled = true }

// Cancelled reports whether the job has been cancelled.
func (s *State) Cancelled() bool { return s.cancelled }

// Live returns how many tasks have a provider.
func (s *State) Live() int { return s.count[Leased] }

// Waiting returns the number of tasks that wait for a provider.
func (s *State) Waiting() int { return s.count[Waiting] }

// Begun reports whether any task has ever had a provider.
func (s *State) Begun() bool {
	return slices.ContainsFunc(s.Tasks, func(t Task) bool { return t.Attempt > 0 })
}

// Todo yields the tasks that need a provider, in shard order. It skips tasks that are asleep or in their retry backoff.
// It yields nothing if a task has failed permanently, if the job is expired, cancelled or closed, or while the escrow
// has nothing left to reserve.
func (s *State) Todo(now record.Millis) iter.Seq[Want] {
	return func(yield func(Want) bool) {
		if s.over() || now > s.Job.Value.Expires || s.count[Waiting] == 0 || s.isExhausted() {
			return
		}
		for i := range s.Tasks {
			t := &s.Tasks[i]
			if t.Phase != Waiting || t.NotTill > now || t.Chain.Asleep {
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

// The over method reports whether the job is cancelled, closed or permanently failed. No new attempt may start in
// those states.
func (s *State) over() bool { return s.cancelled || s.Closed != 0 || s.count[Failed] > 0 }

// isExhausted reports whether the escrow has nothing left to reserve for another lease. Both the provider and the
// ledger would refuse such a lease.
func (s *State) isExhausted() bool { return s.Reserve() == 0 && s.Job.Value.MaxTotal > 0 }

// Reserve returns how much of the job's escrow to set aside for the next lease. It divides the unallocated escrow
// evenly among the waiting tasks, rounding down, so that every task can start and the total never exceeds MaxTotal.
// Credits that a lease does not spend return to the unallocated escrow.
func (s *State) Reserve() record.Amount { return s.ReserveAfter(Pending{}) }

// Pending sums up the claims on the escrow that are not yet in the ledger.
type Pending struct {
	Leases   int           // the signed leases of waiting tasks
	Reserved record.Amount // by those leases, and by the top-ups of running ones
}

// ReserveAfter returns what Reserve will return once the pending leases are applied. The ledger then accepts all of
// these leases in any order.
func (s *State) ReserveAfter(p Pending) record.Amount { return s.share(p, 0) }

// Extra returns how much more escrow a running lease may get once it has spent its allocation. The lease gets the
// same share of the unallocated escrow as each waiting task.
func (s *State) Extra() record.Amount { return s.ExtraAfter(Pending{}) }

// ExtraAfter returns what Extra will return once the pending leases are applied.
func (s *State) ExtraAfter(p Pending) record.Amount { return s.share(p, 1) }

// share returns an equal share of the escrow that the pending leases leave. It is divided among the tasks that still
// wait, and the given number of running ones.
func (s *State) share(p Pending, running int) record.Amount {
	left := s.spendable()
	left -= min(left, p.Reserved)
	return left / record.Amount(max(s.count[Waiting]-p.Leases+running, 1))
}

// End reports whether the job should be closed at the given time, and why. It returns false while any lease is live
// or a check is awaited, and for a job that is already closed.
func (s *State) End(now record.Millis) (record.Reason, bool) {
	switch {
	case s.Closed != 0 || s.count[Leased] > 0 || len(s.Tasks) == 0 || s.awaitsCheck(now):
		return 0, false
	case s.count[Done] == len(s.Tasks) && !s.stopped:
		return record.Finished, true
	case s.cancelled || s.stopped:
		return record.ByTenant, true
	case s.count[Failed] > 0:
		return record.GivenUp, true
	case now > s.Job.Value.Expires || s.HasOverslept(now):
		return record.Expired, true
	case s.isExhausted():
		return record.Unaffordable, true
	}
	return 0, false
}

// Stop reports whether live leases should be stopped because the job was cancelled. Leases of a failed or expired job
// run to completion and are paid.
func (s *State) Stop() bool { return s.cancelled && s.count[Leased] > 0 }

// Last reports whether settling receipt r finishes the job. If so, the settlement entry can also close the escrow.
// Last returns false if the tenant stopped any task, because such a job is closed as cancelled, or if a task
// awaits its check.
func (s *State) Last(r record.Signed[record.Receipt]) bool {
	return s.finishes(r) && r.Value.End != record.Cancelled && !s.stopped && s.drawn == 0
}

// The finishes method reports whether settling receipt r would complete the job's last remaining task.
func (s *State) finishes(r record.Signed[record.Receipt]) bool {
	i := int64(r.Value.Shard)
	return r.Value.End.Paid() && s.Closed == 0 && s.count[Done] == len(s.Tasks)-1 && i < int64(len(s.Tasks)) &&
		s.Tasks[i].Phase != Done
}
