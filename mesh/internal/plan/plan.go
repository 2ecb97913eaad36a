// Package plan is the state machine for one job. It tracks which tasks need a provider, which are running or must be
// retried, how much each may spend, and when and why the job ends.
//
// A State is computed by replaying the job's ledger entries, so a gateway that adopts a job from a failed gateway
// reaches the same state. The package is pure: time is an argument, and its only decision about money is how to
// divide the escrow. A State is not safe for concurrent use.
package plan

import (
	"errors"
	"fmt"
	"slices"

	"idlemesh/ledger/record"
)

// MaxShards is the maximum number of tasks in a job. The ledger enforces the same limit.
const MaxShards = 100_000

// Errors returned by Apply. After an error the state is unchanged.
var (
	// ErrForeign means that the entry does not belong to this job.
	ErrForeign = errors.New("the entry belongs to another job")
	// ErrOrder means that the entry is not valid in the current state, because it was already applied or came too
	// early.
	ErrOrder = errors.New("the entry is not valid in the job's current state")
)

// A Phase is the lifecycle state of a task.
type Phase uint8

// Task phases.
const (
	Waiting Phase = iota // waiting for a provider
	Leased               // assigned to a provider
	Done                 // settled with a paid receipt, regardless of the exit code
	Failed               // lost, with no retries left
)

var phases = [...]string{Waiting: "waiting", Leased: "leased", Done: "done", Failed: "failed"}

// String returns the phase's name.
func (p Phase) String() string { return phases[p] }

// MarshalText returns the phase's name.
func (p Phase) MarshalText() ([]byte, error) { return []byte(p.String()), nil }

// A Task is the state of one shard of the job.
type Task struct {
	Phase   Phase
	Attempt uint32                       // number of the latest attempt; 0 before the first
	Lease   record.Ref                   // hash of the latest attempt's lease
	Signed  *record.Signed[record.Lease] // the latest attempt's lease
	Node    record.NodeID                // provider of the latest attempt
	Epoch   uint32                       // the job's epoch when the latest attempt began
	Reserve record.Amount                // escrow reserved for the live lease
	Vouched record.Amount                // part of Reserve covered by posted vouchers, which a cut pays
	Spent   record.Amount                // total paid for finished attempts, including lost ones
	Since   record.Millis                // when the task entered its current phase
	NotTill record.Millis                // earliest time of the next attempt (backoff)
	Lost    []record.NodeID
	// Preempted counts the attempts that were preempted. They do not count against the retry limit.
	Preempted uint32
	Receipt   *record.Signed[record.Receipt] // receipt of the attempt that completed
	Paid      record.Amount                  // payment for the attempt that completed
	// Drawn is set from the settlement of an attempt that was drawn for a check until the check's result.
	Drawn   bool
	Checked record.CheckResult // result of the latest attempt's check; zero if there is none
	// Rejected counts the attempts that a check rejected. They do not count against the retry limit.
	Rejected uint32
	// Moved counts the attempts that were ended for being slow. They do not count against the retry limit.
	Moved uint32
	// Interim lists the attempts that were settled with an interim receipt. Of those that ended as record.Saved, it has
	// only the ones that await their check or have not passed it.
	Interim []Settlement
	Chain   Chain // zero unless the job is a durable service
}

// A Settlement is an attempt that was settled with a receipt that a check can examine.
type Settlement struct {
	Lease   *record.Signed[record.Lease]
	Receipt *record.Signed[record.Receipt]
	Paid    record.Amount
	At      record.Millis
	Drawn   bool // the attempt awaits its check
	Checked record.CheckResult
	Origin  record.Ref // the Chain.State from which the attempt began
}

// Settlements returns the task's interim settlements, followed by that of its result if it has one.
func (t Task) Settlements() []Settlement {
	if t.Receipt == nil {
		return t.Interim
	}
	return append(slices.Clip(t.Interim), Settlement{
		t.Signed, t.Receipt, t.Paid, t.Since, t.Drawn, t.Checked, t.Chain.State,
	})
}

// A State holds a job and its tasks. The zero value is empty, and the first entry applied to it must be the job
// entry.
type State struct {
	ID     record.Ref
	Job    record.Signed[record.Job]
	Tasks  []Task        // indexed by shard; read-only for callers
	Free   record.Amount // escrow that is neither spent nor reserved
	Spent  record.Amount
	Added  record.Amount // escrow added by top-ups, beyond the job's MaxTotal
	Epoch  uint32        // number of times that another gateway adopted the job
	Closed record.Reason // why the job was closed; zero while it is open

	cancelled bool
	stopped   bool                    // a task ended with a Cancelled receipt
	drawn     int                     // number of tasks that await their check
	count     [4]int                  // number of tasks in each phase
	shard     map[record.Ref]uint32   // shard of each live lease
	vouchers  map[record.Ref]uint32   // highest posted voucher number of each live lease
	added     map[record.Ref]bool     // idempotency keys of applied top-ups, to detect duplicates
	cuts      map[record.Ref]cutLease // leases that ended without a receipt
}

// A cutLease records the shard of a lease that was cut (ended without a receipt) and the amount paid for it.
type cutLease struct {
	shard uint32
	paid  record.Amount
}

// Apply applies a ledger entry of the job, with the ledger time at which it was accepted. It returns ErrForeign for
// an entry of another job or an irrelevant kind, and ErrOrder for a duplicate or out-of-order entry. Callers that
// receive entries from two sources may ignore both errors.
func (s *State) Apply(at record.Millis, e record.Entry) error {
	err := s.apply(at, e)
	if err != nil {
		return fmt.Errorf("plan: %s: %w", e.Kind, err)
	}
	return nil
}

func (s *State) apply(at record.Millis, e record.Entry) error {
	switch {
	case e.Kind == record.TypeJob && e.Job != nil:
		return s.open(at, *e.Job)
	case e.Kind == record.TypeLease && e.Lease != nil:
		return s.lease(at, *e.Lease)
	case e.Kind == record.TypeSettle && e.Settle != nil:
		return s.settle(at, *e.Settle)
	case e.Kind == record.TypeCut && e.Cut != nil:
		return s.cut(at, *e.Cut)
	case e.Kind == record.TypeClose && e.Close != nil:
		return s.close(*e.Close)
	case e.Kind == record.TypeCancel && e.Cancel != nil:
		return s.cancel(e.Cancel.Value)
	case e.Kind == record.TypeCheck && e.Check != nil:
		return s.check(at, *e.Check)
	}
	return s.applyUpdate(e)
}

func (s *State) open(at record.Millis, j record.Signed[record.Job]) error {
	switch n := j.Value.Shards; {
	case s.ID != (record.Ref{}) && s.ID != j.Ref():
		return ErrForeign
	case s.ID != (record.Ref{}):
		return ErrOrder
	case n == 0 || n > MaxShards:
		return fmt.Errorf("%d shards, want 1 to %d", n, MaxShards)
	}
	*s = State{ID: j.Ref(), Job: j, Free: j.Value.MaxTotal, Tasks: make([]Task, j.Value.Shards),
		shard: map[record.Ref]uint32{}, vouchers: map[record.Ref]uint32{}, added: map[record.Ref]bool{},
		cuts: map[record.Ref]cutLease{}, cancelled: s.cancelled}
	for i := range s.Tasks {
		s.Tasks[i].Since = at
	}
	s.count[Waiting] = len(s.Tasks)
	return nil
}

func (s *State) lease(at record.Millis, l record.Signed[record.Lease]) error {
	v := l.Value
	switch {
	case s.ID == (record.Ref{}) || v.Job != s.ID || v.Bid.Value.Job != s.ID || int64(v.Shard) >= int64(len(s.Tasks)):
		return ErrForeign
	case s.Closed != 0:
		return ErrOrder
	}
	t := &s.Tasks[v.Shard]
	switch {
	case t.Phase != Waiting || v.Attempt != t.Attempt+1 || v.Epoch != s.Epoch:
		return ErrOrder
	case v.Reserve > s.Free:
		return fmt.Errorf("%w: the lease reserves %s credits, but only %s are unreserved", ErrOrder, v.Reserve, s.Free)
	}
	s.Free -= v.Reserve
	t.Chain.begin(at, v)
	s.setPhase(t, Leased, at)
	t.Attempt, t.Lease, t.Node, t.Epoch, t.Reserve = v.Attempt, l.Ref(), v.Bid.By(), v.Epoch, v.Reserve
	t.Signed, t.Checked, s.shard[t.Lease] = &l, 0, v.Shard
	return nil
}

func (s *State) settle(at record.Millis, e record.Settle) error {
	r := e.Receipt.Value
	switch {
	case s.ID == (record.Ref{}) || r.Job != s.ID:
		return ErrForeign
	case s.Closed != 0:
		return ErrOrder
	}
	i, live := s.shard[r.Lease]
	if !live || i != r.Shard || s.Tasks[i].Attempt != r.Attempt || !s.Payable(s.Tasks[i].Epoch) {
		return ErrOrder
	}
	t, pay := &s.Tasks[i], e.Voucher.Value.Amount // The ledger has checked the amount against the posted vouchers.
	if !r.End.Paid() && !r.Interim() {
		pay = min(pay, t.Vouched)
	}
	if pay > t.Reserve {
		return fmt.Errorf("%w: it pays %s credits, but the lease reserved only %s", ErrOrder, pay, t.Reserve)
	}
	if e.Last && !s.finishes(e.Receipt) {
		return fmt.Errorf("%w: it closes a job that has unfinished tasks", ErrOrder)
	}
	s.releaseReserve(t, pay)
	s.stopped = s.stopped || r.End == record.Cancelled
	interim := Settlement{Lease: t.Signed, Receipt: &e.Receipt, Paid: pay, At: at, Drawn: e.Drawn, Origin: t.Chain.State}
	switch {
	case r.End.Paid():
		t.Receipt, t.Paid, t.Drawn = &e.Receipt, pay, e.Drawn
		if e.Drawn {
			s.drawn++
		}
		s.setPhase(t, Done, at)
	case r.End == record.Saved:
		s.save(t, interim, e)
	default:
		if r.Interim() {
			t.Interim = append(t.Interim, interim)
		}
		s.requeue(t, at, e.Preempted, e.Moved)
	}
	if e.Last {
		s.Closed = record.Finished
	}
	return nil
}

func (s *State) cut(at record.Millis, c record.Cut) error {
	i, live := s.shard[c.Lease]
	switch {
	case s.ID == (record.Ref{}) || !live:
		// A Cut entry does not contain the job's ID, so a repeated entry cannot be told apart from another job's
		// entry.
		return ErrForeign
	case s.Closed != 0:
		return ErrOrder
	}
	t := &s.Tasks[i]
	s.cuts[c.Lease] = cutLease{i, t.Vouched}
	s.releaseReserve(t, t.Vouched)
	s.requeue(t, at, c.Preempted, false)
	return nil
}

// requeue follows an attempt that has not completed its task. A preemption or a move is not a failure, so it causes no
// backoff and uses no retry.
func (s *State) requeue(t *Task, at record.Millis, preempted, moved bool) {
	if s.Job.Value.IsDurable() {
		t.Chain.lose(at - t.Since)
	}
	switch {
	case preempted:
		t.Preempted++
	case moved:
		t.Moved, t.Lost = t.Moved+1, append(t.Lost, t.Node)
	default:
		s.retryOrFail(t, at)
		return
	}
	t.NotTill = at
	s.setPhase(t, Waiting, at)
}

func (s *State) close(c record.Close) error {
	switch {
	case s.ID == (record.Ref{}) || c.Job != s.ID:
		return ErrForeign
	case s.Closed != 0 || s.count[Leased] > 0 || c.Why == 0:
		return ErrOrder
	}
	s.Closed = c.Why
	return nil
}

func (s *State) cancel(c record.Cancel) error {
	switch {
	case s.ID == (record.Ref{}) || c.Job != s.ID:
		return ErrForeign
	case s.Closed != 0 || s.cancelled:
		return ErrOrder
	}
	s.cancelled = true
	return nil
}

// releaseReserve charges the given amount for an ended lease and returns the rest of the lease's reserve to the free
// escrow.
func (s *State) releaseReserve(t *Task, pay record.Amount) {
	delete(s.shard, t.Lease)
	delete(s.vouchers, t.Lease)
	s.Free += t.Reserve - pay
	s.Spent += pay
	t.Spent += pay
	t.Reserve, t.Vouched = 0, 0
}

// The backoff after a lost attempt starts at 250 ms and doubles up to 30 seconds. Retries avoid the last eight nodes
// on which the task was lost. Those nodes are still used as a last resort, so that a single-node mesh can rerun the
// task after a restart.
const (
	backOff    = 250
	maxBackOff = 30_000
	maxLost    = 8
)

func (s *State) retryOrFail(t *Task, at record.Millis) {
	t.Lost = append(t.Lost, t.Node)
	if len(t.Lost) > maxLost {
		t.Lost = t.Lost[len(t.Lost)-maxLost:]
	}
	failed := t.unexcusedRuns() - t.Chain.Recovered
	t.NotTill = at + min(record.Millis(backOff)<<min(failed-1, 20), maxBackOff)
	if failed > s.Job.Value.Retries {
		s.setPhase(t, Failed, at)
		return
	}
	s.setPhase(t, Waiting, at)
}

func (s *State) setPhase(t *Task, to Phase, at record.Millis) {
	s.count[t.Phase]--
	s.count[to]++
	t.Phase, t.Since = to, at
}
