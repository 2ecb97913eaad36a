package cmd

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/report/meshhealth"
	"idlemesh/cli/internal/term"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/wire"
)

func (t commands) meshStatusCommand() *cli.Command {
	return &cli.Command{
		Name: "status", Usage: "Show whether the mesh is healthy, and why not; the exit code is 0 only if it is",
		Description: "meshctl mesh status\nmeshctl mesh status -o json",
		Action:      term.NoOperands(t.meshStatus),
	}
}

// meshStatus dials the members itself, because it must work while the gateways are down.
func (t commands) meshStatus(c *cli.Context) error {
	cl, err := dialMembers(c)
	if err != nil {
		return err
	}
	notice := time.AfterFunc(time.Second, func() { t.Hint("wait", "some members are slow to answer") })
	r := meshhealth.Check(c.Context, cl)
	notice.Stop()
	if err := errors.Join(context.Cause(c.Context), cl.Close(), t.printHealth(c, r)); err != nil {
		return err
	}
	if r.State != meshhealth.Healthy {
		return &term.Refusal{
			Status: 1, Text: "mesh status: the mesh is " + string(r.State), Next: "the runbooks in docs/runbooks.md",
		}
	}
	return nil
}

func (t commands) printHealth(c *cli.Context, r meshhealth.Report) error {
	if done, err := t.Encode(c, r); done {
		return err
	}
	if c.String("output") != "name" {
		fmt.Fprintf(t.Out, "mesh %s is %s\n", term.Clean(r.Mesh), r.State)
		for _, f := range r.Findings {
			who := ""
			if f.Node != nil {
				who = f.Node.Short() + ": "
			}
			fmt.Fprintf(t.Out, "  %s%s\n", who, term.Clean(f.Detail))
		}
		if len(r.Unchecked) > 0 {
			fmt.Fprintf(t.Out, "unchecked results: %s\n", term.Clean(countsText(r.Unchecked)))
		}
		if r.CheckLimit != nil {
			fmt.Fprint(t.Out, checkLimitText(*r.CheckLimit))
		}
		fmt.Fprint(t.Out, lossText(r))
		fmt.Fprintln(t.Out)
	}
	return term.List(t.Terminal, c, r.Members, memberColumns())
}

// lossText says what the loss of each machine would cost.
func lossText(r meshhealth.Report) string {
	var text strings.Builder
	text.WriteString("if a machine is lost:\n")
	for _, m := range r.Members {
		fmt.Fprintf(&text, "  %s: %s\n", m.ID.Short(), m.Loss)
	}
	text.WriteString("  any other: its tasks go on elsewhere, from their last snapshots\n")
	if n := len(r.Copies); n > 0 {
		fmt.Fprintf(&text, "copies of the ledger: on %d other %s\n", n, humanize.Plural(n, "machine"))
	}
	return text.String()
}

// checkLimitText says which tasks a mesh cannot check, and what would change that.
func checkLimitText(l wire.CheckLimitReply) string {
	largest, checked := humanize.Sizes(l.Largest, l.Checked)
	return fmt.Sprintf("cannot check: tasks that use more than %s of device memory, on %d of %d %s\n"+
		"  to check them, add an exact device with %s (of another owner, except in a team), "+
		"or give the gateway twice that in RAM\n",
		checked, l.Uncovered, l.Providers, humanize.Plural(int(l.Providers), "provider"), largest)
}

func countsText(byName map[string]uint64) string {
	var parts []string
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		parts = append(parts, fmt.Sprintf("%d %s", byName[name], name))
	}
	return strings.Join(parts, ", ")
}

func memberColumns() []term.Column[meshhealth.Member] {
	type member = meshhealth.Member
	when := func(applies func(member) bool, cell func(member, wire.HealthReply) any) func(member) string {
		return func(m member) string {
			if m.Health == nil || !applies(m) {
				return "-"
			}
			return fmt.Sprint(cell(m, *m.Health))
		}
	}
	always, gateway := func(member) bool { return true }, func(m member) bool { return m.Gateway }
	return []term.Column[member]{
		{Head: "node", Cell: func(m member) string { return m.ID.Short() }},
		{Head: "roles", Cell: rolesOf},
		{Head: "up", Cell: func(m member) string { return term.YesNo(m.Up) }},
		{Head: "entries", Cell: when(func(m member) bool { return m.Keeper },
			func(m member, _ wire.HealthReply) any { return m.Entries })},
		{Head: "jobs", Cell: when(gateway, func(m member, _ wire.HealthReply) any { return m.Jobs })},
		{Head: "queued", Cell: when(gateway, func(_ member, h wire.HealthReply) any { return h.Queued })},
		{Head: "providers", Cell: when(gateway, func(_ member, h wire.HealthReply) any { return h.Providers })},
		{Head: "disk free", Cell: when(always, func(_ member, h wire.HealthReply) any { return humanize.Size(h.DiskFree) })},
		{Head: "clock", Cell: when(always, func(m member, _ wire.HealthReply) any {
			return m.ClockAhead.Duration().Round(time.Second)
		})},
		{Head: "version", Cell: func(m member) string { return m.Version }, Wide: true},
		{Head: "addr", Cell: func(m member) string { return m.Addr }, Wide: true},
	}
}

func rolesOf(m meshhealth.Member) string {
	var roles []string
	if m.Gateway {
		roles = append(roles, "gateway")
	}
	if m.Leads {
		roles = append(roles, "keeper (leader)")
	} else if m.Keeper {
		roles = append(roles, "keeper")
	}
	return strings.Join(roles, ", ")
}
