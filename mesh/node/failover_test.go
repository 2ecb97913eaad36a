package node_test

import (
	"bytes"
	"context"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

// watchToEnd watches a job to its end as the CLI does, through any number of gateway failures.
func watchToEnd(t *testing.T, c *client.Client, job record.Ref) (all []wire.JobEvent) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Minute)
	defer cancel()
	for ; ctx.Err() == nil; time.Sleep(250 * time.Millisecond) {
		all = nil
		for e, err := range c.Watch(ctx, job, false) {
			if err != nil && !wire.Is(err, wire.Unavailable) {
				t.Errorf("invariant available: watch %s: %v, after %+v", job.JobID(), err, all)
				return all
			}
			all = append(all, e)
			if e.Kind == wire.Ended {
				return all
			}
		}
	}
	t.Errorf("%s did not end: %+v", job.JobID(), all)
	return all
}

func entriesOf(t *testing.T, c *client.Client, job record.Ref) (kinds []record.EntryType) {
	t.Helper()
	for e, err := range c.Entries(t.Context(), wire.QueryRequest{Job: job}) {
		must(t, err)
		if k := e.Value.Kind; !slices.Contains(incidentalEntries, k) {
			kinds = append(kinds, k)
		}
	}
	return kinds
}

// incidentalEntries are the entries whose presence in a job's stream depends on timing or on sampling.
var incidentalEntries = []record.EntryType{record.TypeVoucher, record.TypeCheck, record.TypeClose}

func stdoutOf(t *testing.T, c *client.Client, receipt *record.Signed[record.Receipt]) string {
	t.Helper()
	if receipt == nil {
		t.Error("the task has no receipt")
		return ""
	}
	var out bytes.Buffer
	m, err := c.Manifest(t.Context(), receipt.Value)
	if err == nil {
		err = c.Read(t.Context(), m.Stdout, 0, &out, nil)
	}
	if err != nil {
		t.Errorf("read the output: %v", err)
	}
	return out.String()
}

func withInput(r client.Request, size int) client.Request {
	r.Inputs = []client.Input{{Name: "data", Open: func() (io.ReadCloser, error) {
		return io.NopCloser(strings.NewReader(strings.Repeat("x", size))), nil
	}}}
	return r
}

func TestSubmissionFailsOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.NewGateways(t, 2, seller(10, 0))
		c := m.FundedClient()
		prepared := orFatal(c.Prepare(t.Context(), withInput(steps(1), 2<<20)))(t)
		m.Gate.Crash()
		// The first job's input exists only on the dead gateway, and the second job never reaches that gateway.
		late := orFatal(c.Send(t.Context(), prepared))(t)
		for _, job := range []record.Ref{late.Job, submit(t, m.Client(m.Tenant), withInput(steps(1), 100))} {
			if end := first(watchToEnd(t, c, job), wire.Ended); end.Reason != record.Finished {
				t.Errorf("the job ended with %+v", end)
			}
		}
		// The gateway copies what it missed, and serves it alone.
		m.Gate.Restart()
		time.Sleep(10 * time.Second)
		m.Keepers[0].Crash()
		m.Sellers[0].Crash()
		c = m.Client(m.Tenant)
		if out := stdoutOf(t, c, first(watchToEnd(t, c, late.Job), wire.Settled).Receipt); out != "done\n" {
			t.Errorf("the output is %q", out)
		}
	})
}

func TestConnectChoosesTheNearestLiveGateway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.NewLayout(t, meshtest.Layout{Keepers: 1, Gateways: 3, Separate: true})
		for i, delay := range []time.Duration{120 * time.Millisecond, 60 * time.Millisecond, time.Millisecond} {
			g := m.Members()[i]
			g.Stop()
			g.Delay = delay
			g.Start()
		}
		time.Sleep(5 * time.Second)
		for _, g := range slices.Backward(m.Members()[:3]) {
			c := m.Client(m.Tenant)
			must(t, c.Connect(t.Context()))
			if c.Gateway() != g.Key.ID() {
				t.Errorf("connected to %s, want %s", c.Gateway().Short(), g.Key.ID().Short())
			}
			g.Crash()
		}
		if err := m.Client(m.Tenant).Connect(t.Context()); !wire.Is(err, wire.Unavailable) {
			t.Errorf("with every gateway down: %v", err)
		}
	})
}

func TestNearMeasuresFromTheNamedGateway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.NewLayout(t, meshtest.Layout{Keepers: 1, Gateways: 2, Separate: true}, seller(10, 0))
		far := m.Keepers[0]
		far.Stop()
		far.Delay = 50 * time.Millisecond
		far.Start()
		c, r := m.FundedClient(), steps(1)
		time.Sleep(15 * time.Second)
		r.Needs.Near = far.Key.ID()
		if leased := first(watchToEnd(t, c, submit(t, c, r)), wire.Leased); leased.RTT < 55 {
			t.Errorf("the round trip to the provider is %d ms, but the named gateway is 55 ms away", leased.RTT)
		}
	})
}

func TestTenantReclaimsEscrowWithoutGateways(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.NewLayout(t, meshtest.Layout{Keepers: 1, Gateways: 2, Separate: true}, seller(10, 0))
		c := m.FundedClient()
		job := submit(t, c, steps(600))
		time.Sleep(10 * time.Second)
		m.Members()[0].Crash()
		m.Members()[1].Crash()
		if _, err := m.Client(meshtest.NewKey(t)).Reclaim(t.Context(), job, nil); !wire.Is(err, wire.NotFound) {
			t.Errorf("a stranger reclaimed the job: %v", err)
		}
		info := orFatal(c.Reclaim(t.Context(), job, nil))(t)
		if info.Reason != record.ByTenant || info.Spent == 0 {
			t.Errorf("the job is %+v, want it cancelled and its vouchers paid", info)
		}
		checkBalances(t, m, c, info.Spent, map[*meshtest.Node]record.Amount{m.Sellers[0]: 0})
		if b := balanceOf(t, c, m.Sellers[0].Key.ID()); b.Held != info.Spent {
			t.Errorf("no gateway has the outputs, so %v should be held, but the provider has %+v", info.Spent, b)
		}
		time.Sleep(10 * time.Second)
		if n := leasesOf(t, m, m.Sellers[0]); n != 0 {
			t.Errorf("the provider still runs %d leases", n)
		}
	})
}

func leasesOf(t *testing.T, m *meshtest.Mesh, provider *meshtest.Node) uint32 {
	t.Helper()
	return orFatal(m.Client(m.Tenant, provider).Status(t.Context(), provider.Key.ID()))(t).Offer.Leases
}

// An idle service asks for no payment, so only the ledger can tell its provider that the lease is over.
func TestProviderDropsALeaseThatWasCutWhileItWasAway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.New(t, seller(10, 0))
		c := m.FundedClient()
		job := submit(t, c, client.Request{Module: meshtest.CountingService(0), Service: true, MaxPrice: meshtest.Price})
		until(t, c, job, wire.Leased)
		time.Sleep(5 * time.Second)
		m.Sellers[0].Cut(true)
		time.Sleep(70 * time.Second)
		m.Sellers[0].Cut(false)
		time.Sleep(15 * time.Second)
		if n := leasesOf(t, m, m.Sellers[0]); n != 0 {
			t.Errorf("the provider still runs %d leases", n)
		}
	})
}

// Without a quorum, nothing can be checked. That must not read as an empty account or a missing job.
func TestLostQuorumIsReportedAsUnavailable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.NewGateways(t, 1, seller(10, 0))
		c := m.FundedClient()
		m.Keepers[0].Crash()
		m.Keepers[1].Crash()
		time.Sleep(5 * time.Second)
		_, errBalance := c.Balance(t.Context(), c.ID())
		_, errProof := c.Prove(t.Context(), 1000)
		_, errSubmit := c.Submit(t.Context(), steps(1))
		for what, err := range map[string]error{"balance": errBalance, "proof": errProof, "submit": errSubmit,
			"cancel": c.Cancel(t.Context(), record.Ref{1})} {
			if !wire.Is(err, wire.Unavailable) {
				t.Errorf("%s: %v, want an Unavailable error", what, err)
			}
		}
	})
}

func TestInputOverTheQuotaIsRefusedUnread(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "huge")
		must(t, os.WriteFile(path, nil, 0o600))
		must(t, os.Truncate(path, 6<<30))
		r := steps(1)
		r.Inputs = []client.Input{{Name: "huge", Open: func() (io.ReadCloser, error) { return os.Open(path) }}}
		r.Progress = func(what string, done, _ int64) { t.Fatalf("%s: %d bytes", what, done) }
		_, err := meshtest.New(t).FundedClient().Submit(t.Context(), r)
		if !wire.Is(err, wire.Funds) || !strings.Contains(err.Error(), "quota") {
			t.Errorf("got %v, want a refusal that names the quota", err)
		}
	})
}

// The provider's blob connection is dead after the gateway's restart, which it learns only from the next transfer.
func TestTransferIsRepeatedAfterAGatewayRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.NewLayout(t, meshtest.Layout{Keepers: 1, Gateways: 2, Separate: true}, seller(10, 0))
		watchToEnd(t, m.FundedClient(), submit(t, m.Client(m.Tenant), withInput(steps(1), 100)))
		m.Gate.Crash()
		m.Gate.Restart()
		c := m.ClientOf(m.Gate)
		job := submit(t, c, withInput(steps(1), 200))
		if settled := first(watchToEnd(t, c, job), wire.Settled); settled.Attempt != 1 {
			t.Errorf("the task needed %d attempts", settled.Attempt)
		}
	})
}
