package node_test

import (
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

func TestPolicyKnowsATenantByEveryIDOfItsAccount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cheap := seller(10, 0)
		m := meshtest.New(t, cheap, seller(20, 0))
		old, recovery, next := m.FundedClient(), meshtest.NewKey(t), meshtest.NewKey(t)
		register := record.Register{Key: m.Tenant.PublicKey(), Recovery: recovery.PublicKey()}
		orFatal(old.AppendAs(t.Context(), m.Tenant,
			record.Entry{Kind: record.TypeRegister, Idem: record.Ref{1}, Register: &register}))(t)
		successor := orFatal(record.Sign(next, record.Successor{Account: register.Account()}))(t)
		revoke := record.Revoke{Account: register.Account(), Next: &successor}
		orFatal(old.AppendAs(t.Context(), recovery,
			record.Entry{Kind: record.TypeRevoke, Idem: record.Ref{2}, Revoke: &revoke}))(t)

		c := m.Client(next)
		for i, listed := range []record.NodeID{register.Account(), old.ID(), next.ID(), recovery.ID()} {
			policy := cheap.Config.Policy
			policy.Tenants = []record.NodeID{listed}
			cheap.Sell(policy)
			time.Sleep(5 * time.Second)
			settled := first(until(t, c, submit(t, c, steps(1)), wire.Ended), wire.Settled)
			if served, want := settled.Node == cheap.Key.ID(), listed != recovery.ID(); served != want {
				t.Errorf("ID %d: the tenant was served: %v, want %v", i, served, want)
			}
		}
	})
}
