package node_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/node"
	"idlemesh/mesh/provider/policy"
	"idlemesh/mesh/wire"
)

// The seller helper returns a provider node with the given minimum price, in credits per hour, and the given network
// latency.
func seller(floor record.Amount, delay time.Duration) *meshtest.Node {
	return &meshtest.Node{
		Delay: delay, Config: node.Config{Policy: policy.Policy{Floor: floor * record.Credit, Slots: 2}},
	}
}

// The steps helper returns a job request for a guest that runs for n seconds and does a little work each second.
func steps(n int) client.Request {
	return client.Request{
		Module:   meshtest.Guest{Steps: n, Pause: time.Second, Spin: 1_000_000, Says: "done\n"}.Wasm(),
		MaxPrice: meshtest.Price, Retries: 3,
	}
}

func submit(t *testing.T, c *client.Client, r client.Request) record.Ref {
	t.Helper()
	in, err := c.Submit(t.Context(), r)
	if err != nil {
		t.Fatal(err)
	}
	return in.Job
}

// The until helper watches a job until an event of the given kind arrives, and returns all events so far.
func until(t *testing.T, c *client.Client, job record.Ref, kind wire.Kind) (all []wire.JobEvent) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
	defer cancel()
	for e, err := range c.Watch(ctx, job, false) {
		if err != nil {
			t.Fatalf("after %v: %v", all, err)
		}
		all = append(all, e)
		if e.Kind == kind {
			return all
		}
	}
	t.Fatalf("nothing of kind %d in %v", kind, all)
	return nil
}

// The first helper returns the earliest event of the given kind, or the zero event if there is none.
func first(all []wire.JobEvent, kind wire.Kind) (e wire.JobEvent) {
	for _, e := range all {
		if e.Kind == kind {
			return e
		}
	}
	return e
}

// checkBalances checks what the tenant has paid and what each provider has earned.
func checkBalances(
	t *testing.T, m *meshtest.Mesh, c *client.Client, paid record.Amount, earned map[*meshtest.Node]record.Amount,
) {
	t.Helper()
	if b, err := c.Balance(t.Context(), c.ID()); err != nil || b.Free+paid != 5*meshtest.Price {
		t.Errorf("the tenant has %v after it paid %v, %v", b.Free, paid, err)
	}
	for _, s := range m.Sellers {
		if b, err := c.Balance(t.Context(), s.Key.ID()); err != nil || b.Earned != earned[s] {
			t.Errorf("a provider has earned %v, want %v, %v", b.Earned, earned[s], err)
		}
	}
}

// The cheapest provider wins the auction and is paid the price of the second-cheapest.
func TestCheapestOfThree(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.New(t, seller(30, 0), seller(10, 0), seller(20, 0))
		c := m.FundedClient()
		all := until(t, c, submit(t, c, steps(3)), wire.Ended)
		leased, settled := first(all, wire.Leased), first(all, wire.Settled)
		if leased.Node != m.Sellers[1].Key.ID() || leased.Rate != 20*record.Credit {
			t.Errorf("leased to %s for %v", leased.Node.Short(), leased.Rate)
		}
		want := account.Price(record.LatestLevel, 20*record.Credit, settled.Receipt.Value.Usage.Work)
		if settled.Price != want || want == 0 {
			t.Errorf("paid %v, want %v", settled.Price, want)
		}
		checkBalances(t, m, c, want, map[*meshtest.Node]record.Amount{m.Sellers[1]: want})
		m.Verify()
	})
}

// Latency requirements are evaluated against the round-trip times that the gateway measures.
func TestPlacementByRTT(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		far, middle, close := seller(10, 95*time.Millisecond), seller(150, 15*time.Millisecond),
			seller(600, time.Millisecond)
		m := meshtest.New(t, far, middle, close)
		c := m.FundedClient()
		for name, tc := range map[string]struct {
			needs record.Needs
			want  *meshtest.Node
			rtt   record.Millis
		}{
			"anywhere":     {record.Needs{}, far, 100},
			"near":         {record.Needs{Near: m.Gate.Key.ID()}, middle, 20},
			"at most 99":   {record.Needs{MaxRTT: 99}, middle, 20},
			"at most 20":   {record.Needs{MaxRTT: 20}, middle, 20},
			"at most 19":   {record.Needs{MaxRTT: 19}, close, 6},
			"near, and 19": {record.Needs{MaxRTT: 19, Near: m.Gate.Key.ID()}, close, 6},
		} {
			r := steps(1)
			r.Needs = tc.needs
			leased := first(until(t, c, submit(t, c, r), wire.Ended), wire.Leased)
			if leased.Node != tc.want.Key.ID() || leased.RTT != tc.rtt {
				t.Errorf("%s: leased to %s, %d ms away, want %s",
					name, leased.Node.Short(), leased.RTT, tc.want.Key.ID().Short())
			}
		}
		r := steps(1)
		r.Needs.MaxRTT = 5
		ended := first(until(t, c, submit(t, c, r), wire.Ended), wire.Ended)
		if ended.Reason != record.Expired || !wire.Is(ended.Err, wire.NoMatch) || ended.Err.Next == "" {
			t.Errorf("want no match for an RTT limit of 5 ms, got %v, %+v", ended.Reason, ended.Err)
		}
	})
}

// The gateway gives up on a provider that has been disconnected for ten seconds, and moves the task to another node.
// The provider is not paid for work done while disconnected.
func TestLeaseEndsWhenProviderIsSilent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.New(t, seller(10, 0), seller(20, 0))
		c := m.FundedClient()
		job := submit(t, c, steps(30))
		until(t, c, job, wire.Progress)
		m.Sellers[0].Cut(true)
		cut := time.Now()
		lost := first(until(t, c, job, wire.Lost), wire.Lost)
		if d := time.Since(cut); lost.Node != m.Sellers[0].Key.ID() || d < 8*time.Second || d > 11*time.Second {
			t.Errorf("lost %s after %v", lost.Node.Short(), d)
		}
		time.Sleep(10 * time.Second)
		// The provider reconnects with a receipt for a lease that the gateway has already ended.
		m.Sellers[0].Cut(false)
		all := until(t, c, job, wire.Ended)
		settled := first(all, wire.Settled)
		if settled.Node != m.Sellers[1].Key.ID() || settled.Attempt != 2 || settled.Price == 0 {
			t.Errorf("settled %+v", settled)
		}
		time.Sleep(time.Minute)
		checkBalances(t, m, c, settled.Price, map[*meshtest.Node]record.Amount{m.Sellers[1]: settled.Price})
		m.Verify()
	})
}
