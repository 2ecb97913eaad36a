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

// When a job runs out of credits, its task pauses and the tenant is notified. If the tenant adds credits, the task
// continues. If not, the task is ended after a timeout and the provider is paid for the work so far.
//
// Slow: it simulates a whole mesh.
func TestOutOfFunds(t *testing.T) {
	for name, topped := range map[string]bool{"topped up": true, "not topped up": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				// This budget runs out during the task, because the worker inflates its usage.
				const budget = record.Credit / 5
				cheap := seller(10, 0)
				cheap.Config.Workers.Start = inflatingWorker
				m := meshtest.New(t, cheap, seller(20, 0))
				c := m.FundedClient()
				r := steps(30)
				r.MaxTotal, r.Audit = budget, record.AuditNone // A check would find the inflated usage.
				job := submit(t, c, r)
				paused := first(until(t, c, job, wire.Paused), wire.Paused)
				for x, err := range c.Tasks(t.Context(), job) {
					if err != nil || x.State != "paused" {
						t.Errorf("%+v, %v", x, err)
					}
				}
				begin := time.Now()
				if topped {
					e := record.Entry{
						Kind: record.TypeTopUp, Idem: record.Ref{1},
						TopUp: &record.TopUp{Job: job, Amount: record.Credit},
					}
					if _, err := c.AppendAs(t.Context(), m.Tenant, e); err != nil {
						t.Fatal(err)
					}
				}
				all := until(t, c, job, wire.Ended)
				settled, took := first(all, wire.Settled), time.Since(begin)
				want := record.OverLimit
				if topped {
					want = record.Exited
				}
				if settled.Node != paused.Node || settled.Receipt.Value.End != want ||
					(settled.Price > budget) != topped || (took < 5*time.Minute) != topped {
					t.Errorf("after %v: %+v, %+v", took, settled, settled.Receipt)
				}
				checkBalances(t, m, c, settled.Price, map[*meshtest.Node]record.Amount{m.Sellers[0]: settled.Price})
				m.Verify()
			})
		})
	}
}

// A top-up appears in the job listing even if the job did not need it.
//
// Slow: it simulates a whole mesh.
func TestTopUpIsListed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.New(t, seller(10, 0), seller(20, 0))
		c := m.FundedClient()
		for i, prefix := range []func(record.Ref) string{record.Ref.String, func(record.Ref) string { return "" }} {
			job := submit(t, c, steps(30))
			until(t, c, job, wire.Progress)
			e := record.Entry{
				Kind: record.TypeTopUp, Idem: record.Ref{1, byte(i)}, TopUp: &record.TopUp{Job: job, Amount: 7},
			}
			if _, err := c.AppendAs(t.Context(), m.Tenant, e); err != nil {
				t.Fatal(err)
			}
			until(t, c, job, wire.Ended)
			for x, err := range c.Jobs(t.Context(), wire.JobsRequest{Prefix: prefix(job), Limit: 1}) {
				if err != nil || x.Job != job || x.Added != 7 {
					t.Errorf("%d were added to %s, %v; want 7 to %s", x.Added, x.Job.JobID(), err, job.JobID())
				}
			}
		}
		m.Verify()
	})
}
