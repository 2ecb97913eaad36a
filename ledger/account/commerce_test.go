package account_test

import (
	"crypto/ed25519"
	"fmt"
	"math/rand/v2"
	"testing"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
)

var invitationKey = newKey(24)

func newCommerceState() *memState {
	m := newMemState()
	m.mesh.Level, m.mesh.Params.DailyMint = record.LevelCommerce, record.Credit
	return m
}

func invitation(credits record.Amount, uses uint32) record.Entry {
	return record.Entry{Kind: record.TypeInvitation,
		Invitation: &record.Invitation{Key: pub(invitationKey), Credits: credits, Uses: uses, Expires: now + day}}
}

func joining(member ed25519.PrivateKey) record.Entry {
	return record.Entry{Kind: record.TypeJoin, Join: new(sign(invitationKey, record.Admission{Member: id(member)}))}
}

func naming(name string) record.Entry {
	return record.Entry{Kind: record.TypeName, Naming: &record.Naming{Name: name}}
}

func TestInvitations(t *testing.T) {
	revoke := record.Entry{
		Kind: record.TypeInvitationEnd, InvitationEnd: &record.InvitationEnd{Invitation: id(invitationKey)},
	}
	for name, steps := range map[string][]step{
		"used up": {
			{"second", now, provider, joining(provider), nil},
			{"third", now, stranger, joining(stranger), account.ErrAuthor},
		},
		"expired": {{"late", now + day, stranger, joining(stranger), account.ErrAuthor}},
		"revoked": {
			{"by a member", now, tenant, revoke, account.ErrAuthor}, {"revoke", now, mint, revoke, nil},
			{"join", now, stranger, joining(stranger), account.ErrAuthor},
			{"issue it again", now, mint, invitation(5, 2), account.ErrDuplicate},
		},
		"once for each account": {{"again", now, tenant, joining(tenant), account.ErrDuplicate}},
		"a copied admission":    {{"copy", now, stranger, joining(tenant), account.ErrAuthor}},
	} {
		t.Run(name, func(t *testing.T) {
			m := newCommerceState()
			runSteps(t, m, append([]step{
				{"unknown", now, tenant, joining(tenant), account.ErrUnknown},
				{"by a stranger", now, stranger, invitation(5, 2), account.ErrAuthor},
				{"invite", now, mint, invitation(5, 2), nil}, {"first", now, tenant, joining(tenant), nil},
			}, steps...)...)
			if got, other := m.free(account.Tenant, id(tenant)), m.free(account.Tenant, id(stranger)); got != 5 || other != 0 {
				t.Errorf("the member has %d and the stranger %d", got, other)
			}
		})
	}
}

func TestGrantsCountTowardsTheDailyCap(t *testing.T) {
	m := newCommerceState()
	m.mesh.Params.DailyMint = 8
	runSteps(t, m, step{"above the cap", now, mint, invitation(9, 2), account.ErrEntry},
		step{"invite", now, mint, invitation(5, 2), nil}, step{"first", now, tenant, joining(tenant), nil},
		step{"second", now, provider, joining(provider), account.ErrCap})
}

func TestInvitedOnly(t *testing.T) {
	m := newCommerceState()
	m.mesh.Params.Access.InvitedOnly = true
	job := jobEntry(jobTerms(), tenant)
	l := lease(leaseAndBid(job.Job.Ref()))
	owned := sign(provider, record.Owned{Owner: id(stranger)})
	own := record.Entry{Kind: record.TypeOwn, Own: &record.Own{Node: new(owned)}}
	runSteps(t, m, step{"deposit", now, mint, deposit(1000, "x"), nil}, step{"job", now, tenant, job, nil},
		step{"a stranger's lease", now, gateway, l, account.ErrAuthor},
		step{"a transfer to a stranger", now, tenant, transfer(stranger, 1, false), account.ErrAuthor},
		step{"a stranger's name", now, stranger, naming("eve"), account.ErrAuthor},
		step{"a stranger's node", now, stranger, own, account.ErrAuthor},
		step{"invite", now, mint, invitation(0, 1), nil}, step{"join", now, stranger, joining(stranger), nil},
		step{"own", now, stranger, own, nil}, step{"the lease of a member's node", now, gateway, l, nil})
}

func TestNamings(t *testing.T) {
	m := newCommerceState()
	for _, name := range []string{"rack-3", "Zoë_B@lab.1", "視覚", "данные", ""} {
		runSteps(t, m, step{name, now, tenant, naming(name), nil})
	}
	invalid := []string{"a b", "a)", "<b>", "a\u202e", "a\u200b", "a\n", "=1+1", "abcdefghijklmnopqrstuvwxyz0123456"}
	for _, name := range invalid {
		runSteps(t, m, step{name, now, tenant, naming(name), account.ErrEntry})
	}
	m.mesh.Level = record.LevelTrust
	runSteps(t, m, step{"below the level", now, tenant, naming("a"), account.ErrEntry})
}

func purchase(amount record.Amount, external string) record.Entry {
	e := deposit(amount, external)
	e.Deposit.Purchased = true
	return e
}

func newExchangeState(t *testing.T) *memState {
	m := newCommerceState()
	terms := record.Entry{Kind: record.TypeExchange, Exchange: &record.ExchangeTerms{Currency: "EUR", Price: 1e6}}
	runSteps(t, m, step{"no price yet", now, mint, purchase(1, "x"), account.ErrEntry},
		step{"by a tenant", now, tenant, terms, account.ErrAuthor}, step{"price", now, mint, terms, nil})
	return m
}

func (m *memState) purchased(t *testing.T, kind account.Kind, owner [32]byte) (amount record.Amount) {
	t.Helper()
	if err := m.Fact(account.Name{Kind: account.FactPurchased, Of: account.ID{Kind: kind, Owner: owner}.FactKey()},
		&amount); err != nil {
		t.Fatal(err)
	}
	return amount
}

// A lease pays 20: first to the provider's earnings, and then to its holdback and the fees.
func TestEarningsFromGrantedCreditsStayGranted(t *testing.T) {
	for granted, want := range map[record.Amount][2]record.Amount{5: {15, 985}, 15: {5, 995}, 500: {0, 1000}} {
		m := newExchangeState(t)
		job := jobEntry(jobTerms(), tenant)
		l := lease(leaseAndBid(job.Job.Ref()))
		r, v := result(*l.Lease)
		runSteps(t, m, step{"grant", now, mint, deposit(granted, "a"), nil}, step{"buy", now, mint, purchase(1000, "b"), nil},
			step{"job", now, tenant, job, nil}, step{"lease", now, gateway, l, nil},
			step{"settle", now, gateway, settle(r, v, false), nil},
			step{"close", now, gateway, record.Entry{Kind: record.TypeClose,
				Close: &record.Close{Job: job.Job.Ref(), Why: record.ByTenant}}, nil})
		paid := m.purchased(t, account.Provider, id(provider)) + m.purchased(t, account.Holdback, id(provider)) +
			m.purchased(t, account.Fees, [32]byte{})
		if got := [2]record.Amount{paid, m.purchased(t, account.Tenant, id(tenant))}; got != want {
			t.Errorf("with %d granted, the payees and the tenant hold %d purchased credits, want %d", granted, got, want)
		}
	}
}

func TestCancelledWithdrawalKeepsItsPurchasedCredits(t *testing.T) {
	m, w := newExchangeState(t), withdraw(12, "x", false)
	w.Idem = record.Ref{1}
	runSteps(t, m, step{"grant", now, mint, deposit(5, "a"), nil}, step{"buy", now, mint, purchase(10, "b"), nil},
		step{"withdraw", now, tenant, w, nil})
	pending := m.purchased(t, account.Tenant, id(tenant))
	runSteps(t, m, step{"cancel", now, mint,
		record.Entry{Kind: record.TypeConfirm, Confirm: &record.Confirm{Withdrawal: w.Name(id(tenant))}}, nil})
	if after := m.purchased(t, account.Tenant, id(tenant)); pending != 0 || after != 10 {
		t.Errorf("the account has %d purchased credits during the withdrawal, and %d after it", pending, after)
	}
}

func TestDebtorCannotSpend(t *testing.T) {
	m := newExchangeState(t)
	job := jobEntry(jobTerms(), tenant)
	back := record.Entry{
		Kind: record.TypeChargeback, Chargeback: &record.Chargeback{From: id(tenant), Amount: 150, External: "r"},
	}
	runSteps(t, m, step{"buy", now, mint, purchase(150, "a"), nil}, step{"job", now, tenant, job, nil},
		step{"by the tenant", now, tenant, back, account.ErrAuthor}, step{"chargeback", now, mint, back, nil},
		step{"twice", now, mint, back, account.ErrDuplicate},
		step{"top up", now, tenant, record.Entry{Kind: record.TypeTopUp,
			TopUp: &record.TopUp{Job: job.Job.Ref(), Amount: 1}}, account.ErrAllowance},
		step{"close", now, gateway, record.Entry{Kind: record.TypeClose,
			Close: &record.Close{Job: job.Job.Ref(), Why: record.ByTenant}}, nil},
		step{"transfer", now, tenant, transfer(stranger, 1, false), account.ErrAllowance},
		step{"withdraw", now, tenant, withdraw(1, "x", false), account.ErrAllowance},
		step{"repay", now, mint, purchase(7, "b"), nil},
		step{"transfer again", now, tenant, transfer(stranger, 7, false), nil})
	if left := m.free(account.Tenant, id(tenant)); left != 0 {
		t.Errorf("the debtor has kept %d", left)
	}
}

// Whatever happens, no account holds more purchased credits than credits, and the exchange could not pay out unattended
// more than it has taken in.
func TestPurchasedCreditsAreConserved(t *testing.T) {
	for seed := range uint64(20) {
		m, rng := newExchangeState(t), rand.New(rand.NewPCG(seed, 1))
		keys := []ed25519.PrivateKey{tenant, provider, stranger}
		var outstanding record.Amount // purchased and not yet paid out
		for step := range 300 {
			by, amount, ref := keys[rng.IntN(3)], record.Amount(1+rng.IntN(100)), fmt.Sprint(step)
			e, w := purchase(amount, ref), account.Withdrawal{}
			name := withdraw(1, "x", false)
			switch rng.IntN(6) {
			case 0:
				e.Deposit.To, e.Deposit.Purchased, by = id(by), rng.IntN(2) == 0, mint
			case 1:
				e = transfer(keys[rng.IntN(3)], amount, false)
			case 2:
				e = stake(amount/4+1, false)
			case 3:
				e = record.Entry{Kind: record.TypeChargeback,
					Chargeback: &record.Chargeback{From: id(by), Amount: amount/4 + 1, External: ref}}
				by = mint
			default:
				name.Idem = record.Ref{1}
				if m.post(by, now, withdraw(amount, "x", false)) != nil {
					continue
				}
				if err := m.Fact(account.Name{Kind: account.FactWithdrawal, Of: name.Name(id(by))}, &w); err != nil {
					t.Fatal(err)
				}
				e = record.Entry{Kind: record.TypeConfirm, Confirm: &record.Confirm{Withdrawal: name.Name(id(by))}}
				by = mint
				if rng.IntN(2) == 0 {
					e.Confirm.Paid, e.Confirm.External, outstanding = true, ref, outstanding-w.Purchased
				}
			}
			if m.post(by, now, e) == nil && e.Deposit != nil && e.Deposit.Purchased {
				outstanding += amount
			}
			var held record.Amount
			for account, b := range m.balance {
				part := m.purchased(t, account.Kind, account.Owner)
				held += part
				if part > 0 && part > b.Free() {
					t.Fatalf("seed %d, step %d: %v has %d purchased credits of %d", seed, step, account, part, b.Free())
				}
			}
			if held > outstanding || outstanding > 300*100 {
				t.Fatalf("seed %d, step %d: accounts hold %d purchased credits of %d", seed, step, held, outstanding)
			}
		}
	}
}
