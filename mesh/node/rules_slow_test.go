//go:build slow

package node_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/market/workload"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

func postBan(t *testing.T, m *meshtest.Mesh, c *client.Client, b record.Ban) {
	t.Helper()
	b.Reason, b.Until = "a test", record.At(time.Now().Add(time.Hour))
	e := record.Entry{V: 1, Kind: record.TypeBan, Idem: record.Ref{byte(b.N), 1}, Ban: &b}
	matter, err := record.Matter(m.File.Value, e)
	must(t, err)
	approval, err := record.Sign(m.Gate.Key, record.Approval{Matter: matter})
	must(t, err)
	e.Approvals = append(e.Approvals, approval)
	_, err = c.Append(t.Context(), e)
	must(t, err)
}

// Slow: It simulates long tasks and the heartbeats around them.
func TestBansStopRunningWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.New(t, seller(10, 0), seller(200, 0))
		c := m.FundedClient()
		r := steps(600)
		job := submit(t, c, r)
		until(t, c, job, wire.Leased)

		postBan(t, m, c, record.Ban{N: 1, Key: m.Sellers[0].Key.ID()})
		time.Sleep(10 * time.Second)
		for x, err := range c.Tasks(t.Context(), job) {
			must(t, err)
			if x.Node != m.Sellers[1].Key.ID() || x.State != "running" {
				t.Errorf("after its provider was banned, the task is %+v", x)
			}
		}

		postBan(t, m, c, record.Ban{N: 2, Module: workload.Identify(r.Module).Hash})
		if e := first(until(t, c, job, wire.Ended), wire.Ended); !wire.Is(e.Err, wire.Denied) {
			t.Errorf("after its module was banned, the job ended as %+v", e)
		}
		m.Gate.Stop()
		m.Gate.Start()
		time.Sleep(20 * time.Second)
		c = m.Client(m.Tenant)
		if _, err := c.Submit(t.Context(), r); err == nil || !strings.Contains(err.Error(), "is banned until") {
			t.Errorf("a banned module after a restart: %v", err)
		}
		time.Sleep(time.Hour)
		if e := first(until(t, c, submit(t, c, r), wire.Leased), wire.Leased); e.Node != m.Sellers[0].Key.ID() {
			t.Errorf("after both bans expired, the job went to %s", e.Node.Short())
		}
	})
}
