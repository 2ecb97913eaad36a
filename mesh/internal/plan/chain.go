package plan

import (
	"slices"

	"idlemesh/ledger/record"
)

// A durable service has a chain of leases. Each ends at a snapshot, and is paid and checked by itself. A renewal then
// takes over the same run. Without a renewal, the service sleeps until a caller wakes it.

// A Chain sums up the leases of a durable service, in a size that does not depend on their number.
type Chain struct {
	// State is the hash of the manifest that holds the latest snapshot. It is zero before the first.
	State record.Ref
	// SavedBy is the provider of that snapshot.
	SavedBy record.NodeID
	// Asleep is set while the task needs no provider.
	Asleep bool
	// Interrupted is set if a lease has ended without a snapshot since the latest one, so that calls may be lost.
	Interrupted bool

	Saved uint32        // leases that have ended as record.Saved without being preempted or moved
	Lost  uint32        // leases that have ended without a snapshot
	Awake record.Millis // duration of the leases that have ended
	// Recovered counts the retries that were used before the latest saved lease. They no longer count against the job.
	Recovered uint32
	// isPaused is set from the end of a lease that counts in Saved until the next lease, which continues the same
	// attempt.
	isPaused bool
	// Began is when the latest run began, and Idle is the waiting time for which its earlier leases have billed rent.
	Began, Idle record.Millis
}

func (c *Chain) begin(at record.Millis, l record.Lease) {
	c.Asleep, c.isPaused = false, false
	if l.Renews == (record.Ref{}) {
		c.Began, c.Idle = at, 0
	}
}

func (c *Chain) lose(lasted record.Millis) {
	c.Awake += max(lasted, 0)
	c.Lost++
	c.Interrupted = true
}

// save applies a settlement whose receipt ends as record.Saved.
func (s *State) save(t *Task, x Settlement, e record.Settle) {
	c, r := &t.Chain, e.Receipt.Value
	c.Awake += max(x.At-t.Since, 0)
	c.Idle += record.Millis(r.Usage.Idle)
	c.Asleep = true
	if r.SavesState() {
		c.State, c.SavedBy, c.Interrupted = r.Outputs, t.Node, false
	}
	if x.Drawn {
		t.Interim = append(t.Interim, x)
	}
	switch {
	case e.Preempted:
		t.Preempted++
	case e.Moved:
		t.Moved++
		t.Lost = append(t.Lost, t.Node)
	default:
		c.Recovered = t.unexcusedRuns() - 1
		c.Saved++
		c.isPaused = true
	}
	t.NotTill = x.At
	s.setPhase(t, Waiting, x.At)
}

// forgetChecked drops a task's saved leases that no longer matter to the job's outcome.
func (s *State) forgetChecked(t *Task) {
	t.Interim = slices.DeleteFunc(t.Interim, func(x Settlement) bool {
		isExcused := x.Checked == record.CheckSkipped && s.Job.Value.Check != record.CheckAll
		return x.Receipt.Value.End == record.Saved && (x.Checked.Accepts() || isExcused)
	})
}

// Runs returns the number of the task's latest attempt as shown to its tenant. A renewal, or waking from sleep, takes a
// new lease but does not count as a new attempt.
func (t Task) Runs() uint32 {
	runs := t.Attempt - t.Chain.Saved
	if t.Chain.isPaused {
		runs++
	}
	return runs
}

// unexcusedRuns counts a task's latest attempt, and the earlier ones that have used a retry.
func (t Task) unexcusedRuns() uint32 { return t.Runs() - t.Preempted - t.Rejected - t.Moved }

// IsRefuted reports whether a check has rejected a lease on whose snapshot a durable service has built.
func (t Task) IsRefuted() bool {
	return slices.ContainsFunc(t.Interim, func(x Settlement) bool {
		return x.Receipt.Value.End == record.Saved && x.Checked.Rejects()
	})
}

// IsAsleep reports whether the job is a durable service that waits for a call.
func (s *State) IsAsleep() bool { return len(s.Tasks) == 1 && s.Tasks[0].Chain.Asleep && s.Closed == 0 }

// Wake makes a sleeping service wait for a provider. Like Cancel, it is a decision that the ledger does not record.
func (s *State) Wake(now record.Millis) {
	if s.IsAsleep() {
		s.Tasks[0].Chain.Asleep = false
		s.Tasks[0].Since = now
	}
}

// HasOverslept reports whether a service has slept for the whole retention that its tenant has chosen.
func (s *State) HasOverslept(now record.Millis) bool {
	return s.IsAsleep() && !s.Job.Value.KeepsOnlyCopies() && now > s.Tasks[0].Since+s.Job.Value.Retention
}

// RenewalReserve returns the credits to set aside for the lease that renews a service's running lease, given that the
// running one is about to be settled with the given pay.
func (s *State) RenewalReserve(pay record.Amount, drawn bool) record.Amount {
	t := s.Tasks[0]
	after := State{Job: s.Job, Free: s.Free + t.Reserve - min(pay, t.Reserve)}
	t.Reserve = 0
	t.Interim = append(slices.Clip(t.Interim), Settlement{Paid: pay, Drawn: drawn})
	after.Tasks = []Task{t}
	return after.spendable()
}
