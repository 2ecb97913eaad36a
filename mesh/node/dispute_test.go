package node_test

import (
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

// awaitVerdict waits until a lease's dispute is resolved, and returns the verdict and the number of approving
// keepers.
func awaitVerdict(t *testing.T, c *client.Client, lease record.Ref) (record.Verdict, int) {
	t.Helper()
	for range 500 {
		for row, err := range c.Query(t.Context(), wire.QueryRequest{Lease: lease, Kind: record.TypeResolve}) {
			if err != nil {
				t.Fatal(err)
			}
			e, err := record.Open[record.Entry](row.Entry)
			if err != nil {
				t.Fatal(err)
			}
			return e.Value.Resolve.Verdict, len(e.Value.Approvals)
		}
		time.Sleep(10 * time.Second)
	}
	t.Fatal("the dispute was never resolved")
	return 0, 0
}

// runAuditable runs a task on the given provider and allows the given keepers to audit it. If no keepers are given,
// any keeper may audit it.
func runAuditable(t *testing.T, c *client.Client, by *meshtest.Node, auditors ...record.NodeID) record.Receipt {
	t.Helper()
	r := steps(2)
	r.Audit, r.Auditors = record.AuditAny, auditors
	e := first(until(t, c, submit(t, c, r), wire.Ended), wire.Settled)
	if e.Receipt == nil || e.Receipt.By() != by.Key.ID() {
		t.Fatalf("another provider has run it: %+v", e)
	}
	return e.Receipt.Value
}

// The challenge helper disputes the payment for a lease on behalf of the tenant. The provider has 61 minutes to
// answer.
func challenge(t *testing.T, c *client.Client, lease record.Ref) {
	t.Helper()
	_, err := c.Append(t.Context(), record.Entry{Kind: record.TypeChallenge, Idem: lease,
		Challenge: &record.Challenge{Lease: lease, Deadline: record.At(time.Now().Add(61 * time.Minute))}})
	if err != nil {
		t.Fatal(err)
	}
}

// A provider that does not answer a challenge loses the dispute by default. No keeper has to approve that verdict.
func TestUnansweredChallengeIsUpheld(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		silent := seller(10, 0)
		m := meshtest.New(t, silent)
		m.Gate.Stop()
		m.Gate.Config.Auditor = true
		m.Gate.Start()
		c := m.FundedClient()
		r := runAuditable(t, c, silent)
		silent.Stop()
		challenge(t, c, r.Lease)
		if v, n := awaitVerdict(t, c, r.Lease); v != record.Upheld || n != 0 {
			t.Errorf("got %v by %d keepers, want upheld by 0", v, n)
		}
		checkBalances(t, m, c, 0, nil)
		m.Verify()
	})
}
