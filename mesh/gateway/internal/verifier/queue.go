package verifier

import (
	"context"
	"slices"
	"sync"
	"time"

	"idlemesh/ledger/record"
)

// A kind says how a case tests its task.
type kind uint8

const (
	kindCheck kind = iota
	kindAudit
	kinds
)

// These constants limit the cases in progress. The limits are separate, so that audits, which can take an hour, never
// delay a check that a tenant waits for. Checks on the gateway's own CPU also wait for its pool.
const (
	maxChecks = 8
	maxAudits = 4
)

// A pendingCase is a settled task that the gateway has decided to test.
type pendingCase struct {
	Task
	kind kind
	// The recheck flag says that the task was not drawn, and is checked because its provider has failed another check.
	recheck  bool
	order    *record.Signed[record.CheckOrder] // set if the tenant has asked for the check
	deadline time.Time                         // when an audit is given up
	release  func()                            // ends the hold that the case has on the job's data
	unhold   func()                            // ends its hold on the evidence of a durable service, or is nil
	aside    bool                              // the case is in progress, but no longer counts towards the limit

	due       record.Millis // deadline of a check whose lease's pay is held, and otherwise zero
	postponed bool          // a round has ended without a verdict
	retained  bool          // the job's data is kept until the deadline
}

type caseKey struct {
	kind  kind
	lease record.Ref
}

func (c *pendingCase) key() caseKey { return caseKey{c.kind, c.Receipt.Value.Lease} }

// A queue holds the pending cases. The service's lock guards it.
type queue struct {
	wake    chan struct{} // signals that a case may be able to start
	pending map[caseKey]*pendingCase
	waiting [kinds][]*pendingCase // cases that no worker has taken, oldest first
	running [kinds]int
}

func newQueue() queue {
	return queue{wake: make(chan struct{}, 1), pending: map[caseKey]*pendingCase{}}
}

// add queues a case, and returns false if it is pending already.
func (q *queue) add(c *pendingCase) bool {
	if q.pending[c.key()] != nil {
		return false
	}
	q.pending[c.key()], q.waiting[c.kind] = c, append(q.waiting[c.kind], c)
	q.signal()
	return true
}

func (q *queue) signal() {
	select {
	case q.wake <- struct{}{}:
	default:
	}
}

// take returns the case to run now, or nil. The newest check goes first, because a tenant may be waiting for it. The
// oldest audit goes first, because it keeps its job from being erased. The caller must call finish.
func (q *queue) take() *pendingCase {
	for k, limit := range [kinds]int{kindCheck: maxChecks, kindAudit: maxAudits} {
		for q.running[k] < limit && len(q.waiting[k]) > 0 {
			i := 0
			if kind(k) == kindCheck {
				i = len(q.waiting[k]) - 1
			}
			c := q.waiting[k][i]
			q.waiting[k] = slices.Delete(q.waiting[k], i, i+1)
			if q.pending[c.key()] == c {
				q.running[k]++
				q.signal()
				return c
			}
		}
	}
	return nil
}

func (q *queue) finish(c *pendingCase) {
	q.standAside(c)
	if q.pending[c.key()] == c {
		q.remove(c.key())
	}
}

// remove takes a case out of the pending ones, if it is among them.
func (q *queue) remove(key caseKey) {
	if c := q.pending[key]; c != nil && c.unhold != nil {
		c.unhold()
	}
	delete(q.pending, key)
}

// standAside makes room for another case while c goes on.
func (q *queue) standAside(c *pendingCase) {
	if !c.aside {
		c.aside = true
		q.running[c.kind]--
	}
	q.signal()
}

// runCases works off the queue until ctx is cancelled, and then waits for the cases in progress.
func (v *Service) runCases(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	for {
		select {
		case <-ctx.Done():
			return
		case <-v.queue.wake:
		}
		v.mu.Lock()
		c := v.queue.take()
		v.mu.Unlock()
		if c != nil {
			running.Go(func() { v.runCase(ctx, c) })
		}
	}
}

// runCase runs a check or an audit, and then removes it from the queue unless ctx has ended.
func (v *Service) runCase(ctx context.Context, c *pendingCase) {
	if c.kind == kindCheck {
		v.runCheck(ctx, c)
	} else {
		v.runAudit(ctx, c)
	}
	if ctx.Err() != nil { // The checkpoint that a stopping gateway writes must still list the job.
		return
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	v.queue.finish(c)
}

// Check queues the check of a task whose settlement says that it was drawn. A pending check is not queued twice.
func (v *Service) Check(t Task) { v.add(&pendingCase{Task: t, kind: kindCheck}) }

func (v *Service) add(c *pendingCase) bool {
	if c.Job.Value.IsDurable() {
		c.unhold = v.states.HoldEvidence(c.Receipt.Value.Outputs, c.Origin)
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	v.setDeadlineLocked(c)
	isNew := v.queue.add(c)
	if !isNew && c.unhold != nil {
		c.unhold()
	}
	return isNew
}

// setDeadlineLocked gives a case a deadline if the ledger holds its lease's pay. Any other check has one round and asks
// the provider for no evidence. That includes the check of a lease that was drawn before the ledger had such deadlines.
func (v *Service) setDeadlineLocked(c *pendingCase) {
	if c.kind == kindCheck && !c.recheck && c.Settled > v.deadlinesSince {
		c.due = c.Settled + record.DeliveryPeriod
	}
}

// Cancel removes a lease's check from the queue, because another gateway has taken over its job. The check of a lease
// that was settled here goes on, because that gateway may lack its evidence.
func (v *Service) Cancel(lease record.Ref) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if !v.settledHere[lease] {
		v.queue.remove(caseKey{kindCheck, lease})
	}
}

// NeedsData reports whether a job is open, or has a lease whose pay is held for a check by this gateway. An
// appeal also needs the data, until the ruling.
func (v *Service) NeedsData(job record.Ref) bool {
	if v.jobs.IsOpen(job) {
		return true
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, c := range v.queue.pending {
		if c.due != 0 && c.Receipt.Value.Job == job {
			return true
		}
	}
	for _, x := range v.findings {
		if x.job == job && x.Testable && x.Accuser == v.env.ID {
			return true
		}
	}
	return false
}

// Checking lists the jobs that have pending checks.
func (v *Service) Checking() (jobs []record.Ref) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, c := range v.queue.pending {
		if c.kind == kindCheck {
			jobs = append(jobs, c.Receipt.Value.Job)
		}
	}
	return jobs
}
