package account_test

import (
	"testing"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
)

const (
	drawDeadline  = now + record.DeliveryPeriod
	drawAbandoned = drawDeadline + record.Judging + 1
)

// newDraw returns a job whose lease is drawn. Of its payout of 20, the holdback has 18 and the fees have 2.
func newDraw(t *testing.T) checkedJob {
	t.Helper()
	c := newSettledJobAt(t, record.LevelDelivery, record.CheckSample, true)
	c.mesh.Params.Unbond = 0
	return c
}

func (c checkedJob) delivery(share uint32) record.Entry {
	return record.Entry{Kind: record.TypeDelivered, Delivered: &record.Delivered{Lease: c.lease, Share: share}}
}

func (m *memState) wantOpenDraws(t *testing.T, want account.OpenDraws) {
	t.Helper()
	var got account.OpenDraws
	if err := m.Fact(account.Name{Kind: account.FactDraws, Of: id(provider)}, &got); err != nil || got != want {
		t.Errorf("the open draws are %+v, want %+v: %v", got, want, err)
	}
}

func TestDrawHoldsPayAndCollateralUntilItsVerdict(t *testing.T) {
	c, one := newDraw(t), account.DrawTotal{Count: 1, Held: 18}
	wantFrozen := func(at record.Millis) {
		t.Helper()
		runSteps(t, c.memState, step{"vest", at, provider, vest(provider), account.ErrEntry},
			step{"unstake", at, provider, unstake(1), account.ErrEntry})
		c.want(t, funds{750, 80, 0, 18, 100, 50, 2, 0})
	}
	wantFrozen(now + 20*day)
	c.wantOpenDraws(t, account.OpenDraws{Undelivered: one})

	runSteps(t, c.memState, step{"deliver", now + 20*day, gateway, c.delivery(0), nil})
	wantFrozen(drawDeadline)
	c.wantOpenDraws(t, account.OpenDraws{Delivered: one})

	runSteps(t, c.memState, step{"pass", drawDeadline, gateway, c.check(record.CheckPassed, nil), nil},
		step{"unstake", drawDeadline, provider, unstake(100), nil})
	c.want(t, funds{750, 80, 8, 10, 0, 52, 0, 0})
	c.wantOpenDraws(t, account.OpenDraws{})
}

func TestInvalidDeliveries(t *testing.T) {
	c, checked := newDraw(t), newDraw(t)
	runSteps(t, c.memState,
		step{"by the provider", now, provider, c.delivery(0), account.ErrAuthor},
		step{"by the tenant", now, tenant, c.delivery(0), account.ErrAuthor},
		step{"more than all of the work", now, gateway, c.delivery(1e6 + 1), account.ErrEntry},
		step{"unknown lease", now, gateway, checkedJob{lease: record.Ref{1}}.delivery(0), account.ErrUnknown},
		step{"all of the work", now, gateway, c.delivery(1e6), nil},
		step{"twice", now, gateway, c.delivery(0), account.ErrDuplicate})
	runSteps(t, checked.memState, step{"an early verdict", now, gateway, checked.check(record.CheckPassed, nil), nil},
		step{"after the verdict", now, gateway, checked.delivery(0), account.ErrDuplicate})
	undrawn := newSettledJobAt(t, record.LevelDelivery, record.CheckSample, false)
	runSteps(t, undrawn.memState, step{"not drawn", now, gateway, undrawn.delivery(0), account.ErrUnknown})
}

func TestOnlyDeliveredWorkIsPaidUnchecked(t *testing.T) {
	c := newDraw(t)
	runSteps(t, c.memState,
		step{"undelivered", drawDeadline, gateway, c.check(record.CheckSkipped, nil), account.ErrEntry},
		step{"unproven", drawDeadline, gateway, c.check(record.CheckUnproven, nil), account.ErrEntry},
		step{"deliver", drawDeadline, gateway, c.delivery(0), nil},
		step{"delivered", drawDeadline, gateway, c.check(record.CheckSkipped, nil), nil})
	c.want(t, funds{750, 80, 8, 10, 100, 50, 2, 0})
}

func TestWithholdingForfeitsTheCollateral(t *testing.T) {
	c := newDraw(t)
	runSteps(t, c.memState,
		step{"forestall the fine", drawDeadline + 1, provider, c.check(record.CheckSuspect, nil), account.ErrAuthor},
		step{"fail", drawDeadline + 1, gateway, c.check(record.CheckFailed, nil), nil},
		step{"unstake", drawDeadline + 1, provider, unstake(1), account.ErrEntry},
		step{"fine", drawDeadline + record.AppealPeriod + 2, stranger, c.ruling(record.Upheld), nil})
	c.want(t, funds{770, 80, 0, 0, 0, 52, 0, 98})
}

func TestAnyoneEndsAnAbandonedDraw(t *testing.T) {
	for delivered, tc := range map[bool]struct {
		result, other record.CheckResult
		want          funds
	}{
		true:  {record.CheckSkipped, record.CheckSuspect, funds{750, 80, 8, 10, 100, 50, 2, 0}},
		false: {record.CheckSuspect, record.CheckSkipped, funds{770, 80, 0, 0, 98, 50, 2, 0}},
	} {
		c := newDraw(t)
		if delivered {
			runSteps(t, c.memState, step{"deliver", now, gateway, c.delivery(0), nil})
		}
		hired := func(x *record.Check) { x.Checker = id(stranger) }
		runSteps(t, c.memState,
			step{"early", drawAbandoned - 1, stranger, c.check(tc.result, nil), account.ErrAuthor},
			step{"another result", drawAbandoned, stranger, c.check(tc.other, nil), account.ErrAuthor},
			step{"with pay for a checker", drawAbandoned, stranger, c.check(tc.result, hired), account.ErrAuthor},
			step{"the default", drawAbandoned, stranger, c.check(tc.result, nil), nil},
			step{"twice", drawAbandoned, stranger, c.check(tc.result, nil), account.ErrAuthor})
		c.want(t, tc.want)
		c.wantOpenDraws(t, account.OpenDraws{})
	}
}

// The checker gets the fee of 2, and up to three quarters of the check's price from the provider.
func TestCheckOfPartsEarnsTheirShareOfThePrice(t *testing.T) {
	for parts, want := range map[uint32]record.Amount{0: 17, 3: 5} {
		c := newDraw(t)
		hired := func(x *record.Check) { x.Checker, x.Parts = id(stranger), parts }
		runSteps(t, c.memState, step{"deliver", now, gateway, c.delivery(250_000), nil},
			step{"pass", now, gateway, c.check(record.CheckPassed, hired), nil})
		if got := c.free(account.Provider, id(stranger)); got != want {
			t.Errorf("a check of %d parts earns %d, want %d", parts, got, want)
		}
	}
}

// drawSecondTask settles the job's second task like its first.
func (c checkedJob) drawSecondTask(t *testing.T) checkedJob {
	t.Helper()
	l, bid := leaseAndBid(c.job)
	l.Shard = 1
	leased := lease(l, bid)
	r, v := result(*leased.Lease)
	settled := settle(r, v, false)
	settled.Settle.Drawn = true
	runSteps(t, c.memState, step{"lease", now, gateway, leased, nil}, step{"settle", now, gateway, settled, nil})
	return checkedJob{c.memState, c.job, leased.Lease.Ref()}
}

func (c checkedJob) undecided() record.Entry {
	return record.Entry{Kind: record.TypeResolve, Resolve: &record.Resolve{Lease: c.lease, Verdict: record.Undecided}}
}

// The draws have 8 and 13 credits to release. At level 8 a challenge keeps some of them, and old ledgers replay so.
func TestChallengeSparesThePayOfOtherDraws(t *testing.T) {
	for level, want := range map[record.Level]record.Amount{record.LevelDelivery: 16, record.LevelTeam: 21} {
		c := newSettledJobAt(t, level, record.CheckSample, true)
		c.mesh.Params.Newcomers.Held = 250_000
		second := c.drawSecondTask(t)
		runSteps(t, c.memState, step{"deliver", now, gateway, c.delivery(0), nil},
			step{"skip the first", now, gateway, c.check(record.CheckSkipped, nil), nil},
			step{"challenge it", now, tenant, challenge(c.lease, now+day), nil},
			step{"pass the second", now, gateway, second.check(record.CheckPassed, nil), nil},
			step{"no answer", now + 2*day, tenant, c.undecided(), nil})
		if got := c.free(account.Provider, id(provider)); got != want {
			t.Errorf("at level %d, the provider has earned %d, want %d", level, got, want)
		}
	}
}

func TestPayThatAChallengeHasFrozenIsReleasedAfterIt(t *testing.T) {
	for level, want := range map[record.Level]record.Amount{record.LevelDelivery: 0, record.LevelTeam: 8} {
		c := newSettledJobAt(t, level, record.CheckSample, true)
		runSteps(t, c.memState, step{"challenge", now, gateway, challenge(c.lease, now+day), nil},
			step{"pass", now, gateway, c.check(record.CheckPassed, nil), nil},
			step{"no answer", now + 2*day, tenant, c.undecided(), nil})
		if got := c.free(account.Provider, id(provider)); got != want {
			t.Errorf("at level %d, the provider has earned %d, want %d", level, got, want)
		}
	}
}

func TestFineSparesThePayOfOtherDraws(t *testing.T) {
	c := newDraw(t)
	second := c.drawSecondTask(t)
	runSteps(t, c.memState,
		step{"the first fails", now, gateway, c.check(record.CheckFailed, nil), nil},
		step{"fine", now, provider, c.ruling(record.Upheld), nil},
		step{"the second fails", now, gateway, second.check(record.CheckFailed, nil), nil})
	if got := c.free(account.Tenant, id(tenant)); got != 790 {
		t.Errorf("after two refunds of 20, the tenant has %d, want 790", got)
	}
}

func TestDrawFromBeforeTheUpgradeKeepsItsRules(t *testing.T) {
	c := newSettledJobAt(t, record.LevelEvidence, record.CheckSample, true)
	runSteps(t, c.memState, step{"deliver at the old level", now, gateway, c.delivery(0), account.ErrEntry},
		step{"upgrade", now, mint, upgradeTo(record.LevelDelivery), nil},
		step{"deliver", now, gateway, c.delivery(0), account.ErrUnknown},
		step{"skip", now, gateway, c.check(record.CheckSkipped, nil), nil})
	c.want(t, funds{750, 80, 8, 10, 100, 50, 2, 0})
	c.wantOpenDraws(t, account.OpenDraws{})
}
