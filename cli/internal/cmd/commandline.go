package cmd

import (
	"cmp"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/term"
	"idlemesh/mesh/humanize"
)

// A parsedLine is a command line that has been parsed far enough to know its command.
type parsedLine struct {
	args []string     // command-line arguments, reordered with flags first as urfave/cli requires
	cmd  *cli.Command // selected subcommand; nil if the command line names none
	name string       // full name of the command
	help bool         // whether help was requested
}

// The commands method returns the subcommands that are valid at this point of the command line.
func (l parsedLine) commands(app *cli.App) []*cli.Command {
	if l.cmd == nil {
		return app.Commands
	}
	return l.cmd.Subcommands
}

// permute moves flags before operands, as GNU getopt does. Otherwise urfave/cli would silently ignore the flag in
// `submit m.wasm --shards 5`. The `--` separator is kept, so that a command can tell its own arguments from a
// module's.
func permute(app *cli.App, args []string) (parsedLine, error) {
	p := permuter{app: app, line: parsedLine{name: app.Name}}
	for len(args) > 0 {
		n, err := p.take(args)
		if err != nil {
			return parsedLine{}, err
		}
		args = args[n:]
	}
	p.line.args = slices.Concat(p.global, p.path, p.flags)
	if len(p.args) > 0 {
		p.line.args = append(append(p.line.args, "--"), p.args...)
	}
	return p.line, nil
}

type permuter struct {
	app                       *cli.App
	line                      parsedLine
	global, path, flags, args []string
}

// take consumes one argument, or a flag with its value, and returns the number consumed.
func (p *permuter) take(a []string) (int, error) {
	switch cmds := p.line.commands(p.app); {
	case a[0] == "--":
		p.args = append(p.args, a...)
		return len(a), nil
	case len(a[0]) > 1 && a[0][0] == '-':
		return p.flag(a)
	case len(cmds) > 0 && a[0] == "help":
		p.line.help = true
		return 1, nil
	case len(cmds) > 0:
		return 1, p.enter(cmds, a[0])
	}
	p.args = append(p.args, a[0])
	return 1, nil
}

func (p *permuter) enter(cmds []*cli.Command, name string) error {
	i := slices.IndexFunc(cmds, func(c *cli.Command) bool { return c.HasName(name) })
	if i < 0 {
		next := p.line.name + " --help"
		if s := cmp.Or(findInGroups(cmds, name), suggest(name, commandNames(cmds))); s != "" {
			next = p.line.name + " " + s
		}
		return term.Usage(next, "%sunknown command %q", term.Prefix(p.line.name), name)
	}
	p.line.cmd, p.line.name = cmds[i], p.line.name+" "+cmds[i].Name
	p.path = append(p.path, cmds[i].Name)
	return nil
}

func (p *permuter) flag(a []string) (int, error) {
	dashed, value, hasValue := strings.Cut(a[0], "=")
	name := strings.TrimLeft(dashed, "-")
	if name == "help" || name == "h" {
		p.line.help = true
		return 1, nil
	}
	if name == "version" && p.line.cmd == nil {
		return 1, p.enter(p.app.Commands, name)
	}
	var own []cli.Flag
	if p.line.cmd != nil {
		own = p.line.cmd.Flags
	}
	into, f := &p.flags, findFlag(own, name)
	if f == nil {
		into, f = &p.global, findFlag(p.app.Flags, name)
	}
	_, isBool := f.(*cli.BoolFlag)
	switch {
	case f == nil:
		next := p.line.name + " --help"
		known := append(flagNames(slices.Concat(own, p.app.Flags)), "help")
		if p.line.cmd == nil {
			known = append(known, "version")
		}
		if s := suggest(name, known); s != "" {
			next = p.line.name + " --" + s
		}
		return 0, term.Usage(next, "%sunknown flag %s", term.Prefix(p.line.name), dashed)
	case isBool:
		*into = append(*into, a[0])
		return 1, nil
	case !hasValue && len(a) < 2:
		return 0, term.Usage(p.line.name+" --help", "%s%s requires a value", term.Prefix(p.line.name), a[0])
	}
	consumed := 1
	if !hasValue {
		value, consumed = a[1], 2
	}
	if value == "" && into == &p.flags && namesFile(f) {
		return 0, term.Usage("give a path, or leave the flag out",
			"%s--%s: the path is empty", term.Prefix(p.line.name), name)
	}
	if _, ok := f.(*cli.DurationFlag); ok { // urfave/cli reads only Go's spelling of a duration.
		d, err := humanize.ParseDuration(value)
		if err != nil {
			return 0, term.Usage(p.line.name+" --help", "%s--%s: %v", term.Prefix(p.line.name), name, err)
		}
		value = d.String()
	}
	*into = append(*into, dashed+"="+value)
	return consumed, nil
}

// namesFile reports whether a flag takes a path. Commands treat an empty path like a missing flag, so an unset shell
// variable would make --approval-out submit the entry, or --http-cert serve plain HTTP. An empty --policy has a
// meaning: the node then does not adopt the home's policy.
func namesFile(f cli.Flag) bool {
	doc, ok := f.(cli.DocGenerationFlag)
	isPath := func(placeholder string) bool { return strings.Contains(doc.GetUsage(), placeholder) }
	return ok && f.Names()[0] != "policy" && slices.ContainsFunc([]string{"`FILE`", "`DIR`", "`PATH`"}, isPath)
}

func findFlag(flags []cli.Flag, name string) cli.Flag {
	for _, f := range flags {
		if slices.Contains(f.Names(), name) {
			return f
		}
	}
	return nil
}

func commandNames(cmds []*cli.Command) []string {
	var names []string
	for _, c := range cmds {
		if !c.Hidden {
			names = append(names, c.Name)
		}
	}
	return names
}

func flagNames(flags []cli.Flag) []string {
	var names []string
	for _, f := range flags {
		names = append(names, f.Names()[0])
	}
	return names
}

func commandList(cmds []*cli.Command) string { return strings.Join(commandNames(cmds), ", ") }

// findInGroups finds a subcommand that was typed without its group, such as status for `node status`.
func findInGroups(groups []*cli.Command, name string) string {
	for _, g := range groups {
		if sub := g.Command(name); !g.Hidden && sub != nil && !sub.Hidden {
			return g.Name + " " + name
		}
	}
	return ""
}

// The destructive list names the commands and flags that delete data, stop work, move credits or cannot be undone.
var destructive = []string{
	"accuse", "cancel", "challenge", "confirm", "delete-files", "deposit", "disown", "drain", "force", "pause",
	"remove", "replace", "resolve", "restore", "retire", "revoke", "reward", "rm", "rotate", "stake", "top-up",
	"transfer", "uninstall", "unstake", "veto", "withdraw",
}

// The suggest function returns the command or flag name that a mistyped word probably meant, or "". It never suggests
// a destructive one, because users often run suggestions without reading them closely.
func suggest(typed string, names []string) string {
	if name := term.Nearest(typed, names); !slices.Contains(destructive, name) {
		return name
	}
	return ""
}
