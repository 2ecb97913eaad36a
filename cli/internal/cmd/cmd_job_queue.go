package cmd

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/handover"
	"idlemesh/cli/internal/jobspec"
	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/wire"
)

// This file shows a team's queue, and lets an operator end the jobs in it.

type queuedView struct {
	Job        string             `json:"job"`
	Ref        record.Ref         `json:"ref"`
	Member     record.NodeID      `json:"member"`
	MemberName string             `json:"member_name,omitempty"`
	State      string             `json:"state"`
	Tier       record.Tier        `json:"tier"`
	Running    uint32             `json:"running"`
	Waiting    uint32             `json:"waiting"`
	Created    term.Stamp         `json:"created"`
	Since      term.Stamp         `json:"since"` // when the job began to run, to wait or to sleep
	Devices    []queuedDeviceView `json:"devices"`
	Wants      string             `json:"wants_gpu,omitempty"`
	Why        string             `json:"why_waiting,omitempty"`
}

type queuedDeviceView struct {
	Node     record.NodeID `json:"node"`
	NodeName string        `json:"node_name,omitempty"`
	Model    string        `json:"model"`
	Tasks    uint32        `json:"tasks"`
}

func viewQueue(ctx context.Context, cl *client.Client, jobs []wire.QueuedJob) (rows []queuedView) {
	ids := map[record.NodeID]bool{}
	for _, j := range jobs {
		ids[j.Member] = true
		for _, d := range j.Devices {
			ids[d.Node] = true
		}
	}
	names := localnode.Names(ctx, cl, slices.Collect(maps.Keys(ids))...)
	for _, j := range jobs {
		v := queuedView{
			Job: j.Job.JobID(), Ref: j.Job, Member: j.Member, MemberName: names[j.Member], State: j.State, Tier: j.Tier,
			Running: j.Running, Waiting: j.Waiting, Created: term.Stamp(j.Created), Since: term.Stamp(j.Since),
			Devices: []queuedDeviceView{}, Wants: j.Wants, Why: j.Why,
		}
		for _, d := range j.Devices {
			v.Devices = append(v.Devices, queuedDeviceView{d.Node, names[d.Node], d.Model, d.Tasks})
		}
		rows = append(rows, v)
	}
	return rows
}

func (v queuedView) member() string { return cmp.Or(v.MemberName, v.Member.Short()) }

func (v queuedView) deviceText() string {
	if len(v.Devices) == 0 {
		return v.Wants
	}
	d := v.Devices[0]
	text := cmp.Or(d.NodeName, d.Node.Short()) + ": " + d.Model
	if len(v.Devices) > 1 {
		text += fmt.Sprintf(" and %d more", len(v.Devices)-1)
	}
	return text
}

var queueColumns = [...]term.Column[queuedView]{
	{Head: "job", Cell: func(v queuedView) string { return v.Job }},
	{Head: "member", Cell: queuedView.member},
	{Head: "state", Cell: func(v queuedView) string { return v.State }},
	{Head: "run", Cell: func(v queuedView) string { return fmt.Sprint(v.Running) }},
	{Head: "wait", Cell: func(v queuedView) string { return fmt.Sprint(v.Waiting) }},
	{Head: "time", Cell: func(v queuedView) string { return v.Since.Age() }},
	{Head: "device", Cell: queuedView.deviceText},
	{Head: "why", Cell: func(v queuedView) string { return v.Why }},
	{Head: "tier", Cell: func(v queuedView) string { return v.Tier.String() }, Wide: true},
	{Head: "created", Cell: func(v queuedView) string { return v.Created.String() }, Wide: true},
	{Head: "member id", Cell: func(v queuedView) string { return v.Member.Short() }, Wide: true},
}

// listQueue prints the whole queue, unless --limit is given.
func (t commands) listQueue(c *cli.Context) error {
	if !term.InTeam(c) {
		return term.RefuseFlags(c, "all", "works only in a team", "meshctl job list")
	}
	if err := term.RefuseFlags(c, "label", "cannot be used with --all, because labels are private", ""); err != nil {
		return err
	}
	return localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) error {
		jobs, err := t.queuedJobs(ctx, cl)
		if err != nil {
			return err
		}
		if limit := c.Uint("limit"); c.IsSet("limit") && limit > 0 {
			jobs = jobs[:min(uint(len(jobs)), limit)]
		}
		return term.List(t.Terminal, c, viewQueue(ctx, cl, jobs), queueColumns[:])
	})
}

func (t commands) queuedJobs(ctx context.Context, cl *client.Client) ([]wire.QueuedJob, error) {
	q, err := cl.Queue(ctx)
	for _, id := range q.Silent {
		t.State("warning", "gateway "+id.Short()+" does not answer, so its jobs are missing")
	}
	return q.Jobs, err
}

// forOperators lets the command `job cancel` or `job stop` end the job of another member of a team.
func (t commands) forOperators(command *cli.Command) *cli.Command {
	own := command.Action
	command.Flags = append(command.Flags, reasonFlag("As a team's operator, tell the job's member this `TEXT`"))
	command.Description += "\nmeshctl job " + command.Name + " j-5wq2k7rn --reason 'the lecture needs the GPU'"
	asOperator := term.WithOperands(1, 1, func(c *cli.Context, args []string) error {
		return t.endAnyJob(c, args[0], command.Name == "stop")
	})
	command.Action = func(c *cli.Context) error {
		switch {
		case !term.InTeam(c):
			if err := term.RefuseFlags(c, "reason", "works only in a team", ""); err != nil {
				return err
			}
		case c.IsSet("reason") || t.isColleaguesJob(c):
			return asOperator(c)
		}
		return own(c)
	}
	return command
}

// isColleaguesJob reports whether the command's operand names an open job of the team, and none of the user's. After an
// error it reports false, which leaves the error to the command for the user's own jobs.
func (t commands) isColleaguesJob(c *cli.Context) (is bool) {
	prefix, err := jobspec.JobPrefix(c.Args().First())
	if err != nil {
		return false
	}
	_ = localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) error {
		for _, err := range cl.Jobs(ctx, wire.JobsRequest{Prefix: prefix, Limit: 1}) {
			return err
		}
		q, err := cl.Queue(ctx)
		is = len(withPrefix(q.Jobs, prefix)) > 0
		return err
	})
	return is
}

func withPrefix(jobs []wire.QueuedJob, prefix string) []wire.QueuedJob {
	return slices.DeleteFunc(jobs, func(j wire.QueuedJob) bool { return !strings.HasPrefix(j.Job.String(), prefix) })
}

func (t commands) endAnyJob(c *cli.Context, name string, stop bool) error {
	prefix, errPrefix := jobspec.JobPrefix(name)
	reason, errReason := reasonOf(c)
	if err := cmp.Or(errPrefix, errReason); err != nil {
		return err
	}
	return t.asOperator(c, func(ctx context.Context, cl *client.Client, _ string) error {
		jobs, err := t.queuedJobs(ctx, cl)
		if err != nil {
			return err
		}
		jobs = withPrefix(jobs, prefix)
		if len(jobs) != 1 {
			return &term.Refusal{Status: 5, Next: "meshctl job list --all",
				Text: fmt.Sprintf("%d open jobs start with j-%s", len(jobs), prefix)}
		}
		handover.Report(ctx, "end", stop, reason)
		err = t.endJob(ctx, jobs[0].Job, func(ctx context.Context, _ record.Ref) error {
			return cl.EndJob(ctx, jobs[0], stop, reason)
		})
		if err != nil {
			return err
		}
		v := viewQueue(ctx, cl, jobs)[0]
		v.State, v.Waiting, v.Why = "cancelled", 0, ""
		if stop {
			v.State = "stopped"
		}
		return term.Show(t.Terminal, c, v, queueColumns[:3])
	})
}
