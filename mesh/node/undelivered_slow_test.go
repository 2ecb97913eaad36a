//go:build slow

package node_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/market/workload"
	"idlemesh/mesh/meshtest"
)

// leaveUndelivered runs a task, and stops its provider before the delivery.
func (m *evidenceMesh) leaveUndelivered() (record.Ref, record.Amount) {
	m.t.Helper()
	p, _ := meshtest.Adder(100, 1)
	job, price := m.settle(p)
	m.seller.Crash()
	owed := orFatal(m.c.Undelivered(m.t.Context(), m.seller.Key.ID()))(m.t)
	if len(owed) != 1 || owed[0].Job != job || owed[0].Held == 0 {
		m.t.Fatalf("the ledger lists %+v as undelivered", owed)
	}
	return job, price
}

// Slow: its simulation of a whole mesh takes about a second or more.
func TestProviderDeliversWhatItsPolicyNowRejects(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newEvidenceMesh(t, meshtest.Call.Honest)
		job, _ := m.leaveUndelivered()
		time.Sleep(2 * time.Minute)
		erased := orFatal(m.c.Erase(t.Context(), job, record.Job{Delegate: m.Gate.Key.ID()}))(t)
		if !slices.Equal(erased.Deferred, []record.NodeID{m.Gate.Key.ID()}) {
			t.Errorf("the erasure is not deferred: %+v", erased)
		}
		p := &m.seller.Config.Policy
		p.Tenants, p.Tiers = []record.NodeID{{1}}, []record.Tier{record.Gold}
		p.Workloads.Deny.Kinds = []workload.Kind{workload.Batch}
		m.seller.Restart()
		if v := firstVerdict(t, m.c, job, 20*time.Minute); v.Result != record.CheckPassed || v.Parts == 0 {
			t.Errorf("got %+v, want a pass on parts", v)
		}
		if open := orFatal(m.c.OpenDraws(t.Context(), m.seller.Key.ID()))(t); len(open) > 0 {
			t.Errorf("still open: %+v", open)
		}
	})
}

// Slow: its simulation of a whole mesh takes about a second or more.
func TestEitherPartyEndsAnAbandonedDraw(t *testing.T) {
	for _, party := range []string{"tenant", "provider"} {
		t.Run(party, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := newEvidenceMesh(t, meshtest.Call.Honest)
				job, price := m.leaveUndelivered()
				if n := orFatal(m.c.EndAbandonedDraws(t.Context(), job))(t); n != 0 {
					t.Errorf("%d draws have ended before their time", n)
				}
				m.Gate.Stop()
				time.Sleep((record.DeliveryPeriod + record.Judging).Duration() + time.Minute)
				m.Gate.Config.Gateway = false
				m.Gate.Start()
				if party == "provider" {
					m.seller.Restart()
				} else if n := orFatal(m.c.EndAbandonedDraws(t.Context(), job))(t); n != 1 {
					t.Errorf("%d draws have ended, want 1", n)
				}
				if v := firstVerdict(t, m.c, job, 10*time.Minute); v.Result != record.CheckSuspect || v.Refund == 0 {
					t.Errorf("the verdict on a task of %v: %+v", price, v)
				}
			})
		})
	}
}
