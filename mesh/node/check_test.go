package node_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
	"idlemesh/sandbox/worker"
)

// checkedMesh returns a mesh with the fee and the holdback that `mesh init` sets.
func checkedMesh(t *testing.T, keepers, gateways int, sellers ...*meshtest.Node) *meshtest.Mesh {
	t.Helper()
	return checkedLayout(t, meshtest.Layout{Keepers: keepers, Gateways: gateways}, sellers...)
}

func checkedLayout(t *testing.T, l meshtest.Layout, sellers ...*meshtest.Node) *meshtest.Mesh {
	t.Helper()
	for _, s := range sellers {
		s.Config.Workers.Device = "cpu"
	}
	l.Params = func(p *record.Params) {
		d := record.ParamsAt(record.LatestLevel)
		p.Fee, p.Newcomers = d.Fee, d.Newcomers
	}
	return meshtest.NewLayout(t, l, sellers...)
}

// cpuSeller returns a provider that cheats, or an honest one if the cheat is nil. Its floor is low enough for a CPU.
func cpuSeller(floor record.Amount, cheat meshtest.Cheat) *meshtest.Node {
	n := seller(0, 0)
	n.Config.Policy.Floor = floor * record.Credit / 100
	if cheat != nil {
		n.Config.Workers.Start = cheat.Start
	}
	return n
}

// adding returns a job of steps times calls kernel calls, and what it must print.
func adding(steps, calls int, pause time.Duration) (client.Request, string) {
	p, prints := meshtest.Adder(steps, calls)
	p.Pause = pause
	return client.Request{Module: p.Wasm(), MaxPrice: meshtest.Price, Retries: 3}, prints
}

// outcomeOf runs a job to its end, and returns its events, what its task printed, and its checks.
func outcomeOf(t *testing.T, c *client.Client, job record.Ref) ([]wire.JobEvent, string, []client.CheckReport) {
	t.Helper()
	all, printed := watchToEnd(t, c, job), ""
	for x, err := range c.Tasks(t.Context(), job) {
		must(t, err)
		if x.Receipt != nil {
			printed = stdoutOf(t, c, x.Receipt)
		}
	}
	return all, printed, orFatal(c.Checks(t.Context(), job))(t).Verdicts
}

func balanceOf(t *testing.T, c *client.Client, id record.NodeID) wire.BalanceReply {
	t.Helper()
	return orFatal(c.Balance(t.Context(), id))(t)
}

func awaitRuling(t *testing.T, c *client.Client, lease record.Ref, within time.Duration) record.Signed[record.Entry] {
	t.Helper()
	for range 20 {
		time.Sleep(within / 20)
		for row, err := range c.Query(t.Context(), wire.QueryRequest{Lease: lease, Kind: record.TypeRuling}) {
			must(t, err)
			return orFatal(row.Open(record.TypeRuling))(t)
		}
	}
	t.Fatal("no ruling")
	return record.Signed[record.Entry]{}
}

func jobInfo(t *testing.T, c *client.Client, job record.Ref) (info wire.JobInfo) {
	t.Helper()
	for i, err := range c.Jobs(t.Context(), wire.JobsRequest{Prefix: job.String()}) {
		must(t, err)
		info = i
	}
	return info
}

// passProbation runs enough small jobs on a provider that the gateway trusts it as a checker.
func passProbation(t *testing.T, c *client.Client, n *meshtest.Node) {
	t.Helper()
	r := steps(1)
	r.Needs.Node = n.Key.ID()
	for range record.ProbationChecks {
		watchToEnd(t, c, submit(t, c, r))
	}
}

// The gateway fails after it has settled a task and before it has checked it. Its standby does not return the result
// unchecked.
func TestStandbyFinishesTheCheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := checkedMesh(t, 3, 2, cpuSeller(1, meshtest.FlipBit(5)), cpuSeller(2, nil))
		m.Gate.Tamper(func(ctx context.Context) (*sandbox.Process, error) {
			time.Sleep(5 * time.Second)
			return worker.InProcess(ctx)
		})
		m.FundedClient()
		time.Sleep(30 * time.Second)
		r, right := adding(2, 100, 0)
		r.Verify = true
		job := submit(t, m.ClientOf(m.Gate), r)
		until(t, m.ClientOf(m.Gate), job, wire.Checking)
		time.Sleep(time.Second)
		m.Gate.Crash()
		_, printed, checks := outcomeOf(t, m.ClientOf(m.Keepers[0]), job)
		if len(checks) != 2 || checks[0].Gateway != m.Keepers[0].Key.ID() || printed != right {
			t.Errorf("printed %.4x after the checks %+v", printed, checks)
		}
		m.Verify()
	})
}

func TestJobsThatNoCheckerMayReadAreUnchecked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := checkedMesh(t, 1, 1, cpuSeller(1, nil))
		c, r := m.FundedClient(), steps(1)
		r.Audit = record.AuditNone
		job := submit(t, c, r)
		if _, _, checks := outcomeOf(t, c, job); len(checks) > 0 || jobInfo(t, c, job).Terms.Check != record.Unchecked {
			t.Errorf("checks: %+v", checks)
		}
		r.Verify = true
		if _, err := c.Submit(t.Context(), r); !wire.Is(err, wire.Invalid) {
			t.Errorf("verify with audit none: %v", err)
		}
	})
}

// A service's requests are part of its trace, also those that never passed through the gateway.
func TestServiceIsCheckedWhenItEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := oneService(t, 0)
		s.call([]byte("first"))
		s.awaitPath("direct")
		for range 3 {
			s.call(noise(20 << 10))
		}
		must(t, s.c.Cancel(t.Context(), s.job))
		time.Sleep(5 * time.Second)
		if _, _, checks := outcomeOf(t, s.c, s.job); len(checks) != 1 || checks[0].Result != record.CheckPassed {
			t.Errorf("checks: %+v", checks)
		}
	})
}
