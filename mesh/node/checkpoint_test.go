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
)

const reportedLine = "ab\n"

// reportingSteps returns a job of a step module that prints a line and two metrics after each pause.
func reportingSteps(n int, pause time.Duration) client.Request {
	r := steps(n)
	r.Module = meshtest.Guest{
		Steps: n, Pause: pause, Spin: 1_000_000, Says: reportedLine, Saves: true, Reports: true,
	}.Wasm()
	return r
}

func infoOf(t *testing.T, c *client.Client, job record.Ref) wire.JobInfo {
	t.Helper()
	for info, err := range c.Jobs(t.Context(), wire.JobsRequest{Prefix: job.String()}) {
		must(t, err)
		return info
	}
	t.Fatal("the job is not listed")
	return wire.JobInfo{}
}

func TestStoppedJobKeepsItsLastStepThroughARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.New(t, seller(10, 0))
		c := m.FundedClient()
		job := submit(t, c, reportingSteps(1000, time.Second))
		until(t, c, job, wire.Leased)
		time.Sleep(5500 * time.Millisecond)
		must(t, c.Stop(t.Context(), job))
		all, _, checks := outcomeOf(t, c, job)
		if len(checks) != 1 || checks[0].Result != record.CheckPassed {
			t.Errorf("the checks are %+v", checks)
		}
		time.Sleep(2 * time.Minute) // The gateway sweeps the records of ended jobs.
		m.Gate.Stop()
		m.Gate.Start()
		time.Sleep(2 * time.Minute)
		info, billed := infoOf(t, c, job), first(all, wire.Settled).Receipt.Value.Usage
		last := orFatal(c.Checkpoints(t.Context(), info))(t)[0]
		if !info.Stopped() || billed.Work == 0 || last.Used.Work != billed.Work {
			t.Errorf("stopped: %v; the checkpoint has %+v, and the receipt %+v", info.Stopped(), last.Used, billed)
		}
		must(t, c.Read(t.Context(), last.Blob, 0, new(strings.Builder), nil))
		stranger := m.Client(meshtest.NewKey(t))
		if _, err := stranger.Checkpoints(t.Context(), info); !wire.Is(err, wire.Denied) {
			t.Errorf("a stranger lists the checkpoints: %v", err)
		}
		if err := stranger.Read(t.Context(), last.Blob, 0, new(strings.Builder), nil); !wire.Is(err, wire.Denied) {
			t.Errorf("a stranger reads the checkpoint: %v", err)
		}
		m.Verify()
	})
}

func TestJobStoppedBeforeItStartsHasNoCheckpoint(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.New(t)
		c := m.FundedClient()
		job := submit(t, c, reportingSteps(10, time.Second))
		must(t, c.Stop(t.Context(), job))
		until(t, c, job, wire.Ended)
		must(t, c.Stop(t.Context(), job))
		info := infoOf(t, c, job)
		if all := orFatal(c.Checkpoints(t.Context(), info))(t); !info.Stopped() || len(all) > 0 || info.Spent > 0 {
			t.Errorf("%+v has the checkpoints %v", info, all)
		}
	})
}

func TestTaskResumesIfItsCancellationIsLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.New(t, seller(10, 0))
		c := m.FundedClient()
		job := submit(t, c, reportingSteps(4, 20*time.Second))
		time.Sleep(25 * time.Second)
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		if err := c.Stop(ctx, job); err == nil {
			t.Fatal("the stop was acknowledged before the step had ended")
		}
		m.Gate.Crash()
		m.Gate.Restart()
		if e := first(watchToEnd(t, m.Client(m.Tenant), job), wire.Ended); e.Reason != record.Finished {
			t.Errorf("ended %v, %v", e.Reason, e.Err)
		}
		m.Verify()
	})
}

// TestLongStepDoesNotDelayTheReceipt guards the provider's pay, which the tenant may cut 30 s after a cancellation.
func TestLongStepDoesNotDelayTheReceipt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.New(t, seller(10, 0))
		c := m.FundedClient()
		job := submit(t, c, reportingSteps(10, 2*time.Minute))
		until(t, c, job, wire.Progress)
		time.Sleep(time.Second)
		must(t, c.Cancel(t.Context(), job))
		cancelled := record.At(time.Now())
		settled := first(until(t, c, job, wire.Ended), wire.Settled)
		if settled.Price == 0 || settled.Time > cancelled+20_000 || infoOf(t, c, job).Stopped() {
			t.Errorf("settled for %v, %d ms after the cancellation", settled.Price, settled.Time-cancelled)
		}
		m.Verify()
	})
}

// printedSoFar watches a job for a moment, and fails unless its stdout arrives in order from the first byte.
func printedSoFar(t *testing.T, c *client.Client, job record.Ref) (stdout string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
	defer cancel()
	for e := range c.Watch(ctx, job, true) {
		if e.Stream != wire.Stdout {
			continue
		}
		if e.Offset != uint64(len(stdout)) {
			t.Fatalf("got stdout at %d after %d bytes", e.Offset, len(stdout))
		}
		stdout += string(e.Data)
	}
	return stdout
}

func TestEveryMetricOfAStepIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.New(t, seller(10, 0))
		c := m.FundedClient()
		job := submit(t, c, reportingSteps(1000, time.Second))
		time.Sleep(20 * time.Second)
		all := orFatal(c.Metrics(t.Context(), job, 0))(t)
		if len(all) != 2 || all[0].Name != "a" || all[1].Name != "ab" {
			t.Fatalf("got %+v", all)
		}
		for _, s := range all {
			if len(s.Points) < 10 || s.Points[9] != (wire.Point{Step: 10, Value: 10}) {
				t.Errorf("got %+v", s)
			}
		}
	})
}
