package account_test

import (
	"strings"
	"testing"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
)

func banEntry(m *memState, b record.Ban) record.Entry {
	return approve(m, record.Entry{Kind: record.TypeBan, Ban: &b}, keeper, keeper2)
}

func TestBanNeedsAQuorumAReasonAndAnExpiry(t *testing.T) {
	m := withRent(t, record.RentParams{})
	good := record.Ban{N: 1, Key: id(tenant), Reason: "spam", Until: now + day}
	for name, change := range map[string]func(*record.Ban){
		"no subject":     func(b *record.Ban) { b.Key = record.NodeID{} },
		"two subjects":   func(b *record.Ban) { b.Module[0] = 1 },
		"no reason":      func(b *record.Ban) { b.Reason = " " },
		"a long reason":  func(b *record.Ban) { b.Reason = strings.Repeat("x", 129) },
		"control codes":  func(b *record.Ban) { b.Reason = "\x1b[2J" },
		"expired":        func(b *record.Ban) { b.Until = now },
		"too long":       func(b *record.Ban) { b.Until = now + 1099*day },
		"a wrong number": func(b *record.Ban) { b.N = 2 },
	} {
		b := good
		change(&b)
		runSteps(t, m, step{name, now, mint, banEntry(m, b), account.ErrEntry})
	}
	lift := record.Ban{N: 1, Key: id(tenant), Reason: "mistake"}
	runSteps(t, m,
		step{"one keeper", now, keeper, approve(m, record.Entry{Kind: record.TypeBan, Ban: &good}, keeper),
			account.ErrAuthor},
		step{"lifting no ban", now, mint, banEntry(m, lift), account.ErrUnknown},
		step{"ban", now, mint, banEntry(m, good), nil})
	lift.N = 2
	runSteps(t, m, step{"lifting it", now, mint, banEntry(m, lift), nil},
		step{"the old approvals again", now, stranger, banEntry(m, good), account.ErrDuplicate},
		step{"a job", now, gateway, jobEntry(jobTerms(), tenant), nil})
	old := funded(t)
	runSteps(t, old, step{"below LevelTrust", now, mint, banEntry(old, good), account.ErrEntry})
}

func TestBannedTenantCannotEscapeButKeepsItsCredits(t *testing.T) {
	m, recovery, successor := withRent(t, record.RentParams{}), newKey(50), newKey(51)
	runSteps(t, m,
		step{"registration", now, tenant, register(tenant, recovery), nil},
		step{"ban", now, mint, banEntry(m, record.Ban{N: 1, Key: id(tenant), Reason: "spam", Until: now + 500}), nil},
		step{"job", now, gateway, jobEntry(jobTerms(), tenant), account.ErrAuthor},
		step{"a new key", now, recovery, revoke(accountID(tenant, recovery), successor), nil},
		step{"its job", now, gateway, jobEntry(jobTerms(), successor), account.ErrAuthor},
		step{"withdrawal", now, successor, withdraw(10, "bank", false), nil},
		step{"after the expiry", now + 500, gateway, jobEntry(jobTerms(), successor), nil},
	)
}

func TestBannedProviderIsPaidButNotHired(t *testing.T) {
	m, job := withRent(t, record.RentParams{}), jobEntry(jobTerms(), tenant)
	l, b := leaseAndBid(job.Job.Ref())
	first := lease(l, b)
	l.Shard = 1
	r, v := result(*first.Lease)
	runSteps(t, m,
		step{"job", now, gateway, job, nil}, step{"lease", now, gateway, first, nil},
		step{"ban", now, mint, banEntry(m, record.Ban{N: 1, Key: id(provider), Reason: "fraud", Until: now + day}), nil},
		step{"another lease", now, gateway, lease(l, b), account.ErrAuthor},
		step{"attestation", now, provider, attestation(provider), account.ErrAuthor},
		step{"registration", now, provider, register(provider, stranger), account.ErrAuthor},
		step{"settlement", now, gateway, settle(r, v, false), nil},
	)
}

func TestBannedMemberCannotPassCreditsOn(t *testing.T) {
	recovery, node, owner := newKey(50), newKey(51), newKey(52)
	for level, want := range map[record.Level]error{record.LevelState: nil, record.LevelDelivery: account.ErrAuthor} {
		c := newSettledJobAt(t, level, record.CheckSample, false)
		banned := func(n uint32, key record.NodeID) record.Entry {
			return banEntry(c.memState, record.Ban{N: n, Key: key, Reason: "spam", Until: now + day})
		}
		l, b := leaseAndBid(c.job)
		l.Shard = 1
		running := lease(l, b)
		r, v := result(*running.Lease)
		vouched := settle(r, v, false)
		vouched.Settle.Voucher = sign(tenant, vouched.Settle.Voucher.Value)
		ordered := c.check(record.CheckPassed, func(x *record.Check) {
			x.Checker, x.Order = id(stranger), new(sign(tenant, record.CheckOrder{Job: c.job, Expires: now + day}))
		})
		own := record.Entry{Kind: record.TypeOwn, Own: &record.Own{Node: new(sign(node, record.Owned{Owner: id(tenant)}))}}
		topUp := record.Entry{Kind: record.TypeTopUp, TopUp: &record.TopUp{Job: c.job, Amount: 1}}
		other := accountID(stranger, recovery)
		rotation := record.Entry{Kind: record.TypeRotate,
			Rotate: &record.Rotate{Next: sign(owner, record.Successor{Account: other})}}
		runSteps(t, c.memState,
			step{"a node", now, tenant, own, nil}, step{"lease", now, gateway, running, nil},
			step{"another account", now, stranger, register(stranger, recovery), nil},
			step{"ban", now, mint, banned(1, id(tenant)), nil},
			step{"ban of a key without credits", now, mint, banned(2, id(owner)), nil},
			step{"rotation to that key", now, stranger, rotation, want},
			step{"revocation in favour of that key", now, recovery, revoke(other, owner), want},
			step{"transfer", now, tenant, transfer(third, 1, false), want},
			step{"transfer under another ban", now, tenant, transfer(owner, 1, false), want},
			step{"transfer to its node", now, tenant, transfer(node, 2, false), nil},
			step{"transfer by its node", now, node, transfer(third, 1, false), want},
			step{"top-up", now, tenant, topUp, want},
			step{"its own voucher", now, tenant, vouched, want},
			step{"challenge", now, tenant, challenge(c.lease, now+day), want},
			step{"ordered check", now, gateway, ordered, want},
			step{"withdrawal", now, tenant, withdraw(10, "bank", false), nil},
			step{"after the expiry", now + day, tenant, transfer(third, 1, false), nil})
	}
}
