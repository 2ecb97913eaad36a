//go:build slow

package node_test

import (
	"cmp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/market/auction"
	"idlemesh/mesh/market/explain"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/provider/policy"
	"idlemesh/mesh/wire"
)

// A task may be backfilled into the idle time before a reservation if its module is known to finish quickly or
// supports snapshots. A module that has never run must wait until the reservation has ended.
//
// Slow: It simulates a task of 300 seconds with snapshots.
func TestBackfillBeforeReservation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := seller(10, 0)
		n.Config.SaveEvery, n.Config.Workers.Device, n.Config.Policy.Floor = 10*time.Millisecond, "cpu", 1000
		m := meshtest.New(t, n)
		booker := m.FundedClient()
		c := otherTenant(t, m, booker)
		saves := steps(0)
		saves.Module, saves.Retries, saves.Preemptions = meshtest.Guest{
			Steps: 300, Pause: time.Second, Spin: 200_000, Saves: true,
		}.Wasm(), 0, 1
		short := submit(t, c, steps(5))
		until(t, c, submit(t, c, saves), wire.Ended)
		w := reserve(t, m, booker, 4*time.Minute, time.Minute)
		unknown := submit(t, c, steps(6))
		_, _, shortWaited := submitAndPlace(t, c, steps(5))
		long, _, longWaited := submitAndPlace(t, c, saves)
		if max(shortWaited, longWaited) > time.Second {
			t.Errorf("they waited %v and %v", shortWaited, longWaited)
		}
		all := until(t, c, long, wire.Ended)
		if left, end := first(all, wire.Preempted), first(all, wire.Settled); left.Time < w.From-35_000 ||
			left.Time > w.From || end.Receipt.Value.Before == nil {
			t.Errorf("the long task before %v: %+v", w, all)
		}
		if at := first(until(t, c, unknown, wire.Ended), wire.Leased); at.Time < w.Until {
			t.Errorf("the unknown module: %+v", at)
		}
		checkAudit(t, c, short, long, unknown)
	})
}

// While a device is reserved, neither its owner's processes nor other tenants can take it. If a task runs past the
// end of the reservation, the tenant is charged for the extra time only.
//
// Slow: It simulates long tasks before and during a reservation.
func TestReservationKept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, sensorStub := seller(10, 0), &fakeSensor{}
		n.Config.Sensor = sensorStub
		m := meshtest.New(t, n)
		c := m.FundedClient()
		w := reserve(t, m, c, time.Second, 100*time.Second)
		other := otherTenant(t, m, c)
		waits := submit(t, other, steps(1))
		sensorStub.set(policy.SensorReading{Processes: 1}, nil)
		job, at, _ := submitAndPlace(t, c, steps(20))
		if end := first(until(t, c, job, wire.Ended), wire.Settled); at.Rate != 0 ||
			end.Attempt != 1 || end.Price != 0 {
			t.Errorf("leased %+v, settled %+v", at, end)
		}
		sensorStub.set(policy.SensorReading{}, nil)
		if o := orFatal(c.Offers(t.Context(), steps(1)))(t); len(o) != 1 || o[0].Rate != 0 || len(o[0].Why) > 0 {
			t.Errorf("offers: %+v", o)
		}
		if o := orFatal(c.Outlook(t.Context(), steps(1)))(t)[0]; o.Fit != 1 || o.Low != 0 || o.Wait != 0 {
			t.Errorf("outlook: %+v", o)
		}
		leaves := steps(90)
		leaves.Preemptions = 2
		for _, job := range []record.Ref{submit(t, c, steps(90)), submit(t, c, leaves)} {
			if end := first(until(t, c, job, wire.Ended), wire.Settled); end.Attempt != 2 || end.Price == 0 {
				t.Errorf("a task beyond the window: %+v", end)
			}
		}
		if at := first(until(t, other, waits, wire.Ended), wire.Leased); at.Time < w.Until {
			t.Errorf("another tenant's job was leased during the reservation: %+v", at)
		}
		if bill := billOf(t, c, w); bill.Paid != 100*record.Credit || len(bill.Missed) > 0 {
			t.Errorf("bill: %+v", bill)
		}
		m.Verify()
	})
}

// Slow: It repeats on a whole mesh what package fleet tests.
func TestOwnNodesFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		own, foreign := seller(10, 0), seller(20, 0)
		own.Config.Policy.Slots = 1
		m := meshtest.New(t, own, foreign)
		c := m.FundedClient()
		ownNode(t, c, own)
		long, at, _ := submitAndPlace(t, c, steps(100))
		if at.Node != own.Key.ID() || at.Rate != 0 {
			t.Errorf("the first job: %+v", at)
		}
		spilled, at, waited := submitAndPlace(t, c, steps(1))
		if at.Node != foreign.Key.ID() || at.Rate == 0 || waited < 30*time.Second || waited > 31*time.Second {
			t.Errorf("the second, after %v: %+v", waited, at)
		}
		stays := steps(1)
		stays.Overflow = -1
		if _, at, _ = submitAndPlace(t, c, stays); at.Node != own.Key.ID() || at.Rate != 0 {
			t.Errorf("one that never overflows: %+v", at)
		}
		time.Sleep(15 * time.Second)
		if _, at, _ = submitAndPlace(t, otherTenant(t, m, c), steps(1)); at.Node != own.Key.ID() || at.Rate == 0 {
			t.Errorf("another tenant's job: %+v", at)
		}
		own.Sell(policy.Policy{Floor: 100 * record.Credit})
		time.Sleep(15 * time.Second)
		cheaper, at, waited := submitAndPlace(t, c, steps(1))
		if at.Node != foreign.Key.ID() || at.Rate >= at.Device.Rate(100*record.Credit) || waited > time.Second {
			t.Errorf("one that is cheaper elsewhere, after %v: %+v", waited, at)
		}
		checkAudit(t, c, long, spilled, cheaper)
		if j := orFatal(explain.OfJob(t.Context(), c, cheaper))(t); len(j.Relax) > 0 ||
			!strings.Contains(j.Events[1].Text, "own node asks") {
			t.Errorf("explanation: %+v", j)
		}
		m.Verify()
	})
}

// Auditing an auction must reveal it if the gateway signed a falsified record of that auction.
//
// Slow: it simulates a whole mesh.
func TestAuditFindsFaults(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.New(t, seller(10, 0), seller(20, 30*time.Millisecond), seller(30, 0))
		c, many := m.FundedClient(), steps(1)
		many.Shards, many.MaxTotal = 15, meshtest.Price
		before := submit(t, c, many)
		checkAudit(t, c, before)
		time.Sleep(5 * time.Second)
		job := submit(t, c, steps(1))
		checkAudit(t, c, job)
		raw := orFatal(c.Auctions(t.Context(), c.Gateway(), wire.AuctionsRequest{Job: job}))(t)[0].Record
		for want, change := range map[string]func(byScore []auction.Bid){
			"did not win any auction": func(b []auction.Bid) { b[0].RTT = -1 },
			"the bids give a rate":    func(b []auction.Bid) { b[1].Result.Void = true },
			"recorded reliability is": func(b []auction.Bid) { b[2].Standing.Bad += 1e6 },
			"a different owner":       func(b []auction.Bid) { b[2].Owner[0]++ },
		} {
			r := orFatal(record.Open[auction.Record](raw))(t).Value
			slices.SortFunc(r.Round.Bids, func(x, y auction.Bid) int {
				return cmp.Compare(x.Result.Score, y.Result.Score)
			})
			change(r.Round.Bids)
			a := auction.NewAudit(m.File.Value, job,
				[]record.Signed[auction.Record]{orFatal(record.Sign(m.Gate.Key, r))(t)})
			orFatal(c.ReadLog(t.Context(), func(row wire.Row, e record.Signed[record.Entry], _ uint64) {
				a.Add(row.Index, row.Time, e)
			}))(t)
			if !strings.Contains(a.Findings[0].Fault, want) {
				t.Errorf("%+v, want %q", a.Findings, want)
			}
		}
	})
}

// If a node fails to honour a reservation, the tenant is compensated automatically, even if the gateway restarts in
// between.
//
// Slow: it simulates a whole mesh.
func TestReservationBroken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.New(t, seller(10, 0))
		c := m.FundedClient()
		w := reserve(t, m, c, time.Second, 200*time.Second)
		m.Sellers[0].Stop()
		job := submit(t, c, steps(1))
		time.Sleep(20 * time.Second)
		m.Sellers[0].Start()
		until(t, c, job, wire.Ended)
		m.Gate.Stop()
		time.Sleep(30 * time.Second)
		m.Gate.Start()
		c = m.Client(m.Tenant)
		bill := billOf(t, c, w)
		if !slices.Equal(bill.Missed, []string{"availability", "start-within"}) || bill.Paid < 134*record.Credit ||
			bill.Paid > 144*record.Credit {
			t.Errorf("bill: %+v, want 200 credits minus 20 s of downtime and two 10%% penalties", bill)
		}
		if has := orFatal(c.Balance(t.Context(), c.ID()))(t).Free; has != 5*meshtest.Price-bill.Paid+50*record.Credit {
			t.Errorf("the tenant has %v after %+v", has, bill)
		}
		m.Verify()
	})
}
