package cmd

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/checkpoint"
	"idlemesh/mesh/client"
	"idlemesh/sandbox"
)

// hasOwnResult reports whether a task's module has ended by itself, so that its outputs are newer than any checkpoint.
// A module that failed without writing a file has left nothing that could replace one.
func (x taskOutcome) hasOwnResult() bool {
	r := x.Receipt
	return r != nil && r.Value.End == record.Exited && (r.Value.Exit == 0 || len(x.manifest.Outputs) > 0)
}

// hasOutputs reports whether a task has anything to show for `job result --latest`.
func (x taskOutcome) hasOutputs() bool {
	if x.exported || len(x.manifest.Outputs) > 0 {
		return true
	}
	return x.Receipt != nil && (x.Receipt.Value.End == record.Exited || x.Receipt.Value.End == record.Trapped)
}

// checkpoints returns the latest snapshots of the tasks that have no result of their own, by shard.
func (o outcome) checkpoints(ctx context.Context, cl *client.Client) (all map[uint32]record.Snapshot, err error) {
	if !slices.ContainsFunc(o.tasks, func(x taskOutcome) bool { return !x.hasOwnResult() && !x.exported }) {
		return nil, nil
	}
	err = client.Retry(ctx, func() (err error) {
		all, err = cl.Checkpoints(ctx, o.info)
		return err
	})
	onlyFirst := cl.IsElasticPool(ctx, o.info.Terms) // The other ranks hold copies of its state.
	for _, x := range o.tasks {
		if x.hasOwnResult() || x.exported || onlyFirst && x.Shard > 0 {
			delete(all, x.Shard)
		}
	}
	return all, err
}

// exportCheckpoints gives the tasks that have no result of their own the outputs of their checkpoints. The caller must
// call discard when it has read them, even after an error.
func (t commands) exportCheckpoints(
	ctx context.Context, c *cli.Context, cl *client.Client, o outcome,
) (discard func(), _ error) {
	discard = func() {
		for _, x := range o.tasks {
			if x.exported {
				_ = checkpoint.Discard(cl, x.manifest) // The cache evicts them later.
			}
		}
	}
	all, err := o.checkpoints(ctx, cl)
	if err != nil || len(all) == 0 {
		return discard, err
	}
	cache, release := dryRunCache(c)
	defer release()
	return discard, withPool(ctx, true, cache, func(ctx context.Context, pool *sandbox.Pool) error {
		for i := range o.tasks {
			x := &o.tasks[i]
			s, ok := all[x.Shard]
			if !ok {
				continue
			}
			scr := term.NewScreen(t.Terminal)
			m, err := checkpoint.Export(ctx, cl, pool, o.info, x.Shard, s, func(n int64) {
				scr.Moved("checkpoint", n, int64(s.Blob.Size))
			})
			scr.Close()
			switch {
			case err == nil, errors.Is(err, checkpoint.ErrIncomplete):
				x.exportFailure = err
				m.Error = x.manifest.Error
				x.manifest, x.exported = m, true
			case !errors.Is(err, checkpoint.ErrOpaque):
				return fmt.Errorf("%s: task %d: %w", o.info.Job.JobID(), x.Shard, err)
			}
		}
		return nil
	})
}

// exportFailure returns an error if a module has failed while it wrote the outputs of a checkpoint.
func (o outcome) exportFailure() error {
	for _, x := range o.tasks {
		if x.exportFailure != nil {
			return fmt.Errorf("%s: task %d: %w; the files that it wrote before that are kept, and the last may be incomplete",
				o.info.Job.JobID(), x.Shard, x.exportFailure)
		}
	}
	return nil
}

// checkLatest returns an error if no task has outputs, or if --latest asks for some that the job's --verify does not
// cover.
func (t commands) checkLatest(c *cli.Context, o outcome) error {
	id := o.info.Job.JobID()
	isUnfinished := slices.ContainsFunc(o.tasks, func(x taskOutcome) bool {
		return x.exported || o.info.Ended == 0 && x.Receipt != nil
	})
	switch {
	case !isUnfinished || o.info.Terms.Check != record.CheckAll || c.Bool("unverified"):
	case c.Bool("latest"):
		return term.Usage("add --unverified to take them anyway",
			"job result: %s was submitted with --verify, which does not cover the outputs of --latest", id)
	default: // A sleeping service has no other result to ask for.
		t.State("warning", "these outputs have not been verified; --verify covers only the result of a finished job")
	}
	switch {
	case slices.ContainsFunc(o.tasks, taskOutcome.hasOutputs):
		return nil
	case o.info.Ended == 0:
		return &term.Refusal{Status: 5, Text: id + " has no checkpoint yet", Next: "meshctl job get " + id}
	}
	text := id + " has no checkpoint"
	if len(o.tasks) > 0 && o.tasks[0].manifest.Unsaved != "" {
		text += ": " + term.Clean(o.tasks[0].manifest.Unsaved)
	}
	return &term.Refusal{Status: 5, Text: text, Next: "meshctl job get " + id}
}
