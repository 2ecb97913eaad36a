package account_test

import (
	"crypto/ed25519"
	"math/rand/v2"
	"testing"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
)

// A runningLease is a lease with a reserve of 40 and rent, in a job that allows checks and no retry.
type runningLease struct {
	checkedJob
	signed record.Signed[record.Lease]
}

func newRunningLease(t *testing.T, level record.Level) runningLease {
	t.Helper()
	m, j := newMemState(), jobTerms()
	m.mesh.Level, m.mesh.Params.Fee = level, 0
	j.Check, j.Retries, j.Preemptions = record.CheckSample, 0, 1
	opening := jobEntry(j, tenant)
	m.mesh.Params.Rent.Silver = 1e6
	l, bid := leaseAndBid(opening.Job.Ref())
	bid.Device.Speed, l.Rent = 1000, 1e6
	e := lease(l, bid)
	runSteps(t, m, step{"deposit", now, mint, deposit(1000, "x"), nil}, step{"job", now, tenant, opening, nil},
		step{"lease", now, gateway, e, nil})
	return runningLease{checkedJob{m, opening.Job.Ref(), e.Lease.Ref()}, *e.Lease}
}

func (l runningLease) cancel() record.Entry {
	return record.Entry{Kind: record.TypeCancel, Cancel: new(sign(tenant, record.Cancel{Job: l.job}))}
}

func (l runningLease) cut() record.Entry {
	return record.Entry{Kind: record.TypeCut, Cut: &record.Cut{Lease: l.lease}}
}

// interim returns the settlement of an interim receipt for 20 µcredits.
func (l runningLease) interim(change func(*record.Settle)) record.Entry {
	r, v := result(l.signed)
	r.End, r.Outputs = record.NodeLost, record.Ref{1}
	e := settle(r, v, false)
	change(e.Settle)
	return e
}

func redemption(r record.Receipt, v record.Voucher, drawn bool) record.Entry {
	return record.Entry{Kind: record.TypeSettle,
		Settle: &record.Settle{Receipt: sign(provider, r), Voucher: sign(gateway, v), Drawn: drawn}}
}

// kept returns what the tenant has lost.
func (l runningLease) kept() record.Amount {
	escrow := l.balance[account.ID{Kind: account.Escrow, Owner: l.job}]
	return 1000 - l.free(account.Tenant, id(tenant)) - escrow.Free() - escrow.DebitsPending
}

// Gateway, provider and tenant try entries at random. The gateway signs vouchers for any heartbeat, and the receipts
// claim any work. After a check that refunds a false receipt, the lease has no more than the price of its real work or
// rent.
func TestLeaseKeepsOnlyCheckedWorkAndRent(t *testing.T) {
	const reserve = 40
	endings := map[string]int{}
	for seed := range uint64(600) {
		rng := rand.New(rand.NewPCG(seed, 0))
		l, at := newRunningLease(t, record.LevelBilling), now
		terms := account.PaymentTerms{Rate: l.signed.Value.Rate, Reserve: reserve}
		var (
			did     record.Usage
			claimed record.Usage
			ending  string
		)
		voucher := record.Voucher{Lease: l.lease}
		try := func(name string, by ed25519.PrivateKey, e record.Entry) {
			if l.post(by, at, e) != nil || e.Settle == nil && e.Cut == nil {
				return
			}
			ending = name
			if e.Settle != nil {
				claimed = e.Settle.Receipt.Value.Usage
			}
		}
		for ; ending == ""; at += 5000 {
			did.Work, did.Wall = did.Work+record.Work(rng.IntN(2*microcredit)), did.Wall+1000
			did = did.WithRent(l.signed.Value.Rent, record.RentGrace+min(did.Wall, 30)*uint64(seed%3))
			did.Wall = max(did.Wall, did.Idle)
			r, final := result(l.signed)
			r.End, r.Usage, r.Outputs = record.End(1+rng.IntN(int(record.NodeLost))), did, record.Ref{byte(rng.IntN(2))}
			if rng.IntN(3) == 0 {
				r.End = record.NodeLost
			}
			r.Usage.Work *= record.Work(1 + 9*rng.IntN(2))
			switch rng.IntN(8) {
			case 0, 1:
				voucher, _ = terms.Pay(did.Billable()*record.Work(1+9*rng.IntN(2)), 1e12, voucher)
			case 2:
				try("voucher", provider, voucherEntry(gateway, voucher))
			case 3:
				try("cancel", tenant, l.cancel())
			case 4:
				try("cut", []ed25519.PrivateKey{gateway, tenant, provider}[rng.IntN(3)], l.cut())
			case 5, 6:
				try("redeemed", provider, redemption(r, voucher, rng.IntN(4) > 0))
			case 7:
				final.Work, final.Amount = r.Usage.Billable(), terms.Settlement(record.LevelBilling, r, 0)
				if rng.IntN(2) == 0 {
					final.Amount = voucher.Amount
				}
				try(map[bool]string{true: "interim", false: "receipt"}[r.Interim()], gateway, settle(r, final, false))
			}
		}
		price := func(u record.Usage) record.Amount {
			return account.Price(record.LevelBilling, terms.Rate, u.Billable())
		}
		if l.kept() > price(claimed) {
			t.Fatalf("seed %d: %s paid %v for a receipt of %v", seed, ending, l.kept(), price(claimed))
		}
		verdict := record.CheckPassed
		if claimed.Billable() > did.Billable() {
			verdict = record.CheckFailed
		}
		if l.kept() > 0 {
			endings[ending+" "+verdict.String()]++
		}
		runSteps(t, l.memState, step{"check", at, gateway, l.check(verdict, nil), nil})
		if l.kept() > price(did) {
			t.Fatalf("seed %d: after %s, the lease keeps %v for work of %v", seed, ending, l.kept(), price(did))
		}
	}
	if len(endings) != 6 {
		t.Errorf("want each of three kinds of settlement both passed and failed, and no paid cut: %v", endings)
	}
}

func TestVouchersAndInterimReceiptsKeepTheirRulesBelowLevelBilling(t *testing.T) {
	l := newRunningLease(t, record.LevelCommerce)
	r, v := result(l.signed)
	runSteps(t, l.memState,
		step{"an interim receipt is not paid", now, gateway, l.interim(func(*record.Settle) {}), account.ErrEntry},
		step{"voucher", now, provider, voucherEntry(gateway, v), nil},
		step{"cancel", now, tenant, l.cancel(), nil},
		step{"redemption", now, provider, redemption(r, v, true), account.ErrEntry},
		step{"cut", now, gateway, l.cut(), nil})
	if l.kept() != v.Amount {
		t.Errorf("the cut paid %v, want the voucher's %v", l.kept(), v.Amount)
	}
}

func TestRedemptionNeedsACancelledJobAndACheck(t *testing.T) {
	l := newRunningLease(t, record.LevelBilling)
	r, v := result(l.signed)
	less := r
	less.Usage.Work /= 2
	runSteps(t, l.memState,
		step{"too early", now, provider, redemption(r, v, true), account.ErrAuthor},
		step{"cancel", now, tenant, l.cancel(), nil},
		step{"by another", now, tenant, redemption(r, v, true), account.ErrAuthor},
		step{"not drawn", now, provider, redemption(r, v, false), account.ErrEntry},
		step{"above the receipt", now, provider, redemption(less, v, true), account.ErrEntry},
		step{"redeemed", now, provider, redemption(r, v, true), nil})
	if l.kept() != v.Amount {
		t.Errorf("the lease was paid %v, want %v", l.kept(), v.Amount)
	}
}

func TestExcusedInterimReceiptUsesNoRetry(t *testing.T) {
	for name, tc := range map[string]struct {
		change func(*record.Settle)
		next   error
	}{
		"lost":      {func(*record.Settle) {}, account.ErrEntry},
		"preempted": {func(s *record.Settle) { s.Preempted = true }, nil},
		"moved":     {func(s *record.Settle) { s.Moved = true }, nil},
	} {
		t.Run(name, func(t *testing.T) {
			l := newRunningLease(t, record.LevelBilling)
			again, bid := leaseAndBid(l.job)
			again.Attempt, bid.Nonce = 2, 1
			second := lease(again, bid)
			runSteps(t, l.memState, step{"interim", now, gateway, l.interim(tc.change), nil},
				step{"second lease", now, gateway, second, tc.next})
			if l.kept() != 20 {
				t.Errorf("the interim receipt was paid %v, want 20", l.kept())
			}
			l.signed = *second.Lease
			if tc.next == nil {
				runSteps(t, l.memState, step{"excused twice", now, gateway, l.interim(tc.change), account.ErrEntry})
			}
		})
	}
}

func TestOrderedCheckChargesOnlyForARightResult(t *testing.T) {
	order := func(c checkedJob, by ed25519.PrivateKey, expires record.Millis) func(*record.Check) {
		return func(x *record.Check) { x.Order = new(sign(by, record.CheckOrder{Job: c.job, Expires: expires})) }
	}
	for result, want := range map[record.CheckResult]record.Amount{
		record.CheckPassed: 730, record.CheckSkipped: 750, record.CheckFailed: 770,
	} {
		c := newSettledJobAt(t, record.LevelBilling, record.CheckSample, true)
		runSteps(t, c.memState,
			step{"skipped", now, gateway, c.check(record.CheckSkipped, nil), nil},
			step{"no order", now, gateway, c.check(result, nil), account.ErrDuplicate},
			step{"another's order", now, gateway, c.check(result, order(c, gateway, now)), account.ErrAuthor},
			step{"expired", now, gateway, c.check(result, order(c, tenant, now-1)), account.ErrClosed},
			step{"ordered", now, gateway, c.check(result, order(c, tenant, now)), nil})
		if got := c.free(account.Tenant, id(tenant)); got != want {
			t.Errorf("%v: the tenant has %v, want %v", result, got, want)
		}
	}
	c := newSettledJobAt(t, record.LevelBilling, record.CheckSample, true)
	parts := c.check(record.CheckPassed, order(c, tenant, now))
	parts.Check.Parts = 8
	runSteps(t, c.memState, step{"parts", now, gateway, parts, nil})
	if c.free(account.Tenant, id(tenant)) != 749 {
		t.Errorf("after a check of parts, the tenant has %v", c.free(account.Tenant, id(tenant)))
	}
	c = newSettledJobAt(t, record.LevelCommerce, record.CheckSample, false)
	runSteps(t, c.memState,
		step{"level 5", now, gateway, c.check(record.CheckPassed, order(c, tenant, now)), account.ErrEntry})
}
