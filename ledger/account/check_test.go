package account_test

import (
	"crypto/ed25519"
	"testing"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
)

// A checkedJob is a job with one settled lease. Of its payout of 20, the provider has earned 8, the holdback has 10
// and the fees have 2. The provider has a bond of 100.
type checkedJob struct {
	*memState
	job, lease record.Ref
}

func newCheckedJob(t *testing.T, mode record.CheckMode) checkedJob {
	t.Helper()
	return newSettledJob(t, mode, false)
}

// newSettledJob is like newCheckedJob. If the settlement draws the lease, its earnings are in the holdback too.
func newSettledJob(t *testing.T, mode record.CheckMode, drawn bool) checkedJob {
	t.Helper()
	return newSettledJobAt(t, record.LevelTrust, mode, drawn)
}

func newSettledJobAt(t *testing.T, level record.Level, mode record.CheckMode, drawn bool) checkedJob {
	t.Helper()
	m := newMemState()
	m.mesh.Level, m.mesh.Quorum = level, 2
	m.mesh.Keepers = []record.Member{{Key: pub(keeper)}, {Key: pub(keeper2)}, {Key: pub(third)}}
	m.mesh.Params.Holdback, m.mesh.Params.Newcomers.Held = 0, 500_000
	j := jobTerms()
	j.Check, j.Retries, j.Audit, j.Retention = mode, 0, record.AuditAny, day
	m.mesh.Params.Challenge = 0
	opening := jobEntry(j, tenant)
	l := lease(leaseAndBid(opening.Job.Ref()))
	r, v := result(*l.Lease)
	r.Root = record.Ref{1}
	settled := settle(r, v, false)
	settled.Settle.Drawn = drawn
	runSteps(t, m,
		step{"deposit", now, mint, deposit(1000, "x"), nil},
		step{"to the gateway", now, tenant, transfer(gateway, 50, false), nil},
		step{"to the provider", now, tenant, transfer(provider, 100, false), nil},
		step{"its bond", now, provider, stake(100, false), nil},
		step{"job", now, tenant, opening, nil}, step{"lease", now, gateway, l, nil},
		step{"settle", now, gateway, settled, nil})
	return checkedJob{m, opening.Job.Ref(), l.Lease.Ref()}
}

func (c checkedJob) check(result record.CheckResult, change func(*record.Check)) record.Entry {
	x := record.Check{Job: c.job, Lease: c.lease, Provider: pub(provider).ID(), Result: result}
	if change != nil {
		change(&x)
	}
	return record.Entry{Kind: record.TypeCheck, Check: &x}
}

func (c checkedJob) withCall(by ed25519.PrivateKey) func(*record.Check) {
	return func(x *record.Check) { x.Fault, x.Call = 7, new(sign(by, record.KernelCall{Lease: c.lease, Index: 7})) }
}

func (c checkedJob) appeal() record.Entry {
	return record.Entry{Kind: record.TypeAppeal, Appeal: &record.Appeal{Lease: c.lease}}
}

func (c checkedJob) ruling(v record.Verdict, by ...ed25519.PrivateKey) record.Entry {
	e := record.Entry{V: 1, Kind: record.TypeRuling, Ruling: &record.Ruling{Lease: c.lease, Verdict: v}}
	matter, _ := record.Matter(c.mesh, e)
	for _, k := range by {
		e.Approvals = append(e.Approvals, sign(k, record.Approval{Matter: matter}))
	}
	return e
}

// funds are the balances that a check can change.
type funds struct{ tenant, escrow, earned, held, bond, gateway, fees, insurance record.Amount }

func (c checkedJob) want(t *testing.T, want funds) {
	t.Helper()
	p, g := pub(provider).ID(), pub(gateway).ID()
	got := funds{
		c.free(account.Tenant, pub(tenant).ID()), c.free(account.Escrow, c.job), c.free(account.Provider, p),
		c.free(account.Holdback, p), c.free(account.Stake, p), c.free(account.Provider, g) + c.free(account.Tenant, g),
		c.free(account.Fees, [32]byte{}), c.free(account.Insurance, [32]byte{}),
	}
	if got != want {
		t.Errorf("balances\n got %+v\nwant %+v", got, want)
	}
}

func TestCheckMovesCredits(t *testing.T) {
	for name, tc := range map[string]struct {
		mode   record.CheckMode
		result record.CheckResult
		want   funds
	}{
		"fees pay for a sample":         {record.CheckSample, record.CheckPassed, funds{750, 80, 8, 10, 100, 52, 0, 0}},
		"the tenant pays for its own":   {record.CheckAll, record.CheckPassed, funds{750, 60, 8, 10, 100, 70, 2, 0}},
		"a skipped check is free":       {record.CheckAll, record.CheckSkipped, funds{750, 80, 8, 10, 100, 50, 2, 0}},
		"a failure is refunded":         {record.CheckAll, record.CheckFailed, funds{770, 80, 0, 0, 98, 52, 0, 0}},
		"so is a suspect result":        {record.CheckSample, record.CheckSuspect, funds{770, 80, 0, 0, 98, 52, 0, 0}},
		"a tainted lease keeps its pay": {record.CheckSample, record.CheckTainted, funds{750, 80, 8, 10, 100, 52, 0, 0}},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCheckedJob(t, tc.mode)
			runSteps(t, c.memState, step{"check", now, gateway, c.check(tc.result, nil), nil},
				step{"again", now, gateway, c.check(record.CheckFailed, nil), account.ErrDuplicate})
			c.want(t, tc.want)
			if tc.result != record.CheckFailed {
				runSteps(t, c.memState, step{"no fine", now + 9*day, gateway, c.ruling(record.Upheld), account.ErrUnknown})
			}
		})
	}
}

func TestInvalidChecks(t *testing.T) {
	c, unchecked := newCheckedJob(t, record.CheckSample), newCheckedJob(t, record.Unchecked)
	failed := func(change func(*record.Check)) record.Entry { return c.check(record.CheckFailed, change) }
	runSteps(t, unchecked.memState, step{"unchecked job", now, gateway, unchecked.check(1, nil), account.ErrEntry})
	runSteps(t, c.memState,
		step{"by the tenant", now, tenant, failed(nil), account.ErrAuthor},
		step{"unknown result", now, gateway, c.check(99, nil), account.ErrEntry},
		step{"unknown lease", now, gateway, failed(func(x *record.Check) { x.Lease[0]++ }), account.ErrUnknown},
		step{"another provider", now, gateway, failed(func(x *record.Check) { x.Provider[0]++ }), account.ErrEntry},
		step{"its own checker", now, gateway, failed(func(x *record.Check) { x.Checker = x.Provider }), account.ErrEntry},
		step{"a forged call", now, gateway, failed(c.withCall(gateway)), account.ErrEntry},
		step{"a pass with a call", now, gateway, c.check(record.CheckPassed, c.withCall(provider)), account.ErrEntry},
		step{"a pass with a rerun", now, gateway, c.check(1, func(x *record.Check) { x.Rerun = true }), account.ErrEntry})
}

func TestCheckOfPartsNeedsItsLevelAndASampledJob(t *testing.T) {
	for _, tc := range []struct {
		mode   record.CheckMode
		level  record.Level
		accept bool
	}{
		{record.CheckSample, record.LevelBilling, true},
		{record.CheckSample, record.LevelCommerce, false},
		{record.CheckAll, record.LevelBilling, false},
	} {
		c := newCheckedJob(t, tc.mode)
		c.mesh.Level = tc.level
		want := account.ErrEntry
		if tc.accept {
			want = nil
		}
		entry := c.check(record.CheckPassed, func(x *record.Check) { x.Parts = 8 })
		runSteps(t, c.memState, step{"a check of parts", now, gateway, entry, want})
	}
}

func TestRefundForMissingEvidenceNeedsItsLevel(t *testing.T) {
	for level, want := range map[record.Level]error{record.LevelBilling: account.ErrEntry, record.LevelEvidence: nil} {
		c := newCheckedJob(t, record.CheckSample)
		c.mesh.Level = level
		unproven := c.check(record.CheckUnproven, func(*record.Check) {})
		runSteps(t, c.memState, step{"an unproven result", now, gateway, unproven, want})
	}
}

// The mesh never makes up for earnings that a provider has taken away.
func TestRefundCannotDrainTheMesh(t *testing.T) {
	c := newCheckedJob(t, record.CheckSample)
	c.mesh.Params.Unbond = 0
	runSteps(t, c.memState,
		step{"unstake", now, provider, record.Entry{Kind: record.TypeUnstake, Unstake: &record.Unstake{Amount: 100}}, nil},
		step{"earnings", now, provider, transfer(stranger, 8, true), nil},
		step{"check", now, gateway, c.check(record.CheckFailed, nil), nil})
	c.want(t, funds{760, 80, 0, 0, 0, 52, 0, 0})
}

func TestDrawnPayoutWaitsForItsCheck(t *testing.T) {
	for result, want := range map[record.CheckResult]funds{
		record.CheckPassed: {750, 80, 8, 10, 0, 52, 0, 0}, record.CheckSuspect: {770, 80, 0, 0, 0, 50, 0, 0},
	} {
		c := newSettledJob(t, record.CheckSample, true)
		c.mesh.Params.Unbond = 0
		c.want(t, funds{750, 80, 0, 18, 100, 50, 2, 0})
		runSteps(t, c.memState, step{"unstake", now, provider, unstake(100), account.ErrEntry})
		// Without the bond, a refund needs the mesh's fee.
		delete(c.balance, account.ID{Kind: account.Stake, Owner: pub(provider).ID()})
		runSteps(t, c.memState, step{"check", now, gateway, c.check(result, nil), nil})
		c.want(t, want)
	}
	c := newSettledJob(t, record.CheckSample, true)
	runSteps(t, c.memState, step{"locked", now + day, provider, vest(provider), account.ErrEntry},
		step{"the check never came", now + 40*day, provider, vest(provider), nil})
	c.want(t, funds{750, 80, 18, 0, 100, 50, 2, 0})
}

func TestFeesDoNotPayTheCheckerOfAVerifiedJob(t *testing.T) {
	c := newCheckedJob(t, record.CheckAll)
	hired := func(x *record.Check) { x.Checker = pub(stranger).ID() }
	runSteps(t, c.memState, step{"check", now, gateway, c.check(record.CheckSuspect, hired), nil})
	c.want(t, funds{770, 80, 0, 0, 98, 50, 2, 0})
}

func TestTenantPaysTheHiredCheckerOfAClosedJob(t *testing.T) {
	for level, want := range map[record.Level]record.Amount{record.LevelEvidence: 0, record.LevelDelivery: 20} {
		c := newSettledJobAt(t, level, record.CheckAll, true)
		closing := record.Entry{Kind: record.TypeClose, Close: &record.Close{Job: c.job, Why: record.ByTenant}}
		hired := func(x *record.Check) { x.Checker = pub(stranger).ID() }
		runSteps(t, c.memState,
			step{"close", now, gateway, closing, nil}, step{"check", now, gateway, c.check(record.CheckPassed, hired), nil})
		earned, left := c.free(account.Provider, pub(stranger).ID()), c.free(account.Tenant, pub(tenant).ID())
		if earned != want || left != 830-want {
			t.Errorf("at level %d, the checker has earned %d, and the tenant has %d", level, earned, left)
		}
	}
}

func TestFailedChallengeDoesNotCancelARefund(t *testing.T) {
	c := newCheckedJob(t, record.CheckSample)
	runSteps(t, c.memState,
		step{"challenge", now, tenant, record.Entry{
			Kind: record.TypeChallenge, Challenge: &record.Challenge{Lease: c.lease, Deadline: now + day},
		}, nil},
		step{"answer", now, provider, record.Entry{
			Kind: record.TypeAnswer, Answer: &record.Answer{Lease: c.lease, Opening: record.Ref{1}},
		}, nil},
		step{"check", now, gateway, c.check(record.CheckSuspect, nil), nil},
		step{"undecided", now + 8*day, tenant, record.Entry{
			Kind: record.TypeResolve, Resolve: &record.Resolve{Lease: c.lease, Verdict: record.Undecided},
		}, nil})
	c.want(t, funds{770, 80, 0, 0, 98, 52, 0, 0})
}

func TestRerunDoesNotUseARetry(t *testing.T) {
	c := newCheckedJob(t, record.CheckSample)
	l, b := leaseAndBid(c.job)
	l.Attempt = 2
	runSteps(t, c.memState, step{"before the check", now, gateway, lease(l, b), account.ErrEntry},
		step{"check", now, gateway, c.check(record.CheckFailed, func(x *record.Check) { x.Rerun = true }), nil},
		step{"after the check", now, gateway, lease(l, b), nil})
}

func TestFindings(t *testing.T) {
	const appealDue, rulingDue = now + record.AppealPeriod, now + record.Judging
	fined, spared := funds{770, 80, 0, 0, 0, 52, 0, 98}, funds{770, 80, 0, 0, 98, 52, 0, 0}
	c := newCheckedJob(t, record.CheckSample)
	appealed := step{"appeal", now, provider, c.appeal(), nil}
	for name, tc := range map[string]struct {
		call  bool
		steps []step
		want  funds
	}{
		"no appeal": {true, []step{
			{"early", appealDue, stranger, c.ruling(record.Upheld), account.ErrEntry},
			{"late appeal", appealDue + 1, provider, c.appeal(), account.ErrClosed},
			{"default", appealDue + 1, stranger, c.ruling(record.Upheld), nil},
			{"twice", appealDue + 1, stranger, c.ruling(record.Upheld), account.ErrDuplicate},
		}, fined},
		"accepted": {true, []step{{"accept", now, provider, c.ruling(record.Upheld), nil}}, fined},
		"upheld": {true, []step{
			{"a stranger's appeal", now, stranger, c.appeal(), account.ErrAuthor},
			{"before the appeal", now, stranger, c.ruling(record.Upheld, keeper, keeper2), account.ErrEntry},
			appealed, {"second appeal", now, provider, c.appeal(), account.ErrDuplicate},
			{"one keeper", now, stranger, c.ruling(record.Upheld, keeper), account.ErrAuthor},
			{"a quorum", now, stranger, c.ruling(record.Upheld, keeper, keeper2), nil},
		}, fined},
		"dismissed": {true, []step{
			appealed, {"by the provider", rulingDue + 1, provider, c.ruling(record.Dismissed), account.ErrAuthor},
			{"a quorum", now, stranger, c.ruling(record.Dismissed, keeper, third), nil},
		}, funds{770, 80, 42, 0, 98, 10, 0, 0}},
		"undecided": {true, []step{
			appealed, {"no fine by default", rulingDue + 1, gateway, c.ruling(record.Upheld), account.ErrAuthor},
			{"default", rulingDue + 1, stranger, c.ruling(record.Undecided), nil},
		}, spared},
		"an appeal without a kernel call only delays the fine": {false, []step{
			appealed, {"undecided", rulingDue + 1, provider, c.ruling(record.Undecided), account.ErrAuthor},
			{"default", rulingDue + 1, stranger, c.ruling(record.Upheld), nil},
		}, fined},
		"the collateral is locked": {true, []step{
			{"unstake", now, provider, record.Entry{Kind: record.TypeUnstake, Unstake: &record.Unstake{Amount: 98}}, nil},
			{"vest", now + 40*day, provider, vest(provider), account.ErrEntry},
			{"default", now + 40*day, stranger, c.ruling(record.Upheld), nil},
		}, fined},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCheckedJob(t, record.CheckSample)
			e := c.check(record.CheckFailed, nil)
			if tc.call {
				e = c.check(record.CheckFailed, c.withCall(provider))
			}
			runSteps(t, c.memState, append([]step{{"check", now, gateway, e, nil}}, tc.steps...)...)
			c.want(t, tc.want)
		})
	}
}

func TestChecksNeedLevelTrust(t *testing.T) {
	m, j := newMemState(), jobTerms()
	m.mesh.Level, j.Check = record.LevelDevices, record.CheckSample
	runSteps(t, m, step{"deposit", now, mint, deposit(1000, "x"), nil},
		step{"job", now, tenant, jobEntry(j, tenant), account.ErrEntry},
		step{"upgrade", now, mint, upgradeTo(record.LevelTrust), nil},
		step{"job after the upgrade", now, tenant, jobEntry(j, tenant), nil})
}
