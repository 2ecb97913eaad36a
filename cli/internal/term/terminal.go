// Package term formats meshctl's output and maps errors to exit statuses.
//
// It prints tables, JSON, YAML and progress bars. Its types are not safe for concurrent use unless they say so.
package term

import (
	"fmt"
	"io"
	"strings"

	"github.com/urfave/cli/v2"
)

// Hint prints a labelled status line to stderr, but only if stderr is a terminal.
func (t Terminal) Hint(label, text string) {
	if t.Live() {
		t.State(label, text)
	}
}

// State prints a labelled status line to stderr.
func (t Terminal) State(label, text string) {
	fmt.Fprintf(t.Err, "%s%s\n", t.faint(label+strings.Repeat(" ", max(1, 10-len(label)))), Clean(text))
}

// A Terminal holds a command's standard streams. Data goes to Out and everything else to Err.
type Terminal struct {
	In       io.Reader
	Out, Err io.Writer
	// Records makes PrintError and Notice write JSON; see package message.
	Records bool
}

// Operands returns a command's positional arguments without the `--` separator. It returns a usage error if their
// number is outside the given range.
func Operands(c *cli.Context, least, most int) ([]string, error) {
	var args []string
	for i, a := range c.Args().Slice() {
		if a == "--" {
			args = append(args, c.Args().Slice()[i+1:]...)
			break
		}
		args = append(args, a)
	}
	name := CommandName(c)
	switch {
	case len(args) < least:
		return nil, Usage(name+" --help", "%smissing argument: expected %s", Prefix(name), c.Command.ArgsUsage)
	case len(args) > most && most == 0:
		return nil, Usage(name+" --help", "%stakes no arguments, but got %q", Prefix(name), args[0])
	case len(args) > most:
		return nil, Usage(name+" --help", "%sunexpected argument %[3]q: expected %[2]s",
			Prefix(name), c.Command.ArgsUsage, args[most])
	}
	return args, nil
}

// WithOperands returns the action of a command whose argument count must be in the range [least, most].
func WithOperands(least, most int, do func(*cli.Context, []string) error) cli.ActionFunc {
	return func(c *cli.Context) error {
		args, err := Operands(c, least, most)
		if err != nil {
			return err
		}
		return do(c, args)
	}
}

// NoOperands returns the action of a command that takes no arguments.
func NoOperands(do cli.ActionFunc) cli.ActionFunc {
	return WithOperands(0, 0, func(c *cli.Context, _ []string) error { return do(c) })
}

// CommandName returns the full name of the running command, such as "meshctl job get".
func CommandName(c *cli.Context) string {
	name := ""
	for _, x := range c.Lineage() {
		if x.Command != nil && x.Command.Name != "" && x.Command.Name != c.App.Name {
			name = " " + x.Command.Name + name
		}
	}
	return c.App.Name + name
}

// Prefix returns the error prefix for a full command name, such as "job get: ".
func Prefix(name string) string {
	_, path, ok := strings.Cut(name, " ")
	if !ok {
		return ""
	}
	return path + ": "
}
