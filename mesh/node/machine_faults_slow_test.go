//go:build slow

package node_test

import (
	"context"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
	"idlemesh/sandbox/worker"
)

// Slow: It simulates the timeouts of a mesh with several gateways.
func TestJobMovesToTheGatewayThatItsProviderReaches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.NewGateways(t, 2, seller(10, 0))
		m.FundedClient()
		c, p := m.ClientOf(m.Gate), m.Sellers[0]
		running := submit(t, c, steps(20))
		until(t, c, running, wire.Progress)
		m.Sever(p, m.Gate)
		wantDone(t, c, running)
		time.Sleep(time.Minute)
		if problem := wantProblem(t, p, wire.ProblemUnreachable, m.Gate.ID().Short()); problem.Blocking {
			t.Errorf("the provider still reaches a gateway, but reports %+v", problem)
		}
		wantDone(t, c, submit(t, c, withInput(steps(1), 2_000_000)))
		if q := orFatal(m.Client(m.Tenant).Quote(t.Context(), steps(1)))(t); q.Err != nil {
			t.Errorf("quote: %v", q.Err)
		}

		impossible := steps(1)
		impossible.MaxPrice = 1
		job := submit(t, c, impossible)
		if end := first(watchToEnd(t, c, job), wire.Ended); !wire.Is(end.Err, wire.NoMatch) ||
			slices.Contains(entriesOf(t, c, job), record.TypeAdopt) {
			t.Errorf("a job that no gateway can run ended with %v after %v", end.Err, entriesOf(t, c, job))
		}

		m.Filter(nil)
		time.Sleep(20 * time.Second)
		wantNoProblems(t, p)
		m.Verify()
	})
}

// Each member's disk fills in turn, so the fault hits the raft leader as well as the tenant's gateway.
//
// Slow: its simulation of a whole mesh takes about a second or more.
func TestJobsContinueWhileAMembersDiskIsFull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.NewGateways(t, 2, seller(10, 0))
		c := m.FundedClient()
		for i, n := range m.Members() {
			running := submit(t, c, steps(4))
			until(t, c, running, wire.Progress)
			n.FillDisk(true)
			wantDone(t, c, submit(t, c, withInput(steps(1), 100_000+i)))
			wantDone(t, c, running)
			if p := wantProblem(t, n, wire.ProblemDiskFull, n.Config.Dir); !p.Blocking {
				t.Errorf("the node counts as ready: %+v", p)
			}
			fresh := m.Client(m.Tenant)
			must(t, fresh.Connect(t.Context()))
			if fresh.Gateway() == n.ID() {
				t.Error("a new client chose the full gateway")
			}
			n.FillDisk(false)
			time.Sleep(12 * time.Second)
			wantNoProblems(t, m.Members()...)
		}
		m.Verify()
	})
}

// Slow: its simulation of a whole mesh takes about a second or more.
func TestSecondProviderWithAKeyWaitsForTheFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.NewGateways(t, 2, seller(10, 0))
		c, original := m.FundedClient(), m.Sellers[0]
		running := submit(t, c, steps(15))
		until(t, c, running, wire.Progress)
		twin := m.AddTwin(original)
		for _, job := range []record.Ref{running, submit(t, c, steps(3)), submit(t, c, steps(25))} {
			if lost := first(wantDone(t, c, job), wire.Lost); lost.Kind == wire.Lost {
				t.Errorf("a lease was lost: %+v", lost)
			}
		}
		wantProblem(t, twin, wire.ProblemDuplicateKey, original.Addr().String())
		wantNoProblems(t, original)
		original.Crash()
		time.Sleep(5 * time.Second)
		wantNoProblems(t, twin)
		wantDone(t, c, submit(t, c, steps(1)))
		m.Verify()
	})
}

// With more than three gateways, the provider's adverts still arrive by way of the others.
//
// Slow: its simulation of a whole mesh takes about a second or more.
func TestJobMovesWhenItsProviderCannotDialBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.NewLayout(t, meshtest.Layout{Keepers: 1, Gateways: 4, Separate: true}, seller(10, 0))
		m.FundedClient()
		m.Sever(m.Sellers[0], m.Gate)
		time.Sleep(40 * time.Second)
		c := m.ClientOf(m.Gate)
		for range 2 {
			r := steps(1)
			r.Retries = 1
			wantDone(t, c, submit(t, c, r))
		}
		m.Verify()
	})
}

// Slow: its simulation of a whole mesh takes about a second or more.
func TestSecondMemberWithAKeyRunsNoRole(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.NewLayout(t, meshtest.Layout{Keepers: 3, Gateways: 2, Separate: true}, seller(10, 0))
		c, keeper := m.FundedClient(), m.Members()[2]
		running := submit(t, c, steps(15))
		gatewayTwin, keeperTwin := m.AddTwin(m.Gate), m.AddTwin(keeper)
		wantDone(t, c, running)
		if slices.Contains(entriesOf(t, c, running), record.TypeAdopt) {
			t.Error("the second node disturbed the job")
		}
		wantProblem(t, gatewayTwin, wire.ProblemDuplicateKey, m.Gate.Addr().String())
		wantNoProblems(t, m.Members()...)
		m.Gate.Stop()
		keeper.Stop()
		time.Sleep(35 * time.Second)
		wantNoProblems(t, gatewayTwin)
		wantProblem(t, keeperTwin, wire.ProblemDuplicateKey, "until it is restarted")
		gatewayTwin.Stop()
		m.Gate.Start()
		keeper.Start()
		wantDone(t, c, submit(t, c, steps(1)))
		m.Verify()
	})
}

// Slow: its simulation of a whole mesh takes about a second or more.
func TestJobMovesWhenItsGatewayCannotStoreIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.NewGateways(t, 2, seller(10, 0))
		c := m.FundedClient()
		r := steps(1)
		r.Args = []string{strings.Repeat("x", 40_000)} // A body of this size needs a file of its own.
		signed := orFatal(c.Prepare(t.Context(), r))(t)
		repair := breakBlobStore(t, m.Gate)
		job := orFatal(c.Send(t.Context(), signed))(t).Job
		wantDone(t, c, job)
		if !slices.Contains(entriesOf(t, c, job), record.TypeAdopt) {
			t.Error("the job stayed on the gateway that could not store it")
		}
		wantProblem(t, m.Gate, wire.ProblemIO, m.Gate.Config.Dir)
		wantDone(t, c, submit(t, c, withInput(steps(1), 100_000)))
		repair()
		time.Sleep(2 * time.Second)
		wantNoProblems(t, m.Gate)
		c = m.ClientOf(m.Gate)
		wantDone(t, c, submit(t, c, withInput(steps(1), 200_000)))
		m.Verify()
	})
}

// Slow: it simulates a whole mesh.
func TestProviderSellsNothingWhileItsDiskIsUnusable(t *testing.T) {
	for kind, fail := range map[wire.ProblemKind]func(*testing.T, *meshtest.Node) (repair func()){
		wire.ProblemIO: breakBlobStore,
		wire.ProblemDiskFull: func(_ *testing.T, n *meshtest.Node) func() {
			n.FillDisk(true)
			return func() { n.FillDisk(false) }
		},
	} {
		t.Run(string(kind), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := meshtest.New(t, seller(10, 0), seller(20, 0))
				c, cheap := m.FundedClient(), m.Sellers[0]
				repair := fail(t, cheap)
				if first(wantDone(t, c, submit(t, c, withInput(steps(1), 100_000))), wire.Settled).Node == cheap.ID() {
					t.Error("the provider ran a task without a disk")
				}
				wantProblem(t, cheap, kind, cheap.Config.Dir)
				if lost := first(wantDone(t, c, submit(t, c, steps(1))), wire.Lost); lost.Kind == wire.Lost {
					t.Error("the provider still takes tasks")
				}
				repair()
				time.Sleep(15 * time.Second)
				wantNoProblems(t, cheap)
				r := withInput(steps(1), 100_000)
				r.Needs.Node = cheap.ID()
				wantDone(t, c, submit(t, c, r))
			})
		})
	}
}

// The cheapest provider's workers are killed, as by the OOM killer.
//
// Slow: it simulates a whole mesh.
func TestProviderThatLosesEveryTaskStopsWinning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var workers sync.Map
		broken := seller(10, 0)
		broken.Config.Workers.Start = func(ctx context.Context) (*sandbox.Process, error) {
			p, err := worker.InProcess(ctx)
			workers.Store(p, nil)
			return p, err
		}
		m := meshtest.New(t, broken, seller(20, 0))
		c, won := m.FundedClient(), 0
		const jobs = 12
		for range jobs {
			job := submit(t, c, steps(2))
			time.Sleep(time.Second)
			for p := range workers.Range {
				_ = p.(*sandbox.Process).Kill()
			}
			if first(wantDone(t, c, job), wire.Leased).Node == broken.ID() {
				won++
			}
		}
		if won == 0 || won > jobs/3 {
			t.Errorf("the broken provider won %d of %d jobs", won, jobs)
		}
		m.Verify()
	})
}
