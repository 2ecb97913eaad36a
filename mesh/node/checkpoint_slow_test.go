//go:build slow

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
)

// Slow: It simulates long steps.
func TestSlowStepIsSavedBeforeTheJobEnds(t *testing.T) {
	const step = 3 * time.Minute
	for name, end := range map[string]func(*client.Client, context.Context, record.Ref) error{
		"stop":   (*client.Client).Stop,
		"cancel": (*client.Client).CancelAfterStep,
		"cancel from a client that leaves": func(c *client.Client, ctx context.Context, job record.Ref) error {
			ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
			defer cancel()
			_ = c.CancelAfterStep(ctx, job)
			return nil
		},
		"timeout": func(*client.Client, context.Context, record.Ref) error { return nil },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := meshtest.New(t, seller(10, 0))
				c := m.FundedClient()
				r := reportingSteps(10, step)
				if name == "timeout" {
					r.Limits.Wall = uint64((step + 10*time.Second).Milliseconds())
				}
				job := submit(t, c, r)
				time.Sleep(step + 10*time.Second)
				must(t, end(c, t.Context(), job))
				receipt := first(until(t, c, job, wire.Ended), wire.Settled).Receipt.Value
				info := infoOf(t, c, job)
				last := orFatal(c.Checkpoints(t.Context(), info))(t)[0]
				if last.Used.Work != receipt.Usage.Work || info.Spent == 0 || info.Stopped() != (name == "stop") {
					t.Errorf("the checkpoint has %+v, and the receipt %+v; %+v", last.Used, receipt.Usage, info)
				}
				m.Verify()
			})
		})
	}
}
