package node_test

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
	"idlemesh/sandbox/frame"
)

// interimOf returns the settlement of a job's only interim receipt.
func interimOf(t *testing.T, c *client.Client, job record.Ref) record.Settle {
	t.Helper()
	var all []record.Settle
	for e, err := range c.Entries(t.Context(), wire.QueryRequest{Job: job, Kind: record.TypeSettle}) {
		must(t, err)
		if e.Value.Settle.Receipt.Value.Interim() {
			all = append(all, *e.Value.Settle)
		}
	}
	if len(all) != 1 {
		t.Fatalf("the job has %d interim receipts, want 1", len(all))
	}
	return all[0]
}

// reporting makes a provider's worker change the usage that it reports while a task runs.
func reporting(t *testing.T, n *meshtest.Node, change func(*sandbox.Usage)) *meshtest.Node {
	n.Config.Workers.Start = func(ctx context.Context) (*sandbox.Process, error) {
		return rewritingWorker(ctx, func(f frame.Frame) []byte {
			var u sandbox.Usage
			if f.Type != frame.TypeUsage || f.Into(&u) != nil {
				return f.Body
			}
			change(&u)
			return orFatal(frame.Encode(u))(t)
		})
	}
	return n
}

func isSuspended(t *testing.T, c *client.Client, n *meshtest.Node) bool {
	t.Helper()
	return slices.ContainsFunc(orFatal(c.Offers(t.Context(), steps(1)))(t), func(o wire.NodeOffer) bool {
		return o.Node == n.Key.ID() && len(o.Why) > 0
	})
}

func TestInflatedInterimReceiptIsRefunded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cheat := seller(10, 0)
		cheat.Config.Workers.Start = inflatingWorker
		m := meshtest.New(t, cheat, seller(20, 0))
		c := m.FundedClient()
		r := steps(30)
		r.MaxTotal = meshtest.Price
		job := submit(t, c, r)
		time.Sleep(20 * time.Second)
		cheat.Stop()
		all, _, checks := outcomeOf(t, c, job)
		paid := interimOf(t, c, job).Voucher.Value.Amount
		if len(checks) == 0 || checks[0].Result != record.CheckFailed || checks[0].Refund != paid || paid == 0 {
			t.Errorf("the interim receipt was paid %v, and the checks are %+v", paid, checks)
		}
		price := first(all, wire.Settled).Price
		checkBalances(t, m, c, price, map[*meshtest.Node]record.Amount{m.Sellers[1]: price})
		m.Verify()
	})
}

func TestStalledTaskMovesAndUsesARetry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stalled := reporting(t, seller(10, 0), func(u *sandbox.Usage) { *u = sandbox.Usage{Fuel: 1} })
		m := meshtest.New(t, stalled, seller(20, 0))
		c := m.FundedClient()
		r := steps(1)
		// The second provider shows that one long sleep is not a stall.
		r.Module, r.Limits.Wall = meshtest.Guest{Steps: 1, Pause: 7 * time.Minute}.Wasm(), 3_600_000
		all := until(t, c, submit(t, c, r), wire.Ended)
		settled := first(all, wire.Settled)
		if first(all, wire.Lost).Node != stalled.Key.ID() || settled.Attempt != 2 {
			t.Errorf("events: %+v", all)
		}
		checkBalances(t, m, c, settled.Price, map[*meshtest.Node]record.Amount{m.Sellers[1]: settled.Price})
		m.Verify()
	})
}

// The gateway does not sample its own node, so these results have no check until their tenant orders one.
func TestTenantOrdersACheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := cpuSeller(1, nil)
		m := checkedMesh(t, 1, 1, n)
		m.Gate.Stop()
		m.Gate.Config.Provider, m.Gate.Config.Workers.Device = true, "cpu"
		m.Gate.Config.Policy = n.Config.Policy
		m.Gate.Start()
		c := m.FundedClient()
		r, _ := adding(1, 1000, 0)
		r.Needs.Node = m.Gate.Key.ID()
		run := func() (wire.JobInfo, record.Amount) {
			job := submit(t, c, r)
			price := first(watchToEnd(t, c, job), wire.Settled).Price
			return jobInfo(t, c, job), price
		}
		// The check function returns a job's only verdict, and how the tenant's balance has changed.
		check := func(job wire.JobInfo) (client.CheckReport, int64) {
			before := balanceOf(t, c, c.ID()).Free
			must(t, c.CheckJob(t.Context(), job, nil))
			verdicts := orFatal(c.Checks(t.Context(), job.Job))(t).Verdicts
			if len(verdicts) != 1 {
				t.Fatalf("verdicts: %+v", verdicts)
			}
			return verdicts[0], int64(balanceOf(t, c, c.ID()).Free) - int64(before)
		}
		time.Sleep(15 * time.Second)
		job, price := run()
		if v, change := check(job); v.Result != record.CheckPassed || v.Cost != price || change != -int64(price) {
			t.Errorf("a right result of %v changed the balance by %d: %+v", price, change, v)
		}
		if _, change := check(job); change != 0 {
			t.Errorf("a repeated order changed the balance by %d", change)
		}

		erased, _ := run()
		orFatal(c.Erase(t.Context(), erased.Job, erased.Terms))(t)
		if err := c.CheckJob(t.Context(), erased, nil); !wire.Is(err, wire.NotFound) {
			t.Errorf("an erased job: %v", err)
		}

		m.Gate.Tamper(meshtest.FlipBit(5).Start)
		time.Sleep(15 * time.Second)
		job, price = run()
		m.Gate.Tamper(meshtest.Cheat(meshtest.Call.Honest).Start)
		time.Sleep(15 * time.Second)
		if v, change := check(job); v.Result != record.CheckFailed || v.Cost != 0 || change < int64(price)*9/10 {
			t.Errorf("a wrong result of %v changed the balance by %d: %+v", price, change, v)
		}

		r.Audit, r.Needs.Node = record.AuditNone, n.Key.ID()
		job, _ = run()
		if err := c.CheckJob(t.Context(), job, nil); !wire.Is(err, wire.Invalid) {
			t.Errorf("a job that opted out: %v", err)
		}
		m.Verify()
	})
}
