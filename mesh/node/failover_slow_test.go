//go:build slow

package node_test

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

// Slow: It simulates a task of 200 seconds and two failovers.
func TestJobOutlivesTwoGateways(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cheapest := seller(10, 0)
		cheapest.Config.SaveEvery = 10 * time.Millisecond
		m := meshtest.NewLayout(t, meshtest.Layout{Keepers: 1, Gateways: 3, Separate: true}, cheapest, seller(20, 0))
		c, r := m.FundedClient(), withInput(steps(0), 3<<20)
		r.Module = meshtest.Guest{Steps: 200, Pause: time.Second, Spin: 100_000, Says: "done\n", Saves: true}.Wasm()
		job := submit(t, c, r)
		time.Sleep(70 * time.Second)
		m.Members()[0].Crash()
		time.Sleep(10 * time.Second)
		m.Members()[1].Crash()
		time.Sleep(10 * time.Second)
		// The next provider needs the input and the snapshot from the third gateway.
		m.Sellers[0].Crash()
		settled := first(watchToEnd(t, c, job), wire.Settled)
		if out := stdoutOf(t, c, settled.Receipt); out != "done\n" || settled.Receipt.Value.Before == nil {
			t.Errorf("the output is %q, and the task resumed from %+v", out, settled.Receipt.Value.Before)
		}
		m.Verify()
	})
}

// Slow: It runs a mesh with several gateways for each failure.
func TestLeaseContinuesWhenItsGatewayFails(t *testing.T) {
	for name, fail := range map[string]func(*meshtest.Node){
		"crash":    (*meshtest.Node).Crash,
		"shutdown": (*meshtest.Node).Stop,
		// The gateway still believes that it supervises the lease when it comes back.
		"partition": func(n *meshtest.Node) {
			n.Cut(true)
			time.AfterFunc(12*time.Second, func() { n.Cut(false) })
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := meshtest.NewGateways(t, 3, seller(10, 0), seller(20, 0))
				c := m.FundedClient()
				job := submit(t, c, steps(40))
				until(t, c, job, wire.Progress)
				time.Sleep(5 * time.Second)
				fail(m.Gate)
				all := watchToEnd(t, c, job)
				want := []record.EntryType{record.TypeJob, record.TypeLease, record.TypeAdopt, record.TypeSettle}
				if got := entriesOf(t, c, job); !slices.Equal(got, want) {
					t.Fatalf("the job's entries are %v, want %v", got, want)
				}
				settled := first(all, wire.Settled)
				if out := stdoutOf(t, c, settled.Receipt); out != "done\n" {
					t.Errorf("the output is %q", out)
				}
				paid := account.Price(record.LatestLevel, 20*record.Credit, settled.Receipt.Value.Usage.Work)
				checkBalances(t, m, c, paid, map[*meshtest.Node]record.Amount{m.Sellers[0]: paid})
				m.Verify()
			})
		})
	}
}

// A gateway must take a funded tenant's jobs right after the keeper that streams the log to it has crashed. A gateway
// leaves a keeper only when the stream fails, so crashing each keeper in turn is certain to hit that one.
//
// Slow: It simulates the timeouts of a mesh with several keepers.
func TestGatewayOutlivesTheKeeperThatItFollows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.NewLayout(t, meshtest.Layout{Keepers: 3, Gateways: 2, Separate: true}, seller(10, 0))
		m.FundedClient()
		second, keepers := m.Keepers[0], m.Keepers[1:]
		second.Stop()
		second.Start()
		c := m.ClientOf(second)
		for i, keeper := range keepers {
			time.Sleep(10 * time.Second)
			orFatal(c.Deposit(t.Context(), c.ID(), record.Credit, fmt.Sprint("deposit ", i)))(t)
			keeper.Crash()
			if i == 0 {
				m.Gate.Crash()
			}
			begin := time.Now()
			for range 3 {
				succeed(t, c, submit(t, c, steps(1)), 1)
			}
			// QUIC alone would need 30 seconds to notice the crash.
			if took := time.Since(begin); took > 20*time.Second {
				t.Errorf("three jobs took %v after the crash of keeper %d", took, i)
			}
			keeper.Restart()
		}
		m.Verify()
	})
}

// Slow: its simulation of a whole mesh takes about a second or more.
func TestEveryGatewayServesAFinishedJob(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		// With five gateways, the last two hold no copy of the job.
		m := meshtest.NewLayout(t, meshtest.Layout{Keepers: 1, Gateways: 5, Separate: true}, seller(10, 0))
		c, r := m.FundedClient(), steps(1)
		r.Name, r.Labels = "named", map[string]string{"team": "a"}
		job := submit(t, c, r)
		watchToEnd(t, c, job)
		watchToEnd(t, c, submit(t, c, steps(1)))
		time.Sleep(time.Second)
		m.Gate.Crash()
		m.Sellers[0].Crash()
		for _, g := range m.Members()[1:5] {
			c := m.ClientOf(g)
			var names []string
			for info, err := range c.Jobs(t.Context(), wire.JobsRequest{Labels: r.Labels}) {
				must(t, err)
				names = append(names, info.Name)
			}
			if !slices.Equal(names, []string{"named"}) {
				t.Errorf("the jobs with the label are %q", names)
			}
			for task, err := range c.Tasks(t.Context(), job) {
				must(t, err)
				if stdoutOf(t, c, task.Receipt) != "done\n" {
					t.Error("wrong output")
				}
			}
			for _, err := range m.Client(meshtest.NewKey(t)).Tasks(t.Context(), job) {
				if !wire.Is(err, wire.Denied) {
					t.Errorf("a stranger listed the tasks: %v", err)
				}
			}
		}
	})
}

// The job has no standby, so only its own gateway has the outputs.
//
// Slow: its simulation of a whole mesh takes about a second or more.
func TestOutputIsReadFromAGatewayThatRestarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.NewGateways(t, 2, seller(10, 0))
		c := m.FundedClient()
		s := orFatal(c.Prepare(t.Context(), steps(1)))(t)
		s.Job.Value.Standbys = nil
		s.Job = orFatal(record.Sign(m.Tenant, s.Job.Value))(t)
		settled := first(watchToEnd(t, c, orFatal(c.Send(t.Context(), s))(t).Job), wire.Settled)
		time.Sleep(time.Second)
		m.Gate.Crash()
		output := make(chan string)
		go func() { output <- stdoutOf(t, c, settled.Receipt) }()
		time.Sleep(3 * time.Second)
		m.Gate.Restart()
		if out := <-output; out != "done\n" {
			t.Errorf("the output is %q", out)
		}
	})
}

// Slow: it simulates a whole mesh.
func TestEveryGatewayWatchesAndCancelsARunningJob(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.NewLayout(t, meshtest.Layout{Keepers: 1, Gateways: 4, Separate: true}, seller(10, 0))
		c := m.FundedClient()
		for _, g := range m.Members()[1:4] {
			job, other := submit(t, c, steps(600)), m.ClientOf(g)
			until(t, other, job, wire.Progress)
			must(t, other.Cancel(t.Context(), job))
			if end := first(watchToEnd(t, other, job), wire.Ended); end.Reason != record.ByTenant {
				t.Errorf("the job ended with %+v", end)
			}
		}
	})
}

// A gateway forgets its providers when it restarts, and an upgrade must not overlook them.
//
// Slow: it simulates a whole mesh.
func TestRestartedGatewayListsAllReleasesOrCountsAsSilent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.NewLayout(t, meshtest.Layout{Keepers: 3, Gateways: 1}, seller(10, 0))
		levelOf := func(role string) record.Level {
			c := m.Client(orFatal(identity.New())(t)) // As in a command, it has no connection from before the restart.
			for _, r := range c.Releases(t.Context()) {
				if slices.Contains(r.Roles, role) {
					return r.Supports
				}
			}
			return 0
		}
		time.Sleep(time.Second) // The provider advertises.
		m.Gate.Stop()
		m.Gate.Restart()
		if level := levelOf("provider"); level != record.LatestLevel {
			t.Errorf("after the gateway's restart, the provider supports level %d", level)
		}
		m.Gate.Stop()
		m.Gate.Restart()
		time.AfterFunc(5*time.Second, m.Gate.Stop)
		if level := levelOf("gateway"); level != 0 {
			t.Errorf("a gateway that stopped before it had listed its providers supports level %d", level)
		}
	})
}
