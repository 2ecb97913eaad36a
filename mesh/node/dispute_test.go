package node_test

import (
	"testing"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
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
