package cmd

import (
	"context"
	"fmt"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/jobspec"
	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/wire"
)

const (
	// cancelWait is how long `job cancel` and `job stop` wait for the job to end before they print its current state.
	cancelWait = 15 * time.Second
	// lastSaveWait replaces cancelWait while a task is still running, because it may be uploading its last snapshot.
	lastSaveWait = 10 * time.Minute
)

func (t commands) jobCancelCommand() *cli.Command {
	return &cli.Command{Name: "cancel", Usage: "Cancel a job; work already done is still charged", ArgsUsage: "JOB",
		Description: "meshctl job cancel j-5wq2k7rn",
		Flags: []cli.Flag{&cli.BoolFlag{Name: "now",
			Usage: "Give the tasks only 15 s to save their last steps; the work is charged even if they fail to"}},
		Action: term.WithOperands(1, 1, func(c *cli.Context, args []string) error {
			prefix, err := jobspec.JobPrefix(args[0])
			if err != nil {
				return err
			}
			return localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) error {
				info, err := t.cancelThroughGateway(ctx, cl, prefix, c.Bool("now"))
				if wire.Is(err, wire.Unavailable) && len(cl.Mesh().Value.Keepers)+len(cl.Mesh().Value.Gateways) > 2 {
					info, err = t.reclaim(ctx, cl, prefix)
				}
				if err != nil {
					return err
				}
				return term.Show(t.Terminal, c, viewJob(ctx, cl, info), jobColumns[:])
			})
		})}
}

// jobStop ends a job after its current step, so that it counts as a success, and prints the job. It refuses a running
// job with --verify, because that check does not cover the outputs of a checkpoint.
func (t commands) jobStop(ctx context.Context, c *cli.Context, cl *client.Client, info wire.JobInfo) (err error) {
	id := info.Job.JobID()
	if info.Ended == 0 && info.Terms.Check == record.CheckAll {
		return term.Usage("meshctl job cancel "+id+", then meshctl job result "+id+" --latest --unverified",
			"job stop: %s was submitted with --verify, which does not cover the outputs of a checkpoint", id)
	}
	if info.Ended == 0 {
		if err := t.endJob(ctx, info.Job, cl.Stop); err != nil {
			return err
		}
		if info, err = awaitTasks(ctx, cl, info); err != nil {
			return err
		}
	}
	return term.Show(t.Terminal, c, viewJob(ctx, cl, info), jobColumns[:])
}

// cancelThroughGateway cancels a job and waits for its tasks.
func (t commands) cancelThroughGateway(
	ctx context.Context, cl *client.Client, prefix string, now bool,
) (wire.JobInfo, error) {
	info, err := jobspec.FindJob(ctx, cl, prefix)
	if err != nil {
		return info, err
	}
	cancel := cl.CancelAfterStep
	if now {
		cancel = cl.Cancel
	}
	if err := t.endJob(ctx, info.Job, cancel); err != nil {
		return info, err
	}
	return awaitTasks(ctx, cl, info)
}

// endJob calls end, and explains the wait if that is long.
func (t commands) endJob(ctx context.Context, job record.Ref, end func(context.Context, record.Ref) error) error {
	ended := make(chan error, 1)
	go func() { ended <- end(ctx, job) }()
	select {
	case err := <-ended:
		return err
	case <-time.After(cancelWait):
		t.State("waiting", "the tasks are saving their last steps · give them up with: meshctl job cancel --now "+
			job.JobID())
		return <-ended
	}
}

// awaitTasks waits until the tasks of a cancelled job have stopped and been paid for. In single-node mode the node may
// be running inside this process, and exiting sooner would interrupt it.
func awaitTasks(ctx context.Context, cl *client.Client, info wire.JobInfo) (_ wire.JobInfo, err error) {
	for range lastSaveWait / cancelWait {
		if info, err = awaitEnd(ctx, cl, info); err != nil || info.Running == 0 {
			break
		}
	}
	return info, err
}

// awaitEnd waits up to cancelWait for a job to end. It returns Unavailable if no gateway supervises the job at the end
// of the wait.
func awaitEnd(ctx context.Context, cl *client.Client, info wire.JobInfo) (wire.JobInfo, error) {
	wait, cancel := context.WithTimeout(ctx, cancelWait)
	defer cancel()
	var orphaned error
	for again := true; again; again = orphaned != nil && delay.Sleep(wait, rewatchDelay) {
		for _, err := range cl.Watch(wait, info.Job, false) {
			if wait.Err() != nil {
				break
			}
			orphaned = nil
			if wire.Is(err, wire.Unavailable) {
				orphaned = err
			}
		}
	}
	if orphaned != nil {
		return info, orphaned
	}
	return jobOf(ctx, cl, info.Job)
}

// reclaim cancels a job and refunds its escrow without a gateway.
func (t commands) reclaim(ctx context.Context, cl *client.Client, prefix string) (wire.JobInfo, error) {
	job, err := jobspec.FindJobIn(cl.Query(ctx, wire.QueryRequest{Account: cl.ID(), Kind: record.TypeJob}), prefix)
	if err != nil {
		return wire.JobInfo{}, err
	}
	t.State("cancel", "the job's gateways do not respond; ending it through the keepers")
	scr := &term.Screen{T: t.Terminal}
	defer scr.Close()
	grace := account.CancelGrace.Duration()
	return cl.Reclaim(ctx, job, func(left time.Duration) {
		scr.At("cancel", uint64((grace - min(left, grace)).Seconds()), uint64(grace.Seconds()),
			fmt.Sprintf("providers have %v to report their work", left.Round(time.Second)))
	})
}
