package collector

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/provider/internal/env"
	"idlemesh/mesh/provider/internal/envtest"
	"idlemesh/mesh/provider/internal/lease"
	"idlemesh/mesh/wire"
)

// A provider abandons a task if the keepers report that the task's lease is not in the ledger. If the keepers are
// unreachable, the task continues. The lease of a very short task is never checked.
func TestRunWithUnloggedLeaseIsAbandoned(t *testing.T) {
	for name, tc := range map[string]struct {
		answer error
		runs   time.Duration
		want   error
	}{
		"lease not in the ledger":   {nil, time.Hour, lease.ErrNotLogged},
		"keepers are silent":        {wire.Refuse(wire.Unavailable, "away"), time.Hour, nil},
		"run ends before the check": {nil, 900 * time.Millisecond, nil},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				asked := 0
				keepers := func(m *wire.Mux, _ record.NodeID) { // Every query returns no rows.
					wire.HandleStream(m, wire.Query,
						func(context.Context, wire.Caller, wire.QueryRequest, func(wire.Row) error) error {
							asked++
							return tc.answer
						})
				}
				member := []record.Member{{}}
				file := envtest.Signed(t, record.Mesh{Name: "x", Keepers: member, Gateways: member})
				e := envtest.New(t, func(c *env.Config) { c.Open, c.File, c.MeshFile = envtest.Peer(keepers), file, file.Value })
				c := New(e)
				ctx, cancel := context.WithCancelCause(t.Context())
				defer cancel(nil)
				terms := lease.Terms{Signed: envtest.Signed(t, record.Lease{Bid: envtest.Signed(t, record.Bid{})})}
				l := lease.New(terms, e.Key, lease.Supervisor{}, cancel)
				begin := time.Now()
				_, err := c.RunChecked(ctx, l, func(ctx context.Context, _ *lease.Lease) (wire.LeaseEvent, error) {
					select {
					case <-ctx.Done():
						return wire.LeaseEvent{}, context.Cause(ctx)
					case <-time.After(tc.runs):
						return wire.LeaseEvent{}, nil
					}
				})
				if !errors.Is(err, tc.want) || err != nil && time.Since(begin) > 2*leaseTimeout {
					t.Errorf("ended with %v after %v", err, time.Since(begin))
				}
				if (asked == 0) != (tc.runs < leaseCheckDelay) {
					t.Errorf("the keepers were asked %d times", asked)
				}
			})
		})
	}
}
