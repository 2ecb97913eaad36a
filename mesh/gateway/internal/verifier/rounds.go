package verifier

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/internal/check"
	"idlemesh/mesh/wire"
)

// A drawn lease is examined in rounds, until one reaches a verdict, no machine is left that could (prospects.go), or
// the lease's deadline has passed. A failure in one round therefore never moves money.

// retryState holds what a case has tried.
type retryState struct {
	collected  bool  // this round has called collect
	errCollect error // the result of that call

	// Attempts that may take long are repeated only at retryAt, with a pause that grows up to a day.
	retryAt        record.Millis
	retryPause     record.Millis
	incapable      []device // checkers that have failed since the last retry
	failedHere     bool     // a run of another lease's work has failed on the gateway's CPU since the last retry
	unavailable    []device // checkers that were busy or away when they were needed again, since the last retry
	bisectionWaits bool     // a bisection has met a busy or absent provider since the last retry
	lacksRoom      bool     // a state has not fitted on the gateway's disk since the last retry
}

// examineUntilDecided sets a case's verdict. It reports false if the gateway stops or the case is withdrawn first.
func (v *Service) examineUntilDecided(ctx context.Context, c *checkCase) bool {
	begin := time.Now()
	pauses := delay.Backoff(time.Second, wire.EvidenceRetry)
	for {
		c.beginRound(v.env.Now())
		err := v.examine(ctx, c)
		if err == nil && c.due != 0 {
			err = v.endRound(ctx, c)
		}
		switch {
		case ctx.Err() != nil || v.isWithdrawn(c):
			return false
		case err == nil:
			return true
		case c.due == 0:
			c.verdict = uncheckable(err.Error())
			return true
		// After a restart, the providers get some time to reconnect. That time is not counted in rounds, or a provider
		// could slow them down until the keepers have closed the draw.
		case v.env.Now() > c.due && time.Since(begin) >= wire.EvidenceRetry:
			c.entry.Checker = record.NodeID{}
			owesNothing := v.isDelivered(c.entry.Lease) || v.env.IsTeam() // A team looks for faulty devices, not for cheats.
			c.verdict = overdueVerdict(owesNothing, c.isContradicted(), err, c.verdict.Cause)
			return true
		}
		v.postpone(c, err)
		pause := pauses.NextBackOff()
		// Jitter keeps two cases from retrying in step, and taking a checker's only slot from each other between parts.
		jitter := rand.N(pause / 16)
		if !delay.Sleep(ctx, pause+jitter) || v.isWithdrawn(c) {
			return false
		}
	}
}

// beginRound forgets the failures of earlier rounds, and keeps their answers.
func (c *checkCase) beginRound(now record.Millis) {
	c.verdict, c.collected, c.errCollect = check.Verdict{}, false, nil
	c.metObstacle, c.isRetry = false, now >= c.retryAt
	if c.repeated != nil && c.repeated.err != nil && (c.isRetry || wire.Is(c.repeated.err, wire.Unavailable)) {
		c.repeated = nil
	}
	c.opinions = slices.DeleteFunc(c.opinions, func(o opinion) bool { return !o.answered() })
	if c.own != nil && c.own.err != nil && (!errors.Is(c.own.err, errUndelivered) || now >= c.statesExpectedBy()) {
		c.needsChecker = true
	}
	if c.own != nil && (errors.Is(c.own.err, errUndelivered) || errors.Is(c.own.err, errOverloaded)) {
		c.own = nil
	}
	if !c.isRetry {
		return
	}
	pause := min(max(4*c.retryPause, record.Span(time.Second)), env.Day)
	c.retryState = retryState{retryAt: now + pause, retryPause: pause}
	c.referee, c.fromSnapshot = proofUntried, nil
	if c.own != nil && c.own.err != nil && !c.own.timedOut {
		c.own = nil
	}
}

// endRound returns nil if a round's verdict is final, and otherwise the reason why the check has to wait.
func (v *Service) endRound(ctx context.Context, c *checkCase) error {
	switch {
	case c.verdict.Result != record.CheckSkipped:
		return nil
	case c.verdict.Cause == check.NoData && v.isOfAnotherGateway(c): // That gateway may have the data.
		return errors.New(c.verdict.Why)
	case c.verdict.Cause == check.NoData || c.verdict.Cause == check.TraceFull: // No checker could do better.
		return v.deliver(ctx, c, nil)
	}
	if err := v.collect(ctx, c); err != nil || v.isUncheckable(c) {
		return err
	}
	return errors.New(c.verdict.Why)
}

// isOfAnotherGateway reports whether another of a job's gateways may have settled a case's lease.
func (v *Service) isOfAnotherGateway(c *checkCase) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return !v.settledHere[c.entry.Lease] && v.env.HasPeers()
}

// postpone lets a case's job and the other cases go on while it waits for its next round.
func (v *Service) postpone(c *checkCase, why error) {
	v.jobs.SetDisputed(c.entry.Job, c.entry.Lease, false)
	v.providers.SetOwing(c.entry.Provider, c.entry.Lease, errors.Is(why, errUndelivered))
	v.mu.Lock()
	isFirst, isRetained := !c.postponed, c.retained
	c.postponed = true
	v.queue.standAside(c.pendingCase)
	v.mu.Unlock()
	if isFirst {
		v.env.Log.Info("check postponed", "job", c.entry.Job.JobID(), "node", c.entry.Provider.Short(), "why", why)
	}
	if !isRetained {
		v.retain(c.pendingCase)
	}
}

// overdueVerdict returns the verdict on a lease that is still undecided at its deadline. The error why and the cause,
// which may be empty, are those of its last round. If the provider has delivered its evidence and nobody contradicts
// it, the provider is not to blame for the unfinished check, which counts as skipped.
func overdueVerdict(delivered, contradicted bool, why error, cause check.Cause) check.Verdict {
	switch {
	case !delivered && errors.Is(why, errUndelivered):
		return check.Verdict{Result: record.CheckFailed, Why: why.Error()}
	case !delivered || contradicted:
		return check.Verdict{Result: record.CheckSuspect, Why: why.Error()}
	}
	if cause == "" || cause == check.Overloaded { // No checker has had the time in all the rounds.
		cause = check.TooLarge
	}
	return check.Verdict{Result: record.CheckSkipped, Why: why.Error(), Cause: cause}
}

// retainPending keeps the data of slow checks from expiring, so that a short retention cannot end a check.
func (v *Service) retainPending(now record.Millis) {
	var slow []*pendingCase
	v.mu.Lock()
	for _, c := range v.queue.pending {
		if c.due != 0 && !c.retained && c.Settled+record.Span(briefCheck) < now {
			slow = append(slow, c)
		}
	}
	v.mu.Unlock()
	for _, c := range slow {
		v.retain(c)
	}
}

func (v *Service) retain(c *pendingCase) {
	err := v.data.RetainForCheck(c.Job, c.Receipt.Value, c.due+record.Judging)
	v.mu.Lock()
	defer v.mu.Unlock()
	c.retained = err == nil // The next sweep tries again.
}
