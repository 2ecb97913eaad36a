package cli

import (
	"fmt"
	"strings"
	"text/tabwriter"

	"github.com/urfave/cli/v2"
)

// help returns the help text of a command. The command's Description holds its examples.
func help(app *cli.App, l parsedLine) string {
	var b strings.Builder
	w := tabwriter.NewWriter(&b, 0, 8, 3, ' ', 0)
	var flags []cli.Flag
	if l.cmd == nil {
		fmt.Fprintf(w, "%s\n\nUsage:\n  %s COMMAND [flags]\n", app.Usage, app.Name)
	} else {
		fmt.Fprintf(w, "%s\n\nUsage:\n  %s", l.cmd.Usage, l.name)
		if flags = l.cmd.VisibleFlags(); len(flags) > 0 {
			fmt.Fprint(w, " [flags]")
		}
		if len(l.cmd.Subcommands) > 0 {
			fmt.Fprint(w, " COMMAND")
		}
		fmt.Fprintln(w, strings.TrimRight(" "+l.cmd.ArgsUsage, " "))
	}
	section(w, "Commands:", l.commands(app), func(c *cli.Command) string {
		if c.Hidden {
			return ""
		}
		return fmt.Sprintf("  %s\t%s\n", strings.Join(c.Names(), ", "), c.Usage)
	})
	section(w, "Flags:", flags, flagHelp)
	section(w, "Global flags:", app.VisibleFlags(), flagHelp)
	if l.cmd != nil && l.cmd.Description != "" {
		fmt.Fprintf(w, "\nExamples:\n%s\n", indent(l.cmd.Description))
	}
	w.Flush()
	return b.String()
}

func section[T any](w *tabwriter.Writer, title string, rows []T, line func(T) string) {
	for i, r := range rows {
		if i == 0 {
			fmt.Fprintf(w, "\n%s\n", title)
		}
		fmt.Fprint(w, line(r))
	}
}

func flagHelp(f cli.Flag) string {
	doc, ok := f.(cli.DocGenerationFlag)
	if !ok {
		return ""
	}
	usage, names := doc.GetUsage(), f.Names()
	_, isBool := f.(*cli.BoolFlag)
	value := ""
	if before, rest, ok := strings.Cut(usage, "`"); ok {
		name, after, _ := strings.Cut(rest, "`")
		value, usage = name, before+name+after
	}
	left := "--" + names[0]
	if len(names) > 1 {
		dashes := "--"
		if len(names[1]) == 1 {
			dashes = "-"
		}
		left = dashes + names[1] + ", " + left
	}
	if !isBool {
		left += " " + value
	}
	if d := doc.GetDefaultText(); !isBool && d != "" && d != `""` && d != "0" {
		usage += " (default: " + strings.Trim(d, `"`) + ")"
	}
	if env := doc.GetEnvVars(); len(env) > 0 {
		usage += " [$" + env[0] + "]"
	}
	return fmt.Sprintf("  %s\t%s\n", left, usage)
}

func indent(s string) string {
	return "  " + strings.ReplaceAll(strings.TrimSpace(s), "\n", "\n  ")
}
