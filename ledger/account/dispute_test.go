package account_test

import (
	"crypto/ed25519"
	"testing"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
)

const hour record.Millis = 3_600_000

func challenge(lease record.Ref, deadline record.Millis) record.Entry {
	return record.Entry{Kind: record.TypeChallenge, Challenge: &record.Challenge{Lease: lease, Deadline: deadline}}
}

func answer(lease record.Ref) record.Entry {
	return record.Entry{Kind: record.TypeAnswer, Answer: &record.Answer{Lease: lease, Opening: record.Ref{1}}}
}

func resolve(lease record.Ref, v record.Verdict) record.Entry {
	return record.Entry{Kind: record.TypeResolve, Resolve: &record.Resolve{Lease: lease, Verdict: v}}
}

// withPayout returns a state with one settled lease. Its payout of 20 µcredits was split into earnings of 13, a
// holdback of 5 and fees of 2. The provider has a bond of 100, and the gateway has 50 for a challenge deposit.
func withPayout(t *testing.T, change func(*record.Job, *record.Receipt)) (*memState, record.Ref) {
	t.Helper()
	m := newMemState()
	m.mesh.Keepers, m.mesh.Quorum = []record.Member{{Key: pub(keeper)}, {Key: pub(keeper2)}, {Key: pub(third)}}, 2
	m.mesh.Params.Slash, m.mesh.Params.Unbond, m.mesh.Params.Challenge = 500_000, day, 30
	j := jobTerms()
	j.Audit, j.Retention = record.AuditAny, 10*day
	r := record.Receipt{Root: record.Ref{1}}
	if change != nil {
		change(&j, &r)
	}
	opening := jobEntry(j, tenant)
	l := lease(leaseAndBid(opening.Job.Ref()))
	full, v := result(*l.Lease)
	full.Root = r.Root
	runSteps(t, m,
		step{"deposit", now, mint, deposit(1000, "x"), nil}, step{
			"to the gateway", now, tenant, transfer(gateway, 50, false), nil,
		},
		step{"to the provider", now, tenant, transfer(provider, 100, false), nil}, step{
			"its bond", now, provider, stake(100, false), nil,
		},
		step{"job", now, tenant, opening, nil}, step{"lease", now, gateway, l, nil}, step{
			"settle", now, gateway, settle(full, v, false), nil,
		},
		step{
			"close the job", now, gateway, record.Entry{
				Kind: record.TypeClose, Close: &record.Close{Job: opening.Job.Ref(), Why: record.Expired},
			}, nil,
		})
	return m, l.Lease.Ref()
}

// TestChallenge checks who may challenge a payout, which payouts qualify, and the time limits.
func TestChallenge(t *testing.T) {
	for name, tc := range map[string]struct {
		change   func(*record.Job, *record.Receipt)
		by       ed25519.PrivateKey
		at, wait record.Millis
		err      error
	}{
		"by the gateway":  {nil, gateway, now, day, nil},
		"by the tenant":   {nil, tenant, now, hour, nil},
		"on the last day": {nil, gateway, now + 10*day, 7 * day, nil},
		"too late":        {nil, gateway, now + 10*day + 1, day, account.ErrClosed},
		"after the holdback has vested": {func(j *record.Job, _ *record.Receipt) {
			j.Retention = 300 * day
		}, gateway, now + 32*day, day, account.ErrClosed},
		"answer deadline too soon": {nil, gateway, now, hour - 1, account.ErrEntry},
		"answer deadline too late": {nil, gateway, now, 7*day + 1, account.ErrEntry},
		"by a stranger":            {nil, stranger, now, day, account.ErrAuthor},
		"by the provider":          {nil, provider, now, day, account.ErrAuthor},
		"of a private job": {func(j *record.Job, _ *record.Receipt) {
			j.Audit = record.AuditSelf
		}, gateway, now, day, account.ErrEntry},
		"without a transcript": {func(_ *record.Job, r *record.Receipt) {
			r.Root = record.Ref{}
		}, gateway, now, day, account.ErrEntry},
		"after output retention ended": {
			func(j *record.Job, _ *record.Receipt) { j.Retention = 0 }, gateway, now + 1, day, account.ErrClosed,
		},
		"maximum retention": {func(j *record.Job, _ *record.Receipt) {
			j.Retention = 1<<63 - 1
		}, gateway, now + day, day, nil},
	} {
		m, l := withPayout(t, tc.change)
		runSteps(t, m, step{name, tc.at, tc.by, challenge(l, tc.at+tc.wait), tc.err})
	}
	m, l := withPayout(t, nil)
	runSteps(t, m,
		step{"no lease", now, gateway, challenge(record.Ref{1}, now+day), account.ErrUnknown},
		step{"gateway spends its balance", now, gateway, transfer(stranger, 21, false), nil},
		step{"cannot afford the deposit", now, gateway, challenge(l, now+day), errOverdraft},
		step{"tenant can afford the deposit", now, tenant, challenge(l, now+day), nil},
		step{"twice", now, tenant, challenge(l, now+day), account.ErrDuplicate},
		step{
			"in another job's stream", now, tenant, record.Entry{
				Kind: record.TypeAnswer, Stream: record.Ref{3}, Answer: answer(l).Answer,
			}, account.ErrAuthor,
		},
	)
	for name, nodes := range map[string][]ed25519.PrivateKey{
		"same owner": {gateway, provider}, "challenger owns the provider": {provider},
	} {
		m, l := withPayout(t, nil)
		owner := third
		if len(nodes) == 1 {
			owner = gateway
		}
		for _, k := range nodes {
			s := sign(k, record.Owned{Owner: id(owner)})
			runSteps(t, m, step{"own", now, owner, record.Entry{Kind: record.TypeOwn, Own: &record.Own{Node: &s}}, nil})
		}
		runSteps(t, m, step{name, now, gateway, challenge(l, now+day), account.ErrAuthor},
			step{"the tenant may still challenge", now, tenant, challenge(l, now+day), nil})
	}
}

// TestAnswer checks who may answer a challenge and when, and who may resolve it with which verdict.
func TestAnswer(t *testing.T) {
	m, l := withPayout(t, nil)
	yes := func(v record.Verdict) record.Entry { return approve(m, resolve(l, v), keeper, keeper2) }
	runSteps(t, m,
		step{"answer without a challenge", now, provider, answer(l), account.ErrUnknown},
		step{"verdict without a challenge", now, keeper, yes(record.Upheld), account.ErrUnknown},
		step{"challenge", now, gateway, challenge(l, now+day), nil},
		step{"answer by a non-provider", now, gateway, answer(l), account.ErrAuthor},
		step{
			"answer without a manifest", now, provider,
			record.Entry{Kind: record.TypeAnswer, Answer: &record.Answer{Lease: l}}, account.ErrEntry,
		},
		step{"too late", now + day + 1, provider, answer(l), account.ErrClosed},
		step{"a verdict before the answer", now, keeper, yes(record.Upheld), account.ErrEntry},
		step{"default verdict before the deadline", now + day, gateway, resolve(l, record.Upheld), account.ErrEntry},
		step{
			"dismissal after a missed answer", now + day + 1, provider, resolve(l, record.Dismissed), account.ErrEntry,
		},
		step{"answer", now + day, provider, answer(l), nil},
		step{"again", now + day, provider, answer(l), account.ErrDuplicate},
		step{"default verdict despite an answer", now + 2*day, gateway, resolve(l, record.Upheld), account.ErrAuthor},
		step{"by one keeper", now + 2*day, keeper, approve(m, resolve(l, record.Upheld), keeper), account.ErrAuthor},
		step{
			"approvals for a different verdict", now + 2*day, keeper, record.Entry{
				Kind: record.TypeResolve, Approvals: yes(record.Dismissed).Approvals,
				Resolve: resolve(l, record.Upheld).Resolve,
			}, account.ErrEntry,
		},
		step{"no verdict", now + 2*day, keeper, yes(0), account.ErrEntry},
		step{"unknown verdict", now + 2*day, keeper, yes(record.Undecided + 1), account.ErrEntry},
		step{"undecided too early", now + 8*day, stranger, resolve(l, record.Undecided), account.ErrEntry},
		step{"undecided by keepers", now + 9*day, stranger, yes(record.Undecided), account.ErrEntry},
		step{"a late verdict counts", now + 9*day, stranger, yes(record.Dismissed), nil},
		// -
		step{"once", now + 9*day, stranger, yes(record.Dismissed), account.ErrDuplicate},
		step{"a late answer", now + 9*day, provider, answer(l), account.ErrDuplicate},
		step{"another challenge", now + 9*day, gateway, challenge(l, now+10*day), account.ErrDuplicate},
		step{
			"challenge with needless approvals", now, tenant, approve(m, challenge(l, now+day), keeper),
			account.ErrEntry,
		},
	)
}

// TestAuditors checks that a job's auditors must be a quorum of distinct keepers, and that only they can approve a
// verdict.
func TestAuditors(t *testing.T) {
	named := func(keys ...ed25519.PrivateKey) func(*record.Job, *record.Receipt) {
		return func(j *record.Job, _ *record.Receipt) {
			for _, k := range keys {
				j.Auditors = append(j.Auditors, id(k))
			}
		}
	}
	m, l := withPayout(t, named(third, keeper))
	verdict := resolve(l, record.Upheld)
	runSteps(t, m,
		step{"challenge", now, gateway, challenge(l, now+day), nil},
		step{"answer", now, provider, answer(l), nil},
		step{"by a keeper that is not named", now, keeper, approve(m, verdict, keeper, keeper2), account.ErrAuthor},
		step{
			"by the auditors plus another keeper", now, keeper, approve(m, verdict, keeper, keeper2, third),
			account.ErrAuthor,
		},
		step{"by the named auditors", now, keeper, approve(m, verdict, keeper, third), nil},
	)
	for name, change := range map[string]func(*record.Job, *record.Receipt){
		"fewer than a quorum": named(keeper), "same keeper twice": named(keeper, keeper),
		"not a keeper": named(keeper, stranger),
		"auditors with audit mode self": func(j *record.Job, r *record.Receipt) {
			named(keeper, keeper2)(j, r)
			j.Audit = record.AuditSelf
		},
	} {
		j := jobTerms()
		j.Audit, j.Nonce = record.AuditAny, make([]byte, 16)
		change(&j, nil)
		runSteps(t, m, step{name, now, tenant, jobEntry(j, tenant), account.ErrEntry})
	}
}

// TestVerdicts checks who receives the payout, the fine and the deposit for each verdict. These amounts must stay
// frozen while the dispute is open and then be transferred exactly once.
func TestVerdicts(t *testing.T) {
	type money struct{ tenant, gateway, reward, earned, held, bond, insurance record.Amount }
	before := money{tenant: 830, gateway: 50, earned: 13, held: 5, bond: 100}
	for name, tc := range map[string]struct {
		spent, answered bool // whether the provider spent its earnings, and whether it answers
		verdict         record.Verdict
		held, want      money // balances during and after the dispute
	}{
		"true": {
			false, true, record.Dismissed, money{830, 20, 0, 0, 0, 78, 0}, money{830, 20, 0, 43, 5, 100, 0},
		},
		"false": {
			false, true, record.Upheld, money{830, 20, 0, 0, 0, 78, 0}, money{850, 50, 6, 0, 0, 78, 14},
		},
		"silent": {
			false, false, record.Upheld, money{830, 20, 0, 0, 0, 78, 0}, money{850, 50, 6, 0, 0, 78, 14},
		},
		"undecided": {false, true, record.Undecided, money{830, 20, 0, 0, 0, 78, 0}, before},
		"earnings already spent": {
			true, true, record.Upheld, money{830, 20, 0, 0, 0, 65, 0}, money{850, 50, 6, 0, 0, 65, 14},
		},
	} {
		m, l := withPayout(t, nil)
		has := func() money {
			return money{m.free(account.Tenant, id(tenant)), m.free(account.Tenant, id(gateway)),
				m.free(account.Provider, id(gateway)), m.free(account.Provider, id(provider)),
				m.free(account.Holdback, id(provider)), m.free(account.Stake, id(provider)),
				m.free(account.Insurance, [32]byte{})}
		}
		if got := has(); got != before {
			t.Fatalf("%s: before %+v, want %+v", name, got, before)
		}
		if tc.spent {
			runSteps(t, m, step{name, now, provider, transfer(stranger, 13, true), nil})
		}
		runSteps(t, m, step{name, now, gateway, challenge(l, now+day), nil},
			step{"disputed earnings cannot be spent", now, provider, stake(1, true), errOverdraft},
			step{"disputed holdback does not vest", now + 8*day, stranger, vest(provider), account.ErrEntry})
		if got := has(); got != tc.held {
			t.Errorf("%s: balances during the dispute are %+v, want %+v", name, got, tc.held)
		}
		end := resolve(l, tc.verdict)
		if tc.answered {
			runSteps(t, m, step{"answer", now, provider, answer(l), nil})
			if tc.verdict != record.Undecided {
				end = approve(m, end, keeper, keeper2)
			}
		}
		runSteps(t, m, step{name, now + 8*day, stranger, end, nil})
		if got := has(); got != tc.want {
			t.Errorf("%s: %+v, want %+v", name, got, tc.want)
		}
		for id, b := range m.balance {
			if b.DebitsPending+b.CreditsPending != 0 {
				t.Errorf("%s: %v has something pending: %+v", name, id, b)
			}
		}
	}
}

func TestSilenceUpholdsNoChallenge(t *testing.T) {
	c := newSettledJobAt(t, record.LevelDelivery, record.CheckSample, false)
	runSteps(t, c.memState,
		step{"challenge", now, tenant, challenge(c.lease, now+hour), nil},
		step{"too early", now + hour, provider, resolve(c.lease, record.Undecided), account.ErrEntry},
		step{"upheld by default", now + day, tenant, resolve(c.lease, record.Upheld), account.ErrEntry},
		step{"undecided", now + day, stranger, resolve(c.lease, record.Undecided), nil})
	c.want(t, funds{tenant: 750, escrow: 80, earned: 8, held: 10, bond: 100, gateway: 50, fees: 2})
}

func TestGatewayAnswersAChallenge(t *testing.T) {
	c := newSettledJobAt(t, record.LevelDelivery, record.CheckSample, false)
	runSteps(t, c.memState,
		step{"challenge", now, tenant, challenge(c.lease, now+hour), nil},
		step{"by the tenant", now, tenant, answer(c.lease), account.ErrAuthor},
		step{"by the gateway", now, gateway, answer(c.lease), nil},
		step{"by the provider too", now, provider, answer(c.lease), account.ErrDuplicate},
		step{"verdict", now, keeper, approve(c.memState, resolve(c.lease, record.Upheld), keeper, keeper2), nil})
}

func TestChallengeOfADrawnPayout(t *testing.T) {
	for name, tc := range map[string]struct {
		level  record.Level
		result record.CheckResult
		by     ed25519.PrivateKey
		err    error
	}{
		"before the check":            {record.LevelDelivery, 0, tenant, account.ErrEntry},
		"an audit before the check":   {record.LevelDelivery, 0, gateway, nil},
		"passed":                      {record.LevelDelivery, record.CheckPassed, tenant, account.ErrEntry},
		"an audit after a pass":       {record.LevelDelivery, record.CheckPassed, gateway, account.ErrEntry},
		"within tolerance":            {record.LevelDelivery, record.CheckClose, tenant, account.ErrEntry},
		"skipped":                     {record.LevelDelivery, record.CheckSkipped, tenant, nil},
		"passed at an earlier level":  {record.LevelState, record.CheckPassed, tenant, nil},
		"pending at an earlier level": {record.LevelState, 0, tenant, nil},
	} {
		c := newSettledJobAt(t, tc.level, record.CheckSample, true)
		if tc.level == record.LevelDelivery {
			delivered := record.Entry{Kind: record.TypeDelivered, Delivered: &record.Delivered{Lease: c.lease}}
			runSteps(t, c.memState, step{name, now, gateway, delivered, nil})
		}
		if tc.result != 0 {
			runSteps(t, c.memState, step{name, now, gateway, c.check(tc.result, nil), nil})
		}
		runSteps(t, c.memState, step{name, now, tc.by, challenge(c.lease, now+day), tc.err})
	}
}
