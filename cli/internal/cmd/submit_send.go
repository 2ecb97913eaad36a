package cmd

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/term"
	"idlemesh/gpu/model/onnx/message"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/humanize"
)

// send uploads a planned job, and returns once a gateway has admitted it.
func (t commands) send(ctx context.Context, cl *client.Client, scr *term.Screen, s submission) (admittedView, error) {
	t.printHeader(ctx, cl, s)
	s.Progress = scr.Moved
	if t.Records {
		s.Progress = t.ProgressRecords()
	}
	s.HubFailed = func(err error) {
		scr.Close()
		t.Notice(message.HubFailed, "warning", term.Clean(err.Error()))
	}
	var unchecked string
	s.Unchecked = func(why string, isCertain bool) {
		if text := uncheckedWarning(why, isCertain); text != unchecked { // A submission may be repeated.
			unchecked = text
			scr.Close()
			t.State("warning", text)
		}
	}
	s.Preflight = len(s.Inputs) > 0 // A module alone is not worth another round trip.
	a, err := localnode.SubmitWaiting(ctx, cl, s.Request, func(reason error, wait time.Duration) {
		scr.Close()
		t.State("waiting", fmt.Sprintf("%s · trying again in %v",
			term.Clean(strings.TrimPrefix(reason.Error(), "submit: ")), wait))
	})
	if err != nil {
		return admittedView{}, localnode.WithCreditHint(ctx, cl, err)
	}
	scr.Close() // Otherwise the last frame of the progress bars would overwrite the next output.
	return admittedView{a.Job.JobID(), a.Job, a.Entry, unchecked}, nil
}

type admittedView struct {
	Job   string     `json:"job"`
	Ref   record.Ref `json:"ref"`
	Entry uint64     `json:"entry"`
	// ChecksWarning says why the job's results are not checked, or may not be.
	ChecksWarning string `json:"checks_warning,omitempty"`
}

// showAdmitted prints a job that the command does not wait for.
func (t commands) showAdmitted(c *cli.Context, job admittedView) error {
	return term.Show(t.Terminal, c, job, []term.Column[admittedView]{
		{Head: "job", Cell: func(v admittedView) string { return v.Job }},
		{Head: "ref", Cell: func(v admittedView) string { return v.Ref.String() }, Wide: true},
		{Head: "entry", Cell: func(v admittedView) string { return fmt.Sprint(v.Entry) }, Wide: true},
	})
}

// printHeader shows the mesh, module and inputs of a job, on a terminal only.
func (t commands) printHeader(ctx context.Context, cl *client.Client, s submission) {
	if !t.Live() {
		return
	}
	line := fmt.Sprintf("%s (%s)", cl.Mesh().Value.Name, cl.Gateway().Short())
	nodes := 0
	for _, err := range cl.Nodes(ctx) {
		if err == nil {
			nodes++
		}
	}
	line += fmt.Sprintf(" · %d %s", nodes, humanize.Plural(nodes, "node"))
	if b, err := cl.Balance(ctx, cl.ID()); err == nil && !cl.IsTeam() {
		line += " · balance " + humanize.Credits(b.Free) + " cr"
	}
	t.Hint("mesh", line)
	t.Hint("module", fmt.Sprintf("%s %s · ok", s.Name, humanize.Size(uint64(len(s.Module)))))
	if s.Verify && !cl.IsTeam() {
		t.Hint("verify", "every task is recomputed, so the job costs twice the auction's price")
	}
	if len(s.Inputs) > 0 {
		var names []string
		for _, in := range s.Inputs {
			names = append(names, in.Name)
		}
		t.Hint("inputs", strings.Join(names, " · "))
	}
}
