//go:build slow

package node_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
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
