package node_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

// auditResult waits until a job's only task has been audited, and returns the result.
func auditResult(t *testing.T, c *client.Client, job record.Ref) string {
	t.Helper()
	for range 60 {
		for x, err := range c.Tasks(t.Context(), job) {
			if err != nil {
				t.Fatal(err)
			}
			if x.Audit != "" {
				return x.Audit
			}
		}
		time.Sleep(time.Second)
	}
	t.Fatal("the task was never audited")
	return ""
}

// An audit catches a provider that bills for a thousand times more fuel than its guest used. The cheating provider
// gets no more tasks, although it is the cheapest. An honest provider passes its audit.
func TestAuditSuspendsOverbillingProvider(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		liar, honest := seller(10, 0), seller(20, 0)
		liar.Config.Workers.Start = inflatingWorker
		m := meshtest.New(t, liar, honest)
		m.Gate.Stop()
		m.Gate.Config.Auditor = true
		m.Gate.Start()
		c := m.FundedClient()
		r := steps(2)
		r.Record = true
		for _, want := range []struct {
			node *meshtest.Node
			says string
		}{{liar, "the receipt is false: usage: fuel is "}, {honest, "the replay matches"}} {
			// Without a check, only the audit can find the false receipt.
			job := orFatal(c.Send(t.Context(), prepareWithMode(t, m, c, r, record.Unchecked)))(t).Job
			settled := first(until(t, c, job, wire.Ended), wire.Settled)
			if said := auditResult(t, c, job); settled.Node != want.node.Key.ID() ||
				!strings.HasPrefix(said, want.says) {
				t.Errorf("by %s: %s; want %q of %s", settled.Node.Short(), said, want.says, want.node.Key.ID().Short())
			}
		}
		m.Verify()
	})
}
