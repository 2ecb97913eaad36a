//go:build slow

package node_test

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

// A job that expires before it finds a provider is refunded. Expiry does not stop a job that is already running.
//
// Slow: It simulates heartbeats until its jobs expire.
func TestExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		one := seller(10, 0)
		one.Config.Policy.Slots = 1
		m := meshtest.New(t, one)
		c := m.FundedClient()
		r := steps(300)
		r.Expires = time.Minute
		runs := submit(t, c, r)
		until(t, c, runs, wire.Leased)
		r.Expires = 90 * time.Second
		waits := submit(t, c, r)
		begin := time.Now()
		ended := first(until(t, c, waits, wire.Ended), wire.Ended)
		if d := time.Since(begin); ended.Reason != record.Expired || d < 90*time.Second || d > 92*time.Second {
			t.Errorf("%v after %v", ended.Reason, d)
		}
		all := until(t, c, runs, wire.Ended)
		settled := first(all, wire.Settled)
		if e := first(all, wire.Ended); e.Reason != record.Finished {
			t.Errorf("the one that ran ended with %v", e.Reason)
		}
		checkBalances(t, m, c, settled.Price, map[*meshtest.Node]record.Amount{one: settled.Price})
		m.Verify()
	})
}

// One signed job is sent a thousand times: concurrently, while it runs, across gateway crashes and after it has
// ended. It must run once and be charged once.
//
// Slow: it simulates a whole mesh.
func TestSubmitIsIdempotent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.New(t, seller(10, 0), seller(20, 0))
		c := m.FundedClient()
		job, err := c.Prepare(t.Context(), steps(20))
		if err != nil {
			t.Fatal(err)
		}
		send := func(c *client.Client, n int, lossy bool) {
			var wg sync.WaitGroup
			for range n {
				wg.Go(func() {
					in, err := c.Send(t.Context(), job)
					if err != nil && !(lossy && wire.Is(err, wire.Unavailable)) ||
						err == nil && in.Job != job.Job.Ref() {
						t.Errorf("sent: %+v, %v", in, err)
					}
				})
			}
			if lossy {
				time.Sleep(7 * time.Millisecond) // let some of the requests arrive
				m.Gate.Cut(true)
				m.Gate.Stop()
				m.Gate.Cut(false)
				m.Gate.Start()
			}
			wg.Wait()
		}
		send(c, 200, true)
		c = m.Client(m.Tenant)
		send(c, 400, false)
		until(t, c, job.Job.Ref(), wire.Progress)
		send(c, 200, true)
		c = m.Client(m.Tenant)
		settled := first(until(t, c, job.Job.Ref(), wire.Ended), wire.Settled)
		send(c, 200, false)
		n := entries(t, c, job.Job.Ref())
		for _, kind := range incidentalEntries {
			delete(n, kind)
		}
		if n[record.TypeJob] != 1 || n[record.TypeLease] != 1 || n[record.TypeSettle] != 1 || len(n) != 3 {
			t.Errorf("the log has %v", n)
		}
		checkBalances(t, m, c, settled.Price, map[*meshtest.Node]record.Amount{m.Seller(settled.Node): settled.Price})
		m.Verify()
	})
}
