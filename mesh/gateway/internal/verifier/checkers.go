package verifier

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/gateway/internal/fleet"
	"idlemesh/mesh/internal/check"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox/trace"
)

const (
	// delegatedWork is the work above which a provider is asked to check a task. It takes a CPU several seconds.
	delegatedWork record.Work = 50e6
	// maxOwnWork is the work above which a task is large. The gateway recomputes such a task only as a last resort.
	maxOwnWork = 200 * delegatedWork
	// briefCheck is how long any task may run on the gateway's CPU before it has to wait for the long slot.
	briefCheck = time.Minute
)

// askChecker has a provider that has not yet given an opinion recompute a task. The checker is not told an exact claim,
// so every such case tests the checker too.
func (v *Service) askChecker(ctx context.Context, c *checkCase) opinion {
	if c.isOwnCheck() && (!c.needsChecker || c.Job.Value.Check == record.CheckAll) || c.awaitsStates(v.env.Now()) {
		return opinion{}
	}
	for _, checker := range v.hireCheckers(ctx, c) {
		begin := time.Now()
		var r *recomputation
		if c.large && c.usesParts() {
			r = runParts(ctx, c.parts, v.on(c, checker))
		}
		if r == nil || wire.Is(r.err, wire.Invalid) { // A checker of an older release runs only whole tasks.
			r = runPart(ctx, c.wholeTask(), v.collectDuring(c, v.on(c, checker), false))
		}
		if r.err == nil && r.verdict.Result != record.CheckSkipped {
			return opinion{
				Checker: checker, node: checker.Key.ID(), got: r.got, took: time.Since(begin),
				confirms: r.verdict.Result.Accepts(), parts: r.parts, spansLeases: r.spansLeases, part: r.part,
			}
		}
		v.noteIncapable(c, checker, r.err)
		if !c.needsChecker || ctx.Err() != nil { // Try the gateway's CPU before another checker.
			break
		}
	}
	return opinion{}
}

// isOwnCheck reports whether the gateway prefers its own CPU to a hired checker. It does so for tolerant traces, which
// contain the results themselves, so that a hired checker could confirm them without doing the work.
func (c *checkCase) isOwnCheck() bool {
	return c.tolerant && (!c.large || c.Job.Value.Check == record.CheckAll)
}

// noteIncapable records that a checker has failed a case, so that it is not asked again in every round. A checker that
// was only busy or unreachable is not recorded.
func (v *Service) noteIncapable(c *checkCase, checker fleet.Checker, why error) {
	v.env.Log.Debug("checker", "node", checker.Key.ID().Short(), "err", why)
	if !wire.Is(why, wire.Unavailable) {
		c.incapable = append(c.incapable, deviceOf(checker))
	}
	if errors.Is(why, errTooLarge) || errors.Is(why, context.DeadlineExceeded) {
		c.tooSmall[deviceOf(checker)] = true
	}
}

// A device identifies a checker, which may be one of several on its node.
type device struct {
	node record.NodeID
	set  record.DeviceSet
}

func deviceOf(c fleet.Checker) device { return device{c.Key.ID(), c.Devices} }

func (c *checkCase) hasFailed(x fleet.Checker) bool { return slices.Contains(c.incapable, deviceOf(x)) }

// untriedCheckers lists the devices, free or not, that can check a case's task and have neither answered nor failed.
func (v *Service) untriedCheckers(c *checkCase) []fleet.Checker {
	terms := c.Job.Value
	// A checker comes from the open market, and gets a copy of the job's data.
	if terms.NoRetention || c.run.Body.Overflow < 0 || c.tolerant && terms.Check == record.CheckAll {
		return nil
	}
	return slices.DeleteFunc(v.providers.Checkers(c.Job, c.entry.Provider), func(x fleet.Checker) bool {
		hasSpoken := func(o opinion) bool { return o.answered() && !x.IsIndependentOf(o.Checker) }
		return !v.MayCheck(x.Key.ID()) || c.hasFailed(x) || slices.ContainsFunc(c.opinions, hasSpoken)
	})
}

// A preference orders the checkers of a task. The lowest goes first.
type preference int

const (
	withinRate preference = iota // the checker asks no more than the lease has paid
	aboveRate
	lastResort // the checker is on probation, or is the gateway's own node
)

func (v *Service) preferenceOf(c *checkCase, x fleet.Checker) preference {
	switch id := x.Key.ID(); {
	case id == v.env.ID || v.isOnProbation(id):
		return lastResort
	case x.Rate > c.Lease.Value.Rate:
		return aboveRate
	}
	return withinRate
}

// hireCheckers returns the free checkers that are worth asking about a case, in order of preference and otherwise at
// random. If the gateway has failed to recompute the task itself, every checker qualifies, however small the task's
// bill, however high the checker's rate, and whether or not there are funds for checks.
func (v *Service) hireCheckers(ctx context.Context, c *checkCase) (list []fleet.Checker) {
	worst := withinRate
	switch {
	case c.needsChecker:
		worst = lastResort
	case c.large:
		worst = aboveRate
	case c.Receipt.Value.Usage.Work < delegatedWork:
		return nil
	}
	var byPreference [lastResort + 1][]fleet.Checker
	untried := v.untriedCheckers(c)
	for _, i := range rand.Perm(len(untried)) {
		if x := untried[i]; x.IsFree {
			p := v.preferenceOf(c, x)
			byPreference[p] = append(byPreference[p], x)
		}
	}
	list = slices.Concat(byPreference[:worst+1]...)
	if len(list) == 0 || c.Job.Value.Check == record.CheckAll || c.order != nil || c.needsChecker || v.canHire(ctx, c) {
		return list
	}
	return nil
}

// canHire reports whether the ledger would pay a provider for a check that the tenant does not pay for.
func (v *Service) canHire(ctx context.Context, c *checkCase) bool {
	ctx, cancel := context.WithTimeout(ctx, env.BalanceTimeout)
	defer cancel()
	provider := c.Receipt.By()
	funds, err := wire.ReadFacts[account.CheckFunds](ctx, v.env.Keepers,
		wire.FactsRequest{Kind: account.FactCheckFunds, Of: []record.Ref{record.Ref(provider)}, Accounts: true})
	if err != nil {
		return false
	}
	// A newcomer would pay for every check, so the gateway spares it those that its own CPU can do.
	mayCharge := !c.recheck && (!v.isOnProbation(provider) || c.large)
	return funds[0].CanHire(v.env.Params(), c.Paid, mayCharge)
}

// recomputeOn has a provider run a case's task again.
func (v *Service) recomputeOn(
	ctx context.Context, c *checkCase, task wire.Recomputation, to record.PublicKey, on record.DeviceSet, p trace.Probe,
) (wire.Recomputed, error) {
	sealed, err := v.env.Seal(task, wire.SealRecomputation, to)
	if err != nil {
		return wire.Recomputed{}, err
	}
	v.data.Grant(to.ID(), v.env.Now()+record.Span(env.TransferAllowance), task.Blobs()...)
	defer v.shareMessages(c, to.ID())()
	if p.Open > 0 { // A checker uploads the opening.
		v.data.AllowUploads(to.ID(), v.env.Now()+record.Span(check.Timeout(c.Job.Value)))
	}
	return wire.Call(ctx, v.env.Open, to.ID(), wire.Recompute,
		wire.RecomputeRequest{Job: c.Job, Lease: c.Lease, Task: sealed, Devices: on, Probe: p})
}

// distrust keeps a checker that has given a wrong answer from checking for a while.
func (v *Service) distrust(c *checkCase, checker record.NodeID) {
	v.env.Log.Warn("a checker gave a wrong answer", "node", checker.Short(), "job", c.entry.Job.JobID())
	v.mu.Lock()
	defer v.mu.Unlock()
	v.distrusted[checker] = v.env.Now() + recheckAge
}
