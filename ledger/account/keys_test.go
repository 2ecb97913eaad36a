package account_test

import (
	"crypto/ed25519"
	"errors"
	"testing"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
)

var recovery, third = newKey(8), newKey(9)

func register(k, rec ed25519.PrivateKey) record.Entry {
	return record.Entry{Kind: record.TypeRegister, Register: &record.Register{Key: pub(k), Recovery: pub(rec)}}
}

// accountID returns the ID of the account that is created when key k is registered with the recovery key rec.
func accountID(k, rec ed25519.PrivateKey) record.NodeID { return register(k, rec).Register.Account() }

func next(of record.NodeID, k ed25519.PrivateKey) record.Signed[record.Successor] {
	return sign(k, record.Successor{Account: of})
}

func rotate(of record.NodeID, k ed25519.PrivateKey) record.Entry {
	return record.Entry{Kind: record.TypeRotate, Rotate: &record.Rotate{Next: next(of, k)}}
}

func veto(of record.NodeID) record.Entry {
	return record.Entry{Kind: record.TypeVeto, Veto: &record.Veto{Account: of}}
}

func revoke(of record.NodeID, k ed25519.PrivateKey) record.Entry {
	r := &record.Revoke{Account: of}
	if k != nil {
		s := next(of, k)
		r.Next = &s
	}
	return record.Entry{Kind: record.TypeRevoke, Revoke: r}
}

// A step is one entry of a test scenario and its expected error.
type step struct {
	what string
	at   record.Millis
	by   ed25519.PrivateKey
	e    record.Entry
	err  error
}

func runSteps(t *testing.T, m *memState, steps ...step) {
	t.Helper()
	for _, s := range steps {
		if err := m.post(s.by, s.at, s.e); !errMatches(err, s.err) {
			t.Errorf("%s: %v, want %v", s.what, err, s.err)
		}
	}
}

// registered returns a state in which the tenant has registered an account with a balance of 1000.
func registered(t *testing.T) (*memState, record.NodeID) {
	t.Helper()
	m := funded(t)
	if err := m.post(tenant, now, register(tenant, recovery)); err != nil {
		t.Fatal(err)
	}
	return m, accountID(tenant, recovery)
}

func TestRegister(t *testing.T) {
	m := funded(t)
	of := accountID(tenant, recovery)
	runSteps(t, m,
		step{"stake before", now, tenant, stake(100, false), nil},
		step{"unstake part", now, tenant, unstake(40), nil},
		step{"register another party's key", now, stranger, register(tenant, recovery), account.ErrAuthor},
		step{"recovery key equals account key", now, tenant, register(tenant, tenant), account.ErrEntry},
		step{
			"no recovery key", now, tenant, record.Entry{
				Kind: record.TypeRegister, Register: &record.Register{Key: pub(tenant)},
			}, account.ErrEntry,
		},
		step{"register", now, tenant, register(tenant, recovery), nil},
		step{"again", now, tenant, register(tenant, recovery), account.ErrDuplicate},
		step{"again with another recovery key", now, tenant, register(tenant, third), account.ErrDuplicate},
		step{"spend", now, tenant, transfer(stranger, 100, false), nil},
		step{"a deposit to the key", now + day, mint, deposit(50, "key"), nil},
		step{
			"a transfer to the account", now, stranger,
			record.Entry{Kind: record.TypeTransfer, Transfer: &record.Transfer{To: of, Amount: 10}}, nil,
		},
		step{
			"transfer to own account ID", now, tenant, record.Entry{
				Kind: record.TypeTransfer, Transfer: &record.Transfer{To: of, Amount: 10},
			}, account.ErrEntry,
		},
		step{"unbonding continues after registration", now + 7*day, stranger, vest(tenant), nil},
	)
	if got := m.free(account.Tenant, of); got != 900-100+50+10+40 {
		t.Errorf("the account has %v", got)
	}
	if got := m.free(account.Stake, of); got != 60 {
		t.Errorf("its bond is %v", got)
	}
	if m.free(account.Tenant, id(tenant)) != 0 || m.free(account.Stake, id(tenant)) != 0 {
		t.Error("the key's own account still has a balance")
	}
	busy, l := leased(t)
	runSteps(t, busy,
		step{"a provider with a lease", now, provider, register(provider, recovery), account.ErrEntry},
		step{"the tenant with a job", now, tenant, register(tenant, recovery), nil},
	)
	r, v := result(l)
	runSteps(t, busy,
		step{"the lease ends", now, gateway, settle(r, v, false), nil},
		step{"provider registers after its lease", now, provider, register(provider, recovery), nil},
		step{
			"the tenant ends the job", now, tenant,
			record.Entry{Kind: record.TypeClose, Close: &record.Close{Job: l.Value.Job, Why: record.ByTenant}}, nil,
		},
	)
	if got := busy.free(account.Tenant, accountID(tenant, recovery)); got != 980 {
		t.Errorf("the refund: the tenant's account has %v", got)
	}
	if got := busy.free(account.Provider, accountID(provider, recovery)) + busy.free(account.Holdback,
		accountID(provider, recovery)); got != 18 {
		t.Errorf("the provider's account has %v", got)
	}
}

func TestRotate(t *testing.T) {
	m, of := registered(t)
	runSteps(t, m,
		step{"unregistered author", now, stranger, rotate(of, third), account.ErrUnknown},
		step{"consent names another account", now, tenant, rotate(record.NodeID{1}, third), account.ErrEntry},
		step{"the recovery key", now, tenant, rotate(of, recovery), account.ErrEntry},
		step{"successor already has a balance", now, tenant, rotate(of, provider), account.ErrEntry},
		step{"rotate", now, tenant, rotate(of, third), nil},
		step{"new key is not active yet", now + day - 1, third, stake(1, false), account.ErrAuthor},
		step{"old key is still active", now + day - 1, tenant, stake(1, false), nil},
		step{"old key is replaced", now + day, tenant, stake(1, false), account.ErrAuthor},
		step{"new key is active", now + day, third, stake(1, false), nil},
		step{"too late for a veto", now + day, recovery, veto(of), account.ErrClosed},
		step{"back to an old key", now + day, third, rotate(of, tenant), account.ErrDuplicate},
		step{"old key cannot register", now + day, tenant, register(tenant, stranger), account.ErrAuthor},
		step{"a deposit to the old key", now + day, mint, deposit(50, "key"), nil},
	)
	if got := m.free(account.Tenant, of); got != 1000-2+50 {
		t.Errorf("the account has %v", got)
	}
}

func TestVeto(t *testing.T) {
	m, of := registered(t)
	runSteps(t, m,
		step{"no pending rotation", now, recovery, veto(of), account.ErrClosed},
		step{"of no account", now, recovery, veto(record.NodeID{1}), account.ErrUnknown},
		step{"rotate", now, tenant, rotate(of, third), nil},
		step{"by the account key", now, tenant, veto(of), account.ErrAuthor},
		step{"by the pending key", now, third, veto(of), account.ErrAuthor},
		step{"by the recovery key, at the last moment", now + day - 1, recovery, veto(of), nil},
		step{"vetoed key never becomes active", now + day, third, rotate(of, stranger), account.ErrUnknown},
		step{"current key stays active", now + day, tenant, stake(1, false), nil},
		step{"another rotation", now + day, tenant, rotate(of, third), nil},
		step{"rotation replaced by a newer one", now + day, tenant, rotate(of, stranger), nil},
		step{"first successor is unbound again", now + 3*day, third, register(third, recovery), nil},
		step{"second successor is active", now + 3*day, stranger, stake(1, false), nil},
	)
}

func TestRevoke(t *testing.T) {
	m, of := registered(t)
	runSteps(t, m,
		step{"by a stranger", now, stranger, revoke(of, nil), account.ErrAuthor},
		step{"unregistered account", now, tenant, revoke(id(tenant), nil), account.ErrUnknown},
		step{"by itself, with a successor", now, tenant, revoke(of, third), account.ErrAuthor},
		step{"a thief rotates", now, tenant, rotate(of, stranger), nil},
		step{"by itself", now, tenant, revoke(of, nil), nil},
		step{"revoked key cannot sign", now, tenant, stake(1, false), account.ErrAuthor},
		step{"thief's rotation was cancelled", now + day, stranger, rotate(of, third), account.ErrUnknown},
		step{"twice", now, recovery, revoke(of, nil), account.ErrDuplicate},
		step{"deposit to the revoked key", now + day, mint, deposit(50, "key"), nil},
		step{"successor already has a balance", now, recovery, revoke(of, provider), account.ErrEntry},
		step{"the recovery key names another", now, recovery, revoke(of, third), nil},
		step{"successor is active immediately", now, third, transfer(stranger, 1050, false), nil},
		step{"recovery key replaces the successor", now, recovery, revoke(of, keeper2), nil},
		step{"replaced successor cannot sign", now, third, stake(1, false), account.ErrAuthor},
	)
}

// TestRevokedSigners checks that a record is rejected if its signing key was revoked before the record reached the
// log. This holds even if the record was signed before the revocation and another party submits it.
func TestRevokedSigners(t *testing.T) {
	job := jobEntry(jobTerms(), tenant)
	for name, tc := range map[string]struct {
		who  ed25519.PrivateKey // the key that is registered and later revoked
		play func(*memState) record.Entry
	}{
		"a job": {who: tenant, play: func(*memState) record.Entry { return job }},
		"a bid": {who: provider, play: func(m *memState) record.Entry {
			begin(m, job)
			return lease(leaseAndBid(job.Job.Ref()))
		}},
		"a lease": {who: gateway, play: func(m *memState) record.Entry {
			begin(m, job)
			return lease(leaseAndBid(job.Job.Ref()))
		}},
		"a receipt": {who: provider, play: func(m *memState) record.Entry { return settlement(m, job) }},
		"a voucher": {who: gateway, play: func(m *memState) record.Entry { return settlement(m, job) }},
		"a close":   {who: tenant, play: func(m *memState) record.Entry { begin(m, job); return record.Entry{} }},
	} {
		t.Run(name, func(t *testing.T) {
			m := newMemState()
			of := accountID(tc.who, recovery)
			runSteps(t, m, step{"deposit", now, mint, deposit(1000, "x"), nil},
				step{"register", now, tc.who, register(tc.who, recovery), nil})
			e := tc.play(m)
			runSteps(t, m, step{"revoke", now, recovery, revoke(of, nil), nil})
			by := stranger
			if e.Kind == 0 {
				by, e = tenant, record.Entry{
					Kind: record.TypeClose, Close: &record.Close{Job: job.Job.Ref(), Why: record.ByTenant},
				}
			}
			if err := m.post(by, now, e); !errors.Is(err, account.ErrAuthor) {
				t.Errorf("after the revocation: %v", err)
			}
			runSteps(t, m, step{"another key", now, recovery, revoke(of, third), nil})
			if err := m.post(by, now, e); !errors.Is(err, account.ErrAuthor) {
				t.Errorf("after a successor was named: %v", err)
			}
		})
	}
}

func begin(m *memState, e record.Entry) {
	if err := m.post(stranger, now, e); err != nil {
		panic(err)
	}
}

// settlement opens a job and a lease, and returns the entry that settles the lease.
func settlement(m *memState, job record.Entry) record.Entry {
	begin(m, job)
	l := lease(leaseAndBid(job.Job.Ref()))
	begin(m, l)
	r, v := result(*l.Lease)
	return settle(r, v, false)
}

// TestRotatedProvider checks that a provider can bid with one key, rotate that key, and then sign the lease's receipt
// with the new key.
func TestRotatedProvider(t *testing.T) {
	m := newMemState()
	of := accountID(provider, recovery)
	j := jobTerms()
	j.Expires = now + 9*day
	job := jobEntry(j, tenant)
	runSteps(t, m, step{"deposit", now, mint, deposit(1000, "x"), nil},
		step{"register", now, provider, register(provider, recovery), nil},
		step{"rotate", now, provider, rotate(of, third), nil})
	old := settlement(m, job)
	e := old.Settle
	e.Receipt = sign(third, e.Receipt.Value)
	v := e.Voucher.Value
	v.Receipt = e.Receipt.Ref()
	runSteps(t, m,
		step{
			"too early", now, gateway, record.Entry{
				Kind: record.TypeSettle, Settle: &record.Settle{Receipt: e.Receipt, Voucher: sign(gateway, v)},
			}, account.ErrAuthor,
		},
		step{
			"receipt by the new key", now + day, gateway, record.Entry{
				Kind: record.TypeSettle, Settle: &record.Settle{Receipt: e.Receipt, Voucher: sign(gateway, v)},
			}, nil,
		},
	)
	if got := m.free(account.Provider, of) + m.free(account.Holdback, of); got != 18 {
		t.Errorf("the account has %v", got)
	}
}

func TestOwn(t *testing.T) {
	m := newMemState()
	m.mesh.Params.VestDays = 1
	owned := func(node ed25519.PrivateKey, by record.NodeID) record.Entry {
		s := sign(node, record.Owned{Owner: by})
		return record.Entry{Kind: record.TypeOwn, Own: &record.Own{Node: &s}}
	}
	let := func(node record.NodeID) record.Entry {
		return record.Entry{Kind: record.TypeOwn, Own: &record.Own{Let: node}}
	}
	both := owned(provider, id(third))
	both.Own.Let = id(provider)
	runSteps(t, m,
		step{"deposit", now, mint, deposit(1000, "x"), nil},
		step{"consent names another owner", now, stranger, owned(provider, id(third)), account.ErrAuthor},
		step{"oneself", now, provider, owned(provider, id(provider)), account.ErrEntry},
		step{"both", now, third, both, account.ErrEntry},
		step{"own", now, third, owned(provider, id(third)), nil},
		step{"own again", now, third, owned(provider, id(third)), account.ErrDuplicate},
		step{"second owner", now, keeper2, owned(provider, id(keeper2)), account.ErrDuplicate},
		step{"an owned account claims a node", now, provider, owned(keeper2, id(provider)), account.ErrEntry},
		step{"released by a third party", now, stranger, let(id(provider)), account.ErrAuthor},
		step{"release of an unowned node", now, stranger, let(id(keeper2)), account.ErrUnknown},
	)
	runSteps(t, m, step{"settle", now, gateway, settlement(m, jobEntry(jobTerms(), tenant)), nil})
	if a, b := m.free(account.Provider, id(third)), m.free(account.Holdback, id(provider)); a != 13 || b != 5 {
		t.Errorf("the owner has %v, the node's holdback %v", a, b)
	}
	runSteps(t, m, step{"vest", now + 2*day, stranger, vest(provider), nil})
	if a, b := m.free(account.Provider, id(third)), m.free(account.Provider, id(provider)); a != 18 || b != 0 {
		t.Errorf("after the vest the owner has %v, the node %v", a, b)
	}
	runSteps(t, m,
		step{"released by the node", now, provider, let(id(provider)), nil},
		step{"own again", now, third, owned(provider, id(third)), nil},
		step{"released by the owner", now, third, let(id(provider)), nil},
	)
}
