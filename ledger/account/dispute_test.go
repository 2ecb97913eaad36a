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

// paidFor returns a state in which the provider was paid 20 for a lease: 13 earned, 5 held
// back, 2 in fees. It has a bond of 100, and the gateway 50 to put up.
func paidFor(t *testing.T, change func(*record.Job, *record.Receipt)) (*maps, record.Ref) {
	t.Helper()
	m := newMaps()
	m.mesh.Keepers, m.mesh.Quorum = []record.Member{{Key: pub(keeper)}, {Key: pub(minClaimInterval)}, {Key: pub(third)}}, 2
	m.mesh.Params.Slash, m.mesh.Params.Unbond, m.mesh.Params.Challenge = 500_000, day, 30
	j := checkTerms()
	j.Audit, j.Retention = record.AuditAny, 10*day
	r := record.Receipt{Outcome: record.Outcome{Root: record.Ref{1}}}
	if change != nil {
		change(&j, &r)
	}
	opening := openEscrow(j, tenant)
	l := lease(checkOffer(opening.Job.Ref()))
	full, v := result(*l.Lease)
	full.Root = r.Root
	act(t, m,
		step{"deposit", now, mint, deposit(1000, "x"), nil}, step{"to the gateway", now, tenant, transfer(gateway, 50, false), nil},
		step{"to the provider", now, tenant, transfer(provider, 100, false), nil}, step{"its bond", now, provider, stake(100, false), nil},
		step{"job", now, tenant, opening, nil}, step{"lease", now, gateway, l, nil}, step{"settle", now, gateway, settle(full, v, false), nil},
		step{"the rest is not wanted", now, gateway, record.Entry{Kind: record.TypeClose, Close: &record.Close{Job: opening.Job.Ref(), Why: record.Expired}}, nil})
	return m, l.Lease.Ref()
}

// TestChallenge: who may challenge what, and until when.
func TestChallenge(t *testing.T) {
	for name, tc := range map[string]struct {
		change   func(*record.Job, *record.Receipt)
		by       ed25519.PrivateKey
		at, wait record.Millis
		err      error
	}{
		"by the gateway":        {nil, gateway, now, day, nil},
		"by the tenant":         {nil, tenant, now, hour, nil},
		"on the last day":       {nil, gateway, now + 10*day, 7 * day, nil},
		"too late":              {nil, gateway, now + 10*day + 1, day, account.ErrClosed},
		"after the holdback":    {func(j *record.Job, _ *record.Receipt) { j.Retention = 300 * day }, gateway, now + 32*day, day, account.ErrClosed},
		"no time to answer":     {nil, gateway, now, hour - 1, account.ErrEntry},
		"all the time":          {nil, gateway, now, 7*day + 1, account.ErrEntry},
		"by a stranger":         {nil, stranger, now, day, account.ErrAuthor},
		"by the provider":       {nil, provider, now, day, account.ErrAuthor},
		"of a private job":      {func(j *record.Job, _ *record.Receipt) { j.Audit = record.AuditSelf }, gateway, now, day, account.ErrEntry},
		"without a transcript":  {func(_ *record.Job, r *record.Receipt) { r.Root = record.Ref{} }, gateway, now, day, account.ErrEntry},
		"of outputs not kept":   {func(j *record.Job, _ *record.Receipt) { j.Retention = 0 }, gateway, now + 1, day, account.ErrClosed},
		"kept for a thousand y": {func(j *record.Job, _ *record.Receipt) { j.Retention = 1<<63 - 1 }, gateway, now + day, day, nil},
	} {
		m, l := paidFor(t, tc.change)
		act(t, m, step{name, tc.at, tc.by, challenge(l, tc.at+tc.wait), tc.err})
	}
	m, l := paidFor(t, nil)
	act(t, m,
		step{"no lease", now, gateway, challenge(record.Ref{1}, now+day), account.ErrUnknown},
		step{"without the money", now, gateway, transfer(stranger, 21, false), nil},
		step{"for free", now, gateway, challenge(l, now+day), poor},
		step{"with it", now, tenant, challenge(l, now+day), nil},
		step{"twice", now, tenant, challenge(l, now+day), account.ErrOnce},
		step{"in another job's stream", now, tenant, record.Entry{Kind: record.TypeAnswer, Stream: record.Ref{3}, Answer: answer(l).Answer}, account.ErrAuthor},
	)
	for name, nodes := range map[string][]ed25519.PrivateKey{"of one owner": {gateway, provider}, "of the challenger": {provider}} {
		m, l := paidFor(t, nil)
		owner := third
		if len(nodes) == 1 {
			owner = gateway
		}
		for _, k := range nodes {
			s := sign(k, record.Owned{Owner: id(owner)})
			act(t, m, step{"own", now, owner, record.Entry{Kind: record.TypeOwn, Own: &record.Own{Node: &s}}, nil})
		}
		act(t, m, step{name, now, gateway, challenge(l, now+day), account.ErrAuthor}, step{"the tenant may", now, tenant, challenge(l, now+day), nil})
	}
}

// TestAnswer: who may answer, and when; and who may end a challenge, and how.
func TestAnswer(t *testing.T) {
	m, l := paidFor(t, nil)
	yes := func(v record.Verdict) record.Entry { return approve(m, resolve(l, v), keeper, minClaimInterval) }
	act(t, m,
		step{"answered before", now, provider, answer(l), account.ErrUnknown},
		step{"resolved before", now, keeper, yes(record.Upheld), account.ErrUnknown},
		step{"challenge", now, gateway, challenge(l, now+day), nil},
		step{"by another", now, gateway, answer(l), account.ErrAuthor},
		step{"with nothing", now, provider, record.Entry{Kind: record.TypeAnswer, Answer: &record.Answer{Lease: l}}, account.ErrEntry},
		step{"too late", now + day + 1, provider, answer(l), account.ErrClosed},
		step{"a verdict before the answer", now, keeper, yes(record.Upheld), account.ErrEntry},
		step{"silence too early", now + day, gateway, resolve(l, record.Upheld), account.ErrEntry},
		step{"silence for it", now + day + 1, provider, resolve(l, record.Dismissed), account.ErrEntry},
		step{"answer", now + day, provider, answer(l), nil},
		step{"again", now + day, provider, answer(l), account.ErrOnce},
		step{"silence, but it spoke", now + 2*day, gateway, resolve(l, record.Upheld), account.ErrAuthor},
		step{"by one keeper", now + 2*day, keeper, approve(m, resolve(l, record.Upheld), keeper), account.ErrAuthor},
		step{"the consent to another verdict", now + 2*day, keeper, record.Entry{Kind: record.TypeResolve, Approvals: yes(record.Dismissed).Approvals, Resolve: resolve(l, record.Upheld).Resolve}, account.ErrEntry},
		step{"no verdict", now + 2*day, keeper, yes(0), account.ErrEntry},
		step{"an unknown one", now + 2*day, keeper, yes(record.Undecided + 1), account.ErrEntry},
		step{"undecided too early", now + 8*day, stranger, resolve(l, record.Undecided), account.ErrEntry},
		step{"undecided by keepers", now + 9*day, stranger, yes(record.Undecided), account.ErrEntry},
		step{"a late verdict counts", now + 9*day, stranger, yes(record.Dismissed), nil},
		step{"once", now + 9*day, stranger, yes(record.Dismissed), account.ErrOnce},
		step{"a late answer", now + 9*day, provider, answer(l), account.ErrOnce},
		step{"another challenge", now + 9*day, gateway, challenge(l, now+10*day), account.ErrOnce},
		step{"approved without need", now, tenant, approve(m, challenge(l, now+day), keeper), account.ErrEntry},
	)
}

// TestAuditors: a tenant names a quorum of keepers or none, and nobody else decides.
func TestAuditors(t *testing.T) {
	named := func(keys ...ed25519.PrivateKey) func(*record.Job, *record.Receipt) {
		return func(j *record.Job, _ *record.Receipt) {
			for _, k := range keys {
				j.Auditors = append(j.Auditors, id(k))
			}
		}
	}
	m, l := paidFor(t, named(third, keeper))
	verdict := resolve(l, record.Upheld)
	act(t, m,
		step{"challenge", now, gateway, challenge(l, now+day), nil},
		step{"answer", now, provider, answer(l), nil},
		step{"by a keeper that is not named", now, keeper, approve(m, verdict, keeper, minClaimInterval), account.ErrAuthor},
		step{"by one more too", now, keeper, approve(m, verdict, keeper, minClaimInterval, third), account.ErrAuthor},
		step{"by those named", now, keeper, approve(m, verdict, keeper, third), nil},
	)
	for name, change := range map[string]func(*record.Job, *record.Receipt){
		"one of them": named(keeper), "one twice": named(keeper, keeper), "no keeper": named(keeper, stranger),
		"where keepers may not see it": func(j *record.Job, r *record.Receipt) {
			named(keeper, minClaimInterval)(j, r)
			j.Audit = record.AuditSelf
		},
	} {
		j := checkTerms()
		j.Audit, j.Nonce = record.AuditAny, make([]byte, 16)
		change(&j, nil)
		act(t, m, step{name, now, tenant, openEscrow(j, tenant), account.ErrEntry})
	}
}

// TestVerdicts: whose the payout, the fine and the deposit are in the end. Nothing of them
// moves before, and all of it once.
func TestVerdicts(t *testing.T) {
	type money struct{ tenant, gateway, reward, earned, held, bond, insurance record.Amount }
	before := money{tenant: 830, gateway: 50, earned: 13, held: 5, bond: 100}
	for name, tc := range map[string]struct {
		spent, answered bool // the provider has spent what it earned; it answers
		verdict         record.Verdict
		held, want      money // while it is open, and in the end
	}{
		"true":       {false, true, record.Dismissed, money{830, 20, 0, 0, 0, 78, 0}, money{830, 20, 0, 43, 5, 100, 0}},
		"false":      {false, true, record.Upheld, money{830, 20, 0, 0, 0, 78, 0}, money{850, 50, 6, 0, 0, 78, 14}},
		"silent":     {false, false, record.Upheld, money{830, 20, 0, 0, 0, 78, 0}, money{850, 50, 6, 0, 0, 78, 14}},
		"undecided":  {false, true, record.Undecided, money{830, 20, 0, 0, 0, 78, 0}, before},
		"it is gone": {true, true, record.Upheld, money{830, 20, 0, 0, 0, 65, 0}, money{850, 50, 6, 0, 0, 65, 14}},
	} {
		m, l := paidFor(t, nil)
		has := func() money {
			return money{m.free(account.Tenant, id(tenant)), m.free(account.Tenant, id(gateway)), m.free(account.Provider, id(gateway)), m.free(account.Provider, id(provider)),
				m.free(account.Holdback, id(provider)), m.free(account.Stake, id(provider)), m.free(account.Insurance, [32]byte{})}
		}
		if got := has(); got != before {
			t.Fatalf("%s: before %+v, want %+v", name, got, before)
		}
		if tc.spent {
			act(t, m, step{name, now, provider, transfer(stranger, 13, true), nil})
		}
		act(t, m, step{name, now, gateway, challenge(l, now+day), nil}, step{"what is disputed", now, provider, stake(1, true), poor},
			step{"does not vest", now + 8*day, stranger, vest(provider), account.ErrEntry})
		if got := has(); got != tc.held {
			t.Errorf("%s: while it is open %+v, want %+v", name, got, tc.held)
		}
		end := resolve(l, tc.verdict)
		if tc.answered {
			act(t, m, step{"answer", now, provider, answer(l), nil})
			if tc.verdict != record.Undecided {
				end = approve(m, end, keeper, minClaimInterval)
			}
		}
		act(t, m, step{name, now + 8*day, stranger, end, nil})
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
