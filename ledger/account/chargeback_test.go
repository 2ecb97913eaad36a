package account_test

import (
	"testing"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
)

func TestChargebackNeedsAPurchaseOrAQuorum(t *testing.T) {
	m, recovery := newExchangeState(t), newKey(50)
	m.mesh.Keepers, m.mesh.Quorum = []record.Member{{Key: pub(keeper)}, {Key: pub(keeper2)}}, 2
	back := func(amount record.Amount, reference, of string) record.Entry {
		return record.Entry{Kind: record.TypeChargeback,
			Chargeback: &record.Chargeback{From: id(tenant), Amount: amount, External: reference, Purchase: of}}
	}
	approved := approve(m, back(5, "approved", ""), keeper, keeper2)
	foreign := back(1, "r", "new")
	foreign.Chargeback.From = id(stranger)
	upgrade := record.Entry{Kind: record.TypeUpgrade, Upgrade: &record.Upgrade{Level: record.LevelDelivery}}
	runSteps(t, m,
		step{"earlier purchase", now, mint, purchase(100, "old"), nil},
		step{"a purchase below the level", now, mint, back(1, "r", "old"), account.ErrEntry},
		step{"approvals below the level", now, mint, approved, account.ErrEntry},
		step{"upgrade", now, mint, upgrade, nil},
		step{"purchase", now, mint, purchase(100, "new"), nil}, step{"grant", now, mint, deposit(100, "grant"), nil},
		step{"of nothing", now, mint, back(1, "r", ""), account.ErrNoPurchase},
		step{"of the earlier purchase", now, mint, back(1, "r", "old"), account.ErrNoPurchase},
		step{"of a grant", now, mint, back(1, "r", "grant"), account.ErrNoPurchase},
		step{"from another account", now, mint, foreign, account.ErrNoPurchase},
		step{"a part", now, mint, back(60, "r1", "new"), nil},
		step{"the same again", now, mint, back(60, "r1", "new"), account.ErrDuplicate},
		step{"more than the rest", now, mint, back(41, "r2", "new"), account.ErrNoPurchase},
		step{"registration", now, tenant, register(tenant, recovery), nil},
		step{"the rest", now, mint, back(40, "r2", "new"), nil},
		step{"one keeper", now, mint, approve(m, back(5, "r", ""), keeper), account.ErrAuthor},
		step{"both reasons", now, mint, approve(m, back(5, "r", "new"), keeper, keeper2), account.ErrEntry},
		step{"a quorum", now, mint, approved, nil},
		step{"its approvals again", now, mint, approved, account.ErrDuplicate})
	if left := m.free(account.Tenant, accountID(tenant, recovery)); left != 195 {
		t.Errorf("the account has %d, want 195", left)
	}
}
