package gateway

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/internal/check"
	"idlemesh/mesh/market"
	"idlemesh/mesh/verify"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox/trace"
)

const (
	// delegatedWork is the work above which a provider is asked to check a task. It takes a CPU several seconds.
	delegatedWork record.Work = 50e6
	// maxOwnWork is the work above which a task is large. The gateway recomputes such a task only as a last resort.
	maxOwnWork = 200 * delegatedWork
	// hopelessWork is more than a CPU can be expected to finish within check.Timeout.
	hopelessWork = 10 * maxOwnWork
	// briefCheck is enough to expose a small task whose bill was inflated to make it look large.
	briefCheck = time.Minute
)

// An opinion is a checker's answer.
type opinion struct {
	market.Offer
	key      record.PublicKey
	got      wire.Recomputed
	took     time.Duration
	confirms bool // the answer agrees with the claim
}

// askChecker has a provider other than the given ones recompute a large task, and reports whether it got an answer. The
// checker is not told an exact claim, so every such case tests the checker too.
func (g *Gateway) askChecker(ctx context.Context, c *checkCase, not ...record.NodeID) (o opinion, ok bool) {
	terms := c.job.signed.Value
	// A tolerant trace holds the results, so a checker could confirm it without doing the work.
	ownCheck := c.claim.Trace.Tolerant && (!c.large() || terms.Check == record.CheckAll)
	if c.receipt.Value.Usage.Work < delegatedWork || ownCheck || terms.NoRetention {
		return o, false
	}
	if o.Offer, o.key, ok = g.chooseChecker(c, not); !ok || terms.Check != record.CheckAll && !g.canHire(ctx, c) {
		return o, false
	}
	ctx, cancel := context.WithTimeout(ctx, check.Timeout(terms))
	defer cancel()
	begin := time.Now()
	got, err := g.recomputeOn(ctx, c, o.key, o.Devices, trace.Probe{})
	if err == nil && !c.claim.Answers(got) {
		err = errors.New("the checker's release cannot judge this trace")
	}
	if err != nil {
		g.cfg.Log.Debug("checker", "node", o.Node.Short(), "err", err)
		return o, false
	}
	result := check.Judge(c.claim, got, false).Result
	o.got, o.took, o.confirms = got, time.Since(begin), result.Accepts()
	return o, result != record.CheckSkipped
}

// vote decides a tolerant task that a checker contradicts. No kernel call can prove such a task wrong, so two of three
// checkers must agree, and the third is dropped. It reports false if there are too few checkers.
func (g *Gateway) vote(ctx context.Context, c *checkCase, first opinion) bool {
	g.holdOpen(c.job.ref, c.lease.Ref(), true)
	second, asked := g.askChecker(ctx, c, first.Node)
	last := second
	if asked && second.confirms {
		last, asked = g.askChecker(ctx, c, first.Node, second.Node)
	}
	if !asked {
		return false
	}
	for _, o := range []opinion{second, first} {
		g.assessChecker(c, o.Node, o.confirms == last.confirms)
	}
	if c.entry.Result = c.confirmed(); !last.confirms {
		c.outvote()
	}
	return true
}

// chooseChecker picks at random a free, exact provider that could have won the task at its rate. The provider must have
// passed its own probation, and must have another owner than the one that it checks.
func (g *Gateway) chooseChecker(c *checkCase, not []record.NodeID) (_ market.Offer, _ record.PublicKey, ok bool) {
	t, x, accused := g.checks, g.market, c.receipt.By()
	task := market.Task{Terms: c.job.signed.Value, Tenant: c.job.signed.By(), Requires: record.FeatureExact}
	x.mu.Lock()
	offers := slices.DeleteFunc(x.book.OffersFor(g.now(), task), func(o market.Offer) bool {
		owner := x.owners.Of(o.Node)
		return len(o.Why) > 0 || o.Rate > c.lease.Value.Rate ||
			o.Node == accused || o.Node == g.log.self || slices.Contains(not, o.Node) ||
			owner != (record.NodeID{}) && owner == x.owners.Of(accused)
	})
	x.mu.Unlock()
	t.mu.Lock()
	offers = slices.DeleteFunc(offers, func(o market.Offer) bool {
		return t.passed[o.Node] < record.ProbationChecks || t.distrusted[o.Node] > g.now()
	})
	t.mu.Unlock()
	if len(offers) == 0 {
		return market.Offer{}, record.PublicKey{}, false
	}
	o := offers[rand.N(len(offers))]
	x.mu.Lock()
	defer x.mu.Unlock()
	advert, ok := x.offers[o.Node]
	return o, advert.key, ok
}

// canHire reports whether the ledger would pay a provider for a check that the tenant does not pay for.
func (g *Gateway) canHire(ctx context.Context, c *checkCase) bool {
	ctx, cancel := context.WithTimeout(ctx, balanceTimeout)
	defer cancel()
	if g.level() < record.LevelCommerce {
		return g.feesCover(ctx, c.paid)
	}
	provider := c.receipt.By()
	funds, err := wire.ReadFacts[account.CheckFunds](ctx, g.log.keepers,
		wire.FactsRequest{Kind: account.FactCheckFunds, Of: []record.Ref{record.Ref(provider)}, Accounts: true})
	if err != nil {
		return false
	}
	g.checks.mu.Lock()
	onProbation := g.checks.passed[provider] < record.ProbationChecks
	g.checks.mu.Unlock()
	// A newcomer would pay for every check, so the gateway spares it those that its own CPU can do.
	mayCharge := !c.recheck && (!onProbation || c.large())
	return funds[0].CanHire(g.currentParams(), c.paid, mayCharge)
}

// feesCover reports whether the mesh's fees hold a price.
func (g *Gateway) feesCover(ctx context.Context, price record.Amount) bool {
	b, _ := wire.Ask(ctx, g.log.keepers, wire.Balance, wire.BalanceRequest{}) // The zero ID owns the mesh's accounts.
	return slices.ContainsFunc(b.Accounts, func(a wire.Account) bool {
		return a.Account == account.ID{Kind: account.Fees}.String() && a.Credit-a.Debit-a.Bound >= price
	})
}

// spotCheck decides whether the gateway repeats a check that a provider has confirmed. This finds a checker that takes
// its answers from the provider that it checks.
func spotCheck() bool { return rand.N(verify.SpotEvery) == 0 }

// assessChecker pays a checker whose answer has been borne out, and drops any other.
func (g *Gateway) assessChecker(c *checkCase, checker record.NodeID, right bool) {
	if right {
		c.entry.Checker = checker
		return
	}
	g.cfg.Log.Warn("a checker gave a wrong answer", "node", checker.Short(), "job", c.job.ref.JobID())
	g.checks.mu.Lock()
	defer g.checks.mu.Unlock()
	g.checks.distrusted[checker] = g.now() + recheckAge
}

// recomputeOn has a provider run a case's task again.
func (g *Gateway) recomputeOn(
	ctx context.Context, c *checkCase, to record.PublicKey, on record.DeviceSet, p trace.Probe,
) (wire.Recomputed, error) {
	sealed, err := g.seal(c.run.Recomputation, wire.SealRecomputation, to)
	if err != nil {
		return wire.Recomputed{}, err
	}
	g.storage.grant(to.ID(), g.now()+record.Span(transferAllowance), c.run.Blobs()...)
	if p.Open > 0 { // A checker uploads the opening.
		g.storage.allowUploads(to.ID(), g.now()+record.Span(check.Timeout(c.job.signed.Value)))
	}
	return wire.Call(ctx, g.cfg.Open, to.ID(), wire.Recompute,
		wire.RecomputeRequest{Job: c.job.signed, Lease: c.lease, Task: sealed, Devices: on, Probe: p})
}
