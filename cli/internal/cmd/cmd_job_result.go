package cmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/jobspec"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/wire"
)

func (t commands) jobResult(ctx context.Context, c *cli.Context, cl *client.Client, info wire.JobInfo) (err error) {
	if err := term.RequireFlag(c, "unverified", "latest"); err != nil {
		return err
	}
	latest := c.Bool("latest") || info.IsAsleep()
	if info.Ended == 0 && !latest {
		id := info.Job.JobID()
		next := "meshctl job wait " + id
		if info.Terms.IsDurable() {
			next = "meshctl job result --latest " + id
		}
		return &term.Refusal{Status: 1, Text: id + " has not ended", Next: next}
	}
	o, err := gather(ctx, cl, info.Job, wire.JobEvent{})
	if err != nil {
		return err
	}
	if e := o.info.Err; e != nil && e.Code == wire.Unverified {
		return fmt.Errorf("%s: %w", info.Job.JobID(), e)
	}
	if latest || endsAtCheckpoint(o.info) {
		discard, err := t.exportCheckpoints(ctx, c, cl, o)
		defer discard()
		if err == nil && latest {
			err = t.checkLatest(c, o)
		}
		if err != nil {
			return err
		}
	}
	if c.IsSet("max-size") {
		most, err := jobspec.ParseSize(c.String("max-size"))
		if err != nil {
			return term.Usage("", "job result: --max-size: %v", err)
		}
		o.tasks = selectOutputs(o.tasks, func(out record.Output) bool { return out.Blob.Size <= most })
	}
	if prefixes := c.StringSlice("include"); len(prefixes) > 0 {
		o.tasks = selectOutputs(o.tasks, func(out record.Output) bool {
			return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(out.Name, prefix) })
		})
	}
	dir := c.String("output-dir")
	if dir != "" {
		if dir, err = t.save(ctx, c, cl, o, dir, nil); err != nil {
			return err
		}
	}
	v, err := resultOf(ctx, cl, o)
	if err != nil {
		return err
	}
	if failure := o.exportFailure(); failure != nil { // The job's data stays, so that the export can be tried again.
		defer func() { err = errors.Join(err, failure) }()
	} else if dir != "" && o.info.Ended != 0 && !c.IsSet("max-size") && !c.IsSet("include") {
		defer func() { err = errors.Join(err, t.eraseDelivered(ctx, c, cl, o, dir)) }()
	}
	if done, err := t.Encode(c, v); done {
		return err
	}
	var rows []savedOutput
	for _, x := range o.tasks {
		for _, out := range x.manifest.Outputs {
			rows = append(rows, savedOutput{x.Shard, out})
		}
	}
	return term.List(t.Terminal, c, rows, []term.Column[savedOutput]{
		{Head: "name", Cell: func(v savedOutput) string { return v.Name }},
		{Head: "task", Cell: func(v savedOutput) string { return fmt.Sprint(v.shard) }},
		{Head: "size", Cell: func(v savedOutput) string { return humanize.Size(v.Blob.Size) }},
		{Head: "ref", Cell: func(v savedOutput) string { return v.Blob.Ref.String() }, Wide: true},
	})
}

// selectOutputs returns copies of the tasks that list only the wanted files.
func selectOutputs(tasks []taskOutcome, wanted func(record.Output) bool) []taskOutcome {
	tasks = slices.Clone(tasks)
	for i := range tasks {
		m := &tasks[i].manifest
		m.Outputs = slices.DeleteFunc(slices.Clone(m.Outputs), func(o record.Output) bool { return !wanted(o) })
	}
	return tasks
}

type savedOutput struct {
	shard uint32
	record.Output
}
