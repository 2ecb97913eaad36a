package cmd

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/term"
	"idlemesh/mesh/client"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/wire"
)

type erasureView struct {
	Job string `json:"job"`
	client.Erasure
	// Providers is true if the erasure also covers the providers' copies, which needs a job without retention.
	Providers bool `json:"includes_providers"`
}

// jobErase implements `job erase` and `data rm`.
func (t commands) jobErase(ctx context.Context, c *cli.Context, cl *client.Client, info wire.JobInfo) error {
	e, err := t.erase(ctx, cl, info)
	if err != nil {
		return err
	}
	view := erasureView{info.Job.JobID(), e, info.Terms.NoRetention}
	err = term.Show(t.Terminal, c, view, []term.Column[erasureView]{
		{Head: "job", Cell: func(v erasureView) string { return v.Job }},
		{Head: "erased", Cell: func(v erasureView) string { return humanize.Size(v.Bytes) + " on gateways" }},
		{Head: "kept", Cell: func(v erasureView) string {
			if v.Shared == 0 {
				return ""
			}
			return fmt.Sprintf("%d %s that other jobs retain", v.Shared, humanize.Plural(int(v.Shared), "blob"))
		}},
		{Head: "deferred", Cell: func(v erasureView) string { return deferralText(v.Erasure) }},
		{Head: "providers", Cell: func(v erasureView) string {
			switch {
			case !v.Providers:
				return "keep any cached copies until they need the space"
			case len(v.Pending) > 0:
				return ""
			}
			return "have erased their copies"
		}},
	})
	if err != nil {
		return err
	}
	return pendingError(info, e)
}

func (t commands) erase(ctx context.Context, cl *client.Client, info wire.JobInfo) (client.Erasure, error) {
	scr := term.NewScreen(t.Terminal)
	defer scr.Close()
	scr.At("erase", 0, 0, "waiting for the job's gateways and providers")
	return cl.Erase(ctx, info.Job, info.Terms)
}

// deferralText says that gateways keep the data for a check, or returns "" if none does.
func deferralText(e client.Erasure) string {
	if len(e.Deferred) == 0 {
		return ""
	}
	return "a check is pending, so the data is deleted after its verdict; it no longer counts towards your quota"
}

// pendingError returns an error that names the nodes which have neither erased their copies nor promised to, or nil if
// there are none.
func pendingError(info wire.JobInfo, e client.Erasure) error {
	var names []string
	for _, id := range e.Pending {
		if !slices.Contains(e.Deferred, id) {
			names = append(names, id.Short())
		}
	}
	if len(names) == 0 {
		return nil
	}
	return &term.Refusal{Status: 1, Next: "meshctl job erase " + info.Job.JobID(),
		Text: fmt.Sprintf("%s: erasure is not confirmed by %s; a copy may remain there until the job's retention ends",
			info.Job.JobID(), strings.Join(names, ", "))}
}

// eraseDelivered erases a --no-retention job if the command has delivered all of its outputs. The dir parameter names
// the directory to which they were saved, if any.
func (t commands) eraseDelivered(ctx context.Context, c *cli.Context, cl *client.Client, o outcome, dir string) error {
	if !o.info.Terms.NoRetention {
		return nil
	}
	id := o.info.Job.JobID()
	if dir == "" && !o.printedInFull(c) {
		t.State("erase", "not yet, because outputs are unsaved; run meshctl job result "+id+" --output-dir DIR")
		return nil
	}
	if unsaved, _ := o.checkpoints(ctx, cl); len(unsaved) > 0 { // A gateway that cannot list them cannot return them.
		t.State("erase", "not yet, because a checkpoint is unsaved; run meshctl job result "+o.info.Job.JobID()+
			" --latest --output-dir DIR, or meshctl job erase")
		return nil
	}
	e, err := t.erase(ctx, cl, o.info)
	if err != nil {
		return fmt.Errorf("%s: %w", o.info.Job.JobID(), err)
	}
	if len(e.Pending) == 0 {
		t.Hint("erased", "the job's module, inputs and outputs, on its gateways and providers")
	} else if len(e.Deferred) > 0 {
		t.State("erase", deferralText(e))
	}
	return pendingError(o.info, e)
}

// printedInFull reports whether a command that waited for the job has printed everything that the job wrote.
func (o outcome) printedInFull(c *cli.Context) bool {
	for _, x := range o.tasks {
		stdout := x.manifest.Stdout.Size
		if len(x.manifest.Outputs) > 0 ||
			!term.ForPeople(c) && (stdout > maxShownStdout || stdout > 0 && c.String("output") == "name") {
			return false
		}
	}
	return true
}
