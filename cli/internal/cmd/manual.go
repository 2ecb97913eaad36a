package cmd

import (
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"
)

// manual renders the help of every command as a man page.
func manual(app *cli.App) string {
	var b strings.Builder
	fmt.Fprintf(&b,
		".TH MESHCTL 1 \"\" Idlemesh\n.SH NAME\nmeshctl \\- %s\n.SH SYNOPSIS\n.B meshctl\nCOMMAND [flags]\n.SH OPTIONS\n",
		roff(app.Usage))
	manualFlags(&b, app.VisibleFlags())
	b.WriteString(".SH COMMANDS\n")
	manualCommands(&b, app.Name, app.Commands)
	b.WriteString(".SH FILES\n.TP\n.I ~/.local/share/idlemesh\nThe default home directory, which holds keys, " +
		"policy.yaml, the ledger and blobs.\n")
	return b.String()
}

func manualCommands(b *strings.Builder, parent string, cmds []*cli.Command) {
	for _, c := range cmds {
		if c.Hidden {
			continue
		}
		name := parent + " " + c.Name
		fmt.Fprintf(b, ".SS\n%s\n%s\n", roff(name+" "+c.ArgsUsage), roff(c.Usage))
		manualFlags(b, c.VisibleFlags())
		if c.Description != "" {
			fmt.Fprintf(b, ".PP\n.EX\n%s\n.EE\n", roff(c.Description))
		}
		manualCommands(b, name, c.Subcommands)
	}
}

func manualFlags(b *strings.Builder, flags []cli.Flag) {
	for _, f := range flags {
		name, usage, _ := strings.Cut(flagHelp(f), "\t")
		fmt.Fprintf(b, ".TP\n\\fB%s\\fR\n%s\n", roff(name), roff(usage))
	}
}

// roff escapes text so that none of it is read as a roff request.
func roff(text string) string {
	return `\&` + strings.NewReplacer(`\`, `\e`, "-", `\-`, "'", `\(aq`, "~", `\(ti`, "…", "...",
		"\n", "\n\\&").Replace(strings.TrimSpace(text))
}

// markdownReference renders the help of every command as docs/reference/cli.md.
func markdownReference(app *cli.App) string {
	var b strings.Builder
	b.WriteString("# meshctl reference\n\nThis page is generated from `meshctl COMMAND --help`.\n")
	var write func(l parsedLine)
	write = func(l parsedLine) {
		text := help(app, l) + flagSection("Global flags", app.VisibleFlags())
		if l.cmd != nil { // Only the first section lists the global flags.
			text = help(&cli.App{}, l)
		}
		fmt.Fprintf(&b, "\n## %s\n\n```text\n%s```\n", l.name, text)
		for _, c := range l.commands(app) {
			if !c.Hidden {
				write(parsedLine{cmd: c, name: l.name + " " + c.Name})
			}
		}
	}
	write(parsedLine{name: app.Name})
	return b.String()
}
