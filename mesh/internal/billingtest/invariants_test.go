package billingtest

import (
	"context"
	"slices"
	"strings"
	"time"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

func (w *world) assertInvariants() {
	w.must(retry(w.t.Context(), w.readLedger))
	for _, l := range w.book.leases[w.book.probations:] {
		w.assertPaidOnlyIfRecomputed(l)
		w.assertHonestLeaseIsPaid(l)
		w.assertKeptWorkIsPaid(l)
		w.assertPayIsPrompt(l)
	}
	if w.kind == durable {
		for _, j := range w.tenant.jobs {
			w.assertEachCallIsBilledOnce(j)
		}
	}
	w.assertHonestProvidersHaveTheirPay()
	w.assertAcceptedResultsAreRight()
	w.assertCreditsAreConservedAndFree()
	for _, n := range w.mesh.Sellers {
		n.Stop()
	}
	w.mesh.Verify()
}

func (w *world) isHonest(id record.NodeID) bool { return id != w.subject.Key.ID() || !w.cheats() }

// isSurelyWrong reports whether every check of a lease must meet a wrong step or a wrong bill.
func (w *world) isSurelyWrong(l *lease) bool {
	own := int(l.receipt.Usage.Work / w.stepWork)
	last := int((l.workBefore() + l.receipt.Usage.Work) / w.stepWork)
	switch {
	case w.isHonest(l.provider) || own == 0:
		return false
	case w.overbills: // An interim receipt bills the work in a snapshot, which is true.
		return !l.receipt.Interim()
	}
	// The last interval of an interrupted run may be empty, and the others are drawn at random.
	return last >= w.wrongFrom && (w.wrongFrom == 1 || l.check.Parts == 0 || l.receipt.End == record.Exited)
}

// A drawn lease is never finally paid without a recomputation that agrees, while a capable checker exists.
func (w *world) assertPaidOnlyIfRecomputed(l *lease) {
	switch result := l.check.Result; {
	case l.awaitsVerdict():
		w.t.Errorf("a draw stays open for ever: %s", w.describe(l))
	case !l.drawn || l.paid == 0 || l.isRefunded():
	case result == record.CheckSkipped:
		w.assertNobodyCouldCheck(l)
	case w.isSurelyWrong(l) && w.billsOnlyItsInterruptedCall(l):
		w.excuseAs("wrong but paid: one call was interrupted, and its result was never used")
	case w.isSurelyWrong(l):
		w.t.Errorf("a wrong lease is paid after its check: %s", w.describe(l))
	case result == record.CheckTainted:
		w.excuseAs("paid as tainted: an earlier lease or another rank was wrong")
		if !w.cheats() {
			w.t.Errorf("a result of honest providers is rejected: %s", w.describe(l))
		}
	}
}

func (w *world) assertNobodyCouldCheck(l *lease) {
	switch {
	case w.capableCheckers(l) == 0:
		w.excuseAs("paid unchecked: no machine is capable")
	case w.isTie(l):
		w.excuseAs("paid unchecked: one checker's word against a cheat's")
	case !w.isSurelyWrong(l) && w.hasLostRankWithUnknownInput():
		w.excuseAs("paid unchecked: the input of a lost rank is unknown")
	default:
		w.t.Errorf("a drawn lease is paid unchecked: %s", w.describe(l))
	}
}

// An honest provider that delivers is paid, and no verdict takes that back.
func (w *world) assertHonestLeaseIsPaid(l *lease) {
	due := account.Charge(l.Rate, l.receipt.Usage.Work)
	switch {
	case !w.isHonest(l.provider):
	case w.forfeits(l):
		w.excuseAs("honest but refunded: it has left for good without delivering")
	case l.isUpheld:
		w.t.Errorf("a challenge takes an honest provider's pay: %s", w.describe(l))
	case l.isRefunded():
		w.t.Errorf("a check takes an honest provider's pay: %s", w.describe(l))
	case l.receipt.End == record.Exited && l.paid < due && w.tightBudget:
		w.excuseAs("honest but underpaid: the job's budget has run out")
	case l.receipt.End == record.Exited && l.paid < due:
		w.t.Errorf("an honest provider gets less than %v: %s", due, w.describe(l))
	}
}

// An honest provider that stays online has its verdict within an hour, whether or not a check is possible. No check of
// a schedule takes nearly as long.
func (w *world) assertPayIsPrompt(l *lease) {
	switch {
	case !l.drawn || !w.isHonest(l.provider) || l.checkedAt-l.settledAt <= record.Span(time.Hour):
	case w.isKeptFromDelivering(l):
	// The lease has ended because its provider was switched off for days, with the whole mesh.
	case slices.ContainsFunc(w.interruptions, func(x record.Window) bool { return x.Has(l.settledAt) }):
	case w.awaitsItsOnlyChecker(l):
		w.excuseAs("honest but paid late: its only checker is off the market for days")
	default:
		w.t.Errorf("an honest provider waits %v for its pay: %s", (l.checkedAt - l.settledAt).Duration(), w.describe(l))
	}
}

// The work in the snapshot from which a lease has resumed was paid to the honest providers that did it.
func (w *world) assertKeptWorkIsPaid(l *lease) {
	var billed record.Work
	for _, earlier := range w.book.leases {
		if earlier.Job != l.Job || earlier.Shard != l.Shard || earlier.Attempt >= l.Attempt {
			continue
		}
		if !w.isHonest(earlier.provider) {
			return
		}
		if earlier.paid > 0 {
			billed += earlier.receipt.Usage.Work
		}
	}
	if billed+w.stepWork/2 < l.workBefore() {
		w.t.Errorf("the tenant keeps unpaid work: only %v was billed before %s", billed, w.describe(l))
	}
}

func (w *world) balance(of record.NodeID) wire.BalanceReply {
	b, err := w.observer.Balance(w.t.Context(), of)
	w.must(err)
	return b
}

// An honest provider has its bond and all its pay, less the fees and its share of the cost of hired checkers. No more
// than the holdback is still held.
func (w *world) assertHonestProvidersHaveTheirPay() {
	if w.oneOwner {
		w.assertOwnerHasItsPay(w.providers(), w.balance(w.operator.ID()).Earned)
		return
	}
	for _, m := range w.providers() {
		w.assertOwnerHasItsPay([]*machine{m}, 0)
	}
}

func (w *world) assertOwnerHasItsPay(machines []*machine, has record.Amount) {
	var want record.Amount
	params := w.mesh.File.Value.Params
	for _, m := range machines {
		id := m.Key.ID()
		own := slices.DeleteFunc(slices.Clone(w.book.leases), func(l *lease) bool { return l.provider != id })
		if !w.isHonest(id) || slices.ContainsFunc(own, (*lease).isRefunded) {
			return
		}
		if w.bonded && m == w.subject {
			want += bond
		}
		var holdback record.Amount
		for _, l := range own {
			want += l.paid - l.paid*record.Amount(params.Fee)/1e6
			holdback += l.paid * record.Amount(params.Newcomers.Held) / 1e6
			if l.drawn && l.check.Checker != (record.NodeID{}) {
				want -= account.ProviderShare(l.paid)
			}
		}
		b := w.balance(id)
		has += b.Earned + b.Held + b.Staked
		if b.Held > holdback {
			w.t.Errorf("more than the holdback of %v is held: %v has %+v", holdback, m, b)
		}
	}
	if has < want {
		w.t.Errorf("an honest provider lacks some of its pay: %v has %v, want %v", machines, has, want)
	}
}

// Once the faults are over, the gateway offers every honest provider again, sooner than any suspension would end.
func (w *world) assertNoHonestProviderIsSuspended() {
	r := client.Request{Module: meshtest.Guest{}.Wasm(), MaxPrice: meshtest.Price}
	var offers []wire.NodeOffer
	var missing *machine
	isMissing := func(n *meshtest.Node) bool {
		missing = w.machineOf(n.Key.ID())
		isOffered := func(o wire.NodeOffer) bool {
			return o.Node == n.Key.ID() && (len(o.Why) == 0 || w.isSmall(missing) && len(o.Why) == 1)
		}
		return w.isHonest(n.Key.ID()) && !missing.hasLeft && !slices.ContainsFunc(offers, isOffered)
	}
	if !w.runUntil(patience, func() bool {
		ctx, cancel := context.WithTimeout(w.t.Context(), longOutage)
		defer cancel()
		offers, _ = w.observer.Offers(ctx, r) // After an error, everyone is missing.
		return !slices.ContainsFunc(w.mesh.Sellers, isMissing)
	}) {
		w.t.Errorf("an honest provider is suspended: %v, in %+v", missing, offers)
	}
}

// A result that --verify accepts has the right bytes, and so has any result of honest providers.
func (w *world) assertAcceptedResultsAreRight() {
	ctx, cancel := context.WithTimeout(w.t.Context(), longOutage)
	defer cancel()
	for _, j := range w.tenant.jobs {
		if !j.isRead && !w.book.openJobs[j.Job] { // The tenant was off at the end. The outputs may have expired.
			_ = w.awaitResult(ctx, j)
		}
		if j.succeeded && j.isWrong && (w.verify || !w.cheats()) {
			w.t.Errorf("a wrong result is accepted: %s", j.Job.JobID())
		}
	}
	isUndisturbed := len(w.fired) == 0 && !w.cheats() && !w.tightBudget && w.gateway == fast
	hasResult := func(j *job) bool { return j.isRead || j.calls.answered == steps }
	if (isUndisturbed || w.hasOneFault) && !slices.ContainsFunc(w.tenant.jobs, hasResult) {
		w.t.Error("an undisturbed job has no result")
	}
}

// All credits that were minted are in the accounts of the parties and the mesh, so none is in an escrow or frozen.
func (w *world) assertCreditsAreConservedAndFree() {
	owners := []record.NodeID{{}, w.tenant.ID(), w.operator.ID()} // The zero ID owns the mesh's accounts.
	for _, m := range w.machines {
		owners = append(owners, m.Key.ID())
	}
	var free record.Amount
	for _, id := range owners {
		for _, a := range w.balance(id).Accounts {
			if !strings.HasPrefix(a.Account, account.Mint.String()) {
				free += a.Credit - a.Debit - a.Bound
			}
		}
	}
	if free != w.book.minted || len(w.book.openJobs) > 0 {
		w.t.Errorf("credits are lost or held for ever: %v of %v are free, and %d jobs are open",
			free, w.book.minted, len(w.book.openJobs))
	}
}
