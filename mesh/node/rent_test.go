package node_test

import (
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

// rentMesh starts a mesh with the rent parameters of `mesh init`.
func rentMesh(t *testing.T, sellers ...*meshtest.Node) *meshtest.Mesh {
	return meshtest.NewLayout(t, meshtest.Layout{Keepers: 1, Gateways: 1, Params: func(p *record.Params) {
		p.Rent = record.ParamsAt(record.LatestLevel).Rent
	}}, sellers...)
}

// idleService returns a service that only waits, at a price of at most 20 credits for an hour of work.
func idleService() client.Request {
	return client.Request{
		Module: meshtest.CountingService(0), Service: true, MaxPrice: 20 * record.Credit, Preemptions: 2,
		Limits: record.Limits{Wall: 700 * 3_600_000},
	}
}

// slotRent returns what a bronze task pays for waiting in one of a device's two slots.
func slotRent(leased wire.JobEvent, d time.Duration) record.Amount {
	return account.Price(record.LatestLevel, leased.Rate, record.Work(d)*record.Work(leased.Device.Speed)/1000/4)
}

func spentOn(t *testing.T, c *client.Client, job record.Ref) (sum record.Amount) {
	t.Helper()
	for x, err := range c.Tasks(t.Context(), job) {
		must(t, err)
		sum += x.Price
	}
	return sum
}

// A tenant fills every slot with bronze services that only wait and cannot be saved. A gold job displaces one of them
// within 150 seconds, and the tenant pays for all the time that it held the slots.
func TestIdleTenantDoesNotHoldAllSlots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := rentMesh(t, seller(10, 0), seller(10, 0))
		c := m.FundedClient()
		leases := map[record.Ref]wire.JobEvent{}
		for range 4 {
			job := submit(t, c, idleService())
			leases[job] = first(until(t, c, job, wire.Leased), wire.Leased)
		}
		gold, begin := steps(1), time.Now()
		gold.Tier = record.Gold
		until(t, c, submit(t, c, gold), wire.Settled)
		if took := time.Since(begin); took > 150*time.Second {
			t.Errorf("the gold job took %v", took)
		}
		for job, leased := range leases {
			must(t, c.Cancel(t.Context(), job))
			until(t, c, job, wire.Ended)
			least, most := slotRent(leased, 125*time.Second), slotRent(leased, time.Since(begin))
			if paid := spentOn(t, c, job); paid < least || paid > most+most/10 {
				t.Errorf("a waiting service paid %v, want %v to %v", paid, least, most)
			}
		}
		m.Verify()
	})
}

func TestTaskPaysTheGreaterOfWorkAndRent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := rentMesh(t, seller(10, 0))
		c := m.FundedClient()
		var total record.Amount
		for _, x := range []struct {
			name  string
			guest meshtest.Guest
			rent  time.Duration // zero means that the task pays for its work
		}{
			{"guest code", meshtest.Guest{Steps: 3, Spin: 1_000_000}, 0},
			{"a short wait", meshtest.Guest{Steps: 2, Pause: time.Second, Spin: 1000}, 0},
			{"more work than rent", meshtest.Guest{Pause: 2005 * time.Millisecond, Spin: 10_000_000}, 0},
			{"a long wait", meshtest.Guest{Steps: 10, Pause: 10 * time.Second}, 98 * time.Second},
		} {
			job := submit(t, c, client.Request{Module: x.guest.Wasm(), MaxPrice: meshtest.Price})
			all := until(t, c, job, wire.Ended)
			leased, settled := first(all, wire.Leased), first(all, wire.Settled)
			used := settled.Receipt.Value.Usage
			want := account.Price(record.LatestLevel, leased.Rate, used.Work)
			if x.rent > 0 {
				want = slotRent(leased, x.rent)
			}
			total += want
			if settled.Price != want || want == 0 || used.PaysRent() != (x.rent > 0) {
				t.Errorf("%s: paid %v, want %v; usage %+v", x.name, settled.Price, want, used)
			}
		}
		checkBalances(t, m, c, total, map[*meshtest.Node]record.Amount{m.Sellers[0]: total})
		m.Verify()
	})
}

func TestServiceEndsSoonAfterItsRentRunsOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := rentMesh(t, seller(10, 0))
		c := m.FundedClient()
		r, begin := idleService(), time.Now()
		r.MaxTotal = record.Bronze.Discount(record.Credit / 3) // The budget pays for about four minutes.
		settled := first(until(t, c, submit(t, c, r), wire.Ended), wire.Settled)
		if end := settled.Receipt.Value.End; end != record.OverLimit || settled.Price != r.MaxTotal ||
			time.Since(begin) > 6*time.Minute {
			t.Errorf("the service ended as %v after %v, and paid %v", end, time.Since(begin), settled.Price)
		}
		m.Verify()
	})
}

// A task that moves to another node pays each node for the time that it waited there.
func TestRentFollowsASnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sellers := []*meshtest.Node{seller(10, 0), seller(15, 0)}
		sellers[0].Config.SaveEvery = 10 * time.Millisecond
		m := rentMesh(t, sellers...)
		c := m.FundedClient()
		job := submit(t, c, client.Request{
			Module:   meshtest.Guest{Steps: 40, Pause: time.Second, Spin: 200_000, Saves: true}.Wasm(),
			MaxPrice: 20 * record.Credit, Retries: 1,
		})
		leased := first(until(t, c, job, wire.Leased), wire.Leased)
		time.Sleep(20 * time.Second)
		m.Seller(leased.Node).Stop()
		settled := first(until(t, c, job, wire.Ended), wire.Settled)
		r := settled.Receipt.Value
		if r.Before == nil || r.Before.Rent != 0 {
			t.Fatalf("the second lease has usage %+v after %+v", r.Usage, r.Before)
		}
		want := slotRent(leased, time.Duration(40_000-r.Usage.Idle-record.RentGrace)*time.Millisecond)
		if got := spentOn(t, c, job) - settled.Price; got != want {
			t.Errorf("the lost node was paid %v, want %v", got, want)
		}
		m.Verify()
	})
}
