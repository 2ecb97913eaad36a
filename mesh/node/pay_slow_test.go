//go:build slow

package node_test

import (
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
)

// A provider's heartbeats claim 0.9 reference GPUs while its module sleeps. It gets vouchers for that, but is paid only
// for its receipt, and nothing without one.
//
// Slow: its simulation of a whole mesh takes about a second or more.
func TestHeartbeatsDoNotSetTheBill(t *testing.T) {
	for name, crashes := range map[string]bool{"an honest receipt": false, "no receipt": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cheat := reporting(t, seller(10, 0), func(u *sandbox.Usage) { u.Work = u.Wall * 900_000 })
				m := meshtest.New(t, cheat, seller(20, 0))
				c := m.FundedClient()
				job := submit(t, c, steps(70))
				time.Sleep(66 * time.Second)
				vouched, paid := jobInfo(t, c, job).Spent, cheat
				if crashes {
					cheat.Crash()
					paid = m.Sellers[1]
				}
				all := until(t, c, job, wire.Ended)
				settled := first(all, wire.Settled)
				most := account.Price(record.LatestLevel, meshtest.Price, settled.Receipt.Value.Usage.Billable())
				if total := first(all, wire.Ended).Price; total != settled.Price || total > most || vouched < 5*total {
					t.Errorf("the job cost %v, after vouchers of %v and a receipt of at most %v", total, vouched, most)
				}
				if !crashes && !isSuspended(t, c, cheat) {
					t.Error("the provider is not suspended")
				}
				checkBalances(t, m, c, settled.Price, map[*meshtest.Node]record.Amount{paid: settled.Price})
				m.Verify()
			})
		})
	}
}

// Below LevelBilling, a provider that dies keeps the payment for the vouchers in the ledger. The provider of the
// next attempt is paid only for its own work, and no provider is paid twice.
//
// Slow: its simulation of a whole mesh takes about a second or more.
func TestLostAfterVouchers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.NewLayout(t, meshtest.Layout{Keepers: 1, Gateways: 1, Level: record.LevelCommerce},
			seller(10, 0), seller(20, 0))
		c := m.FundedClient()
		job := submit(t, c, steps(100))
		until(t, c, job, wire.Progress)
		time.Sleep(75 * time.Second)
		m.Sellers[0].Cut(true)
		m.Sellers[0].Stop()
		all := until(t, c, job, wire.Ended)
		lost, settled := first(all, wire.Lost), first(all, wire.Settled)
		posted := vouchers(t, c, job)
		if lost.Node != m.Sellers[0].Key.ID() || settled.Node != m.Sellers[1].Key.ID() || len(posted) != 2 {
			t.Fatalf("lost %s, settled %s, posted %+v", lost.Node.Short(), settled.Node.Short(), posted)
		}
		before := posted[0].Amount
		if ended := first(all, wire.Ended); before == 0 || ended.Price != before+settled.Price {
			t.Errorf("the job cost %v: %v before the loss and %v after", ended.Price, before, settled.Price)
		}
		checkBalances(t, m, c, before+settled.Price,
			map[*meshtest.Node]record.Amount{m.Sellers[0]: before, m.Sellers[1]: settled.Price})
		m.Verify()
	})
}
