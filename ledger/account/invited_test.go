package account_test

import (
	"testing"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
)

// invitedTenant returns a state in which the tenant has 100 credits from an invitation and 7 from a deposit.
func invitedTenant(t *testing.T, level record.Level) *memState {
	m := newCommerceState()
	m.mesh.Level = level
	runSteps(t, m, step{"invite", now, mint, invitation(100, 1), nil}, step{"join", now, tenant, joining(tenant), nil},
		step{"deposit", now, mint, deposit(7, "a"), nil})
	return m
}

func TestUnspentInvitationCannotBeWithdrawn(t *testing.T) {
	job := jobEntry(jobTerms(), tenant)
	closing := record.Entry{Kind: record.TypeClose, Close: &record.Close{Job: job.Job.Ref(), Why: record.ByTenant}}
	later := now + 8*day
	for name, steps := range map[string][]step{
		"at once":        nil,
		"after a refund": {{"job", now, tenant, job, nil}, {"close", now, gateway, closing, nil}},
		"by another account": {
			{"transfer", now, tenant, transfer(stranger, 50, false), nil},
			{"withdraw", now, stranger, withdraw(1, "x", false), account.ErrAllowance},
		},
		"after a stake": {
			{"stake", now, tenant, record.Entry{Kind: record.TypeStake, Stake: &record.Stake{Amount: 50}}, nil},
			{"unstake", now, tenant, record.Entry{Kind: record.TypeUnstake, Unstake: &record.Unstake{Amount: 50}}, nil},
			{"vest", later, tenant, record.Entry{Kind: record.TypeVest, Vest: &record.Vest{Of: id(tenant)}}, nil},
		},
	} {
		t.Run(name, func(t *testing.T) {
			runSteps(t, invitedTenant(t, record.LevelBilling), append(steps,
				step{"more than the deposit", later, tenant, withdraw(8, "x", false), account.ErrAllowance},
				step{"the deposit", later, tenant, withdraw(7, "x", false), nil},
				step{"one more", later, tenant, withdraw(1, "y", false), account.ErrAllowance})...)
		})
	}
	runSteps(t, invitedTenant(t, record.LevelCommerce),
		step{"below the level", now, tenant, withdraw(107, "x", false), nil})
}

// A lease pays 20, of which 13 go to the provider's earnings.
func TestEarningsFromAnInvitationShowTheirOrigin(t *testing.T) {
	m := invitedTenant(t, record.LevelBilling)
	job := jobEntry(jobTerms(), tenant)
	l := lease(leaseAndBid(job.Job.Ref()))
	r, v := result(*l.Lease)
	runSteps(t, m, step{"job", now, tenant, job, nil}, step{"lease", now, gateway, l, nil},
		step{"settle", now, gateway, settle(r, v, false), nil})
	for i := range byte(2) { // The first withdrawal is cancelled, which must not hide the origin from the second.
		e := withdraw(13, "x", true)
		e.V, e.Idem = 1, record.Ref{9, i}
		f, err := account.Apply(m, id(provider), now, e)
		if err != nil {
			t.Fatal(err)
		}
		m.store(f)
		var w account.Withdrawal
		if err := m.Fact(account.Name{Kind: account.FactWithdrawal, Of: e.Name(id(provider))}, &w); err != nil ||
			w.Invited != 13 || w.Purchased != 0 {
			t.Errorf("withdrawal %d: %+v, %v", i, w, err)
		}
		runSteps(t, m, step{"cancel", now, mint,
			record.Entry{Kind: record.TypeConfirm, Confirm: &record.Confirm{Withdrawal: e.Name(id(provider))}}, nil})
	}
}
