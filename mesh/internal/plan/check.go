package plan

import (
	"slices"

	"idlemesh/ledger/record"
)

// CheckWait is how long a job stays open for the check of a sampled task, so that a wrong result can be replaced. A
// check that takes longer can still refund the task.
const CheckWait record.Millis = 10_000

// The check method applies the result of a check, which may arrive after the job has ended.
func (s *State) check(at record.Millis, c record.Check) error {
	if s.ID == (record.Ref{}) || c.Job != s.ID {
		return ErrForeign
	}
	open := func(was record.CheckResult) bool { return was == 0 || was == record.CheckSkipped && c.Order != nil }
	for i := range s.Tasks {
		t := &s.Tasks[i]
		for k := range t.Interim {
			if x := &t.Interim[k]; x.Receipt.Value.Lease == c.Lease && open(x.Checked) {
				x.Drawn, x.Checked = false, c.Result
				s.chargeCheck(t, x.Paid, c.Result)
				s.forgetChecked(t)
				return nil
			}
		}
		if t.Lease != c.Lease || t.Phase != Done || !open(t.Checked) {
			continue
		}
		if t.Drawn {
			s.drawn--
		}
		t.Drawn, t.Checked = false, c.Result
		s.chargeCheck(t, t.Paid, c.Result)
		if c.Rerun && s.Closed == 0 {
			t.Receipt, t.Rejected, t.NotTill, t.Lost = nil, t.Rejected+1, at, append(t.Lost, t.Node)
			s.setPhase(t, Waiting, at)
		}
		return nil
	}
	return ErrOrder
}

// chargeCheck takes a price from the escrow again, if the tenant wants every result checked and this one is right.
func (s *State) chargeCheck(t *Task, price record.Amount, result record.CheckResult) {
	if s.Closed == 0 && s.Job.Value.Check == record.CheckAll && result.Accepts() {
		fee := min(price, s.Free)
		s.Free, s.Spent, t.Spent = s.Free-fee, s.Spent+fee, t.Spent+fee
	}
}

// awaitsCheck reports whether the job must stay open because a task may have to run again, or its tenant
// wants every attempt checked.
func (s *State) awaitsCheck(now record.Millis) bool {
	switch {
	case s.cancelled || s.stopped:
		return false
	case s.Job.Value.Check == record.CheckAll:
		return s.drawn > 0 || s.count[Done] == len(s.Tasks) && slices.ContainsFunc(s.Tasks, Task.awaitsEarlierCheck)
	}
	return s.drawn > 0 && slices.ContainsFunc(s.Tasks, func(t Task) bool {
		return t.Drawn && now < t.Since+CheckWait && t.Receipt.Value.End != record.TimedOut
	})
}

// awaitsEarlierCheck reports whether a task has ended at its time limit, as a service does, while an earlier attempt
// still awaits its check. A service's earlier responses have reached the tenant, whereas any other task's final result
// replaces those of its earlier attempts.
func (t Task) awaitsEarlierCheck() bool {
	return t.Receipt.Value.End == record.TimedOut &&
		slices.ContainsFunc(t.Interim, func(x Settlement) bool { return x.Drawn })
}

// spendable returns the part of the unreserved escrow that new reserves may use. A job whose every task is checked pays
// each price twice, so it keeps back as much as its leases may cost.
func (s *State) spendable() record.Amount {
	if s.Job.Value.Check != record.CheckAll {
		return s.Free
	}
	var owed record.Amount
	for i := range s.Tasks {
		t := &s.Tasks[i]
		owed += t.Reserve
		if t.Drawn {
			owed += t.Paid
		}
		for _, x := range t.Interim {
			if x.Drawn {
				owed += x.Paid
			}
		}
	}
	return (s.Free - min(owed, s.Free)) / 2
}

// UpTo returns a copy of the task without the interim settlements after that of the given lease. It keeps them all if
// the lease has no such settlement.
func (t Task) UpTo(lease record.Ref) Task {
	if i := slices.IndexFunc(t.Interim, func(x Settlement) bool { return x.Receipt.Value.Lease == lease }); i >= 0 {
		t.Interim = t.Interim[:i+1]
	}
	return t
}

// ResumedFromRefutedWork reports whether an attempt began from a state that descends from a rejected attempt.
func (t Task) ResumedFromRefutedWork(r record.Receipt) bool {
	return r.Before != nil && t.UpTo(r.Lease).HoldsRefutedWork(r.Before.Work)
}

// HasRejection reports whether a check has rejected the task's result or one of its interim receipts.
func (t Task) HasRejection() bool {
	return t.Checked.Rejects() || slices.ContainsFunc(t.Interim, func(x Settlement) bool { return x.Checked.Rejects() })
}

// HoldsRefutedWork reports whether a state of the task descends from an attempt that a check has rejected. The state is
// identified by the work of ended attempts that it contains. Going backwards, an attempt is an ancestor if it began
// with less work than its successor did.
func (t Task) HoldsRefutedWork(work record.Work) bool {
	for _, x := range slices.Backward(t.Interim) {
		var began record.Work
		if before := x.Receipt.Value.Before; before != nil {
			began = before.Work
		}
		if began >= work {
			continue
		}
		if x.Checked.Rejects() {
			return true
		}
		work = began
	}
	return false
}
