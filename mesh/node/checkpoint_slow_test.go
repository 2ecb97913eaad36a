//go:build slow

package node_test

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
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

// Slow: its simulation of a whole mesh takes about a second or more.
func TestLateWatcherGetsStdoutFromTheStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.New(t, seller(10, 0), seller(20, 0))
		c := m.FundedClient()
		job := submit(t, c, reportingSteps(1000, time.Second))
		had := 0
		restartGateway := func() {
			m.Gate.Stop()
			m.Gate.Start()
		}
		for i, event := range []func(){func() {}, restartGateway, m.Sellers[0].Stop} {
			event()
			time.Sleep(30 * time.Second)
			stdout := printedSoFar(t, c, job)
			lines := strings.Count(stdout, reportedLine)
			if lines < had+10 || stdout != strings.Repeat(reportedLine, lines) {
				t.Errorf("watcher %d got %q after %d lines", i, stdout, had)
			}
			had = lines
		}
	})
}

// TestJobOutOfBudgetIsSavedWhereItPauses lets the pause run out, after which the task is over its limit.
//
// Slow: its simulation of a whole mesh takes about a second or more.
func TestJobOutOfBudgetIsSavedWhereItPauses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		// The budget runs out because the worker inflates its reports, though not its result.
		m := meshtest.New(t, reporting(t, seller(10, 0), func(u *sandbox.Usage) { u.Work = u.Wall * 10e6 }))
		c := m.FundedClient()
		r := reportingSteps(1000, 300*time.Millisecond)
		r.MaxTotal = record.Credit / 5
		job := submit(t, c, r)
		until(t, c, job, wire.Paused)
		time.Sleep(10 * time.Second)
		paused := orFatal(c.Checkpoints(t.Context(), infoOf(t, c, job)))(t)[0]
		receipt := first(until(t, c, job, wire.Ended), wire.Settled).Receipt.Value
		last := orFatal(c.Checkpoints(t.Context(), infoOf(t, c, job)))(t)[0]
		if receipt.End != record.OverLimit || last.Blob.Ref != paused.Blob.Ref || last.Used.Work != receipt.Usage.Work {
			t.Errorf("the task ended as %v after %v, and its checkpoint has %v",
				receipt.End, receipt.Usage.Work, last.Used.Work)
		}
		m.Verify()
	})
}
