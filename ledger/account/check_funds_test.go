package account_test

import (
	"testing"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
)

// newFundedJob is like newSettledJob at the latest level. Other providers' tasks have paid 100 more into the fees.
func newFundedJob(t *testing.T, drawn bool) checkedJob {
	t.Helper()
	c := newSettledJobAt(t, record.LevelCommerce, record.CheckSample, drawn)
	fees := c.balance[account.ID{Kind: account.Fees}]
	fees.CreditsPosted += 100
	c.balance[account.ID{Kind: account.Fees}] = fees
	return c
}

func hire(x *record.Check) { x.Checker = id(stranger) }

func TestFeesPayNoMoreThanTheProviderHasPaid(t *testing.T) {
	for name, tc := range map[string]struct {
		drawn   bool
		result  record.CheckResult
		change  func(*record.Check)
		want    funds
		checker record.Amount
	}{
		"the gateway gets the fee":             {true, record.CheckPassed, nil, funds{750, 80, 8, 10, 100, 52, 100, 0}, 0},
		"a newcomer pays three quarters":       {true, record.CheckPassed, hire, funds{750, 80, 0, 3, 100, 50, 100, 0}, 17},
		"a recheck costs the provider nothing": {false, record.CheckPassed, hire, funds{750, 80, 8, 10, 100, 50, 100, 0}, 2},
		"nor does a suspect result's check":    {true, record.CheckSuspect, hire, funds{770, 80, 0, 0, 98, 50, 100, 0}, 2},
		"a cheat pays its checker":             {true, record.CheckFailed, hire, funds{770, 80, 0, 0, 80, 50, 100, 0}, 20},
		"a skipped check is free":              {true, record.CheckSkipped, nil, funds{750, 80, 8, 10, 100, 50, 102, 0}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			c := newFundedJob(t, tc.drawn)
			runSteps(t, c.memState, step{"check", now, gateway, c.check(tc.result, tc.change), nil})
			c.want(t, tc.want)
			if c.free(account.Provider, id(stranger)) != tc.checker {
				t.Errorf("the checker has %d, want %d", c.free(account.Provider, id(stranger)), tc.checker)
			}
		})
	}
}

func TestWhatAProviderPaidForItsCheckDoesNotVest(t *testing.T) {
	c := newFundedJob(t, true)
	runSteps(t, c.memState, step{"check", now, gateway, c.check(record.CheckPassed, hire), nil},
		step{"vest", now + 40*day, provider, vest(provider), nil})
	c.want(t, funds{750, 80, 3, 0, 100, 50, 100, 0})
}

func TestFalseAccuserRepaysTheCheck(t *testing.T) {
	c := newFundedJob(t, true)
	runSteps(t, c.memState, step{"funds", now, tenant, transfer(gateway, 50, false), nil},
		step{"check", now, gateway, c.check(record.CheckFailed, hire), nil},
		step{"dismissed", now, stranger, c.ruling(record.Dismissed, keeper, third), nil})
	c.want(t, funds{720, 80, 20 + 2*20 + 18, 0, 80, 22, 100, 0})
	var left account.CheckFunds
	if err := c.Fact(account.Name{Kind: account.FactCheckFunds, Of: id(provider)}, &left); err != nil || left.Forfeit > 0 {
		t.Errorf("after the ruling, the funds are %+v (%v)", left, err)
	}
}

func TestRecheckNeedsLevelCommerce(t *testing.T) {
	c := newCheckedJob(t, record.CheckSample)
	recheck := c.check(record.CheckPassed, func(x *record.Check) { x.Recheck = true })
	runSteps(t, c.memState, step{"before", now, gateway, recheck, account.ErrEntry},
		step{"upgrade", now, mint, upgradeTo(record.LevelCommerce), nil}, step{"after", now, gateway, recheck, nil})
}
