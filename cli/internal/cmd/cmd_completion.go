package cmd

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/cli/internal/term"
	"idlemesh/mesh/client"
	"idlemesh/mesh/wire"
)

// completeName is the hidden command that the completion scripts call.
const completeName = "__complete"

var shells = map[string]string{
	"bash": `_meshctl() {
  local IFS=$'\n'
  COMPREPLY=($(compgen -W "$("${COMP_WORDS[0]}" __complete "${COMP_WORDS[@]:1:COMP_CWORD}" 2>/dev/null)" -- "${COMP_WORDS[COMP_CWORD]}"))
}
complete -o default -F _meshctl meshctl
`,
	"zsh": `#compdef meshctl
_meshctl() {
  local -a found
  found=(${(f)"$("${words[1]}" __complete "${(@)words[2,CURRENT]}" 2>/dev/null)"})
  if (( ${#found} )); then compadd -a found; else _files; fi
}
if [[ $funcstack[1] == _meshctl ]]; then _meshctl; else compdef _meshctl meshctl; fi
`,
	"fish": `complete -c meshctl -a '(set -l w (commandline -opc) (commandline -ct); $w[1] __complete $w[2..-1] 2>/dev/null)'
`,
}

func (t commands) completionCommand() *cli.Command {
	return &cli.Command{
		Name: "completion", Usage: "Print a shell completion script", ArgsUsage: "bash|zsh|fish",
		Description: "source <(meshctl completion bash)\n" +
			"meshctl completion fish > ~/.config/fish/completions/meshctl.fish",
		Action: term.WithOperands(1, 1, func(c *cli.Context, args []string) (err error) {
			script, ok := shells[args[0]]
			if !ok {
				return term.Usage("meshctl completion bash", "completion: unsupported shell %q: use bash, zsh or fish",
					args[0])
			}
			_, err = io.WriteString(t.Out, script)
			return err
		}),
	}
}

// complete prints the completions for the last word that the user typed, one per line. If there are none, the shell
// falls back to file names.
func (t commands) complete(ctx context.Context, app *cli.App, typed []string) error {
	if len(typed) == 0 {
		typed = []string{""}
	}
	last := typed[len(typed)-1]
	for _, w := range candidates(ctx, app, typed[:len(typed)-1], last) {
		if strings.HasPrefix(w, last) {
			fmt.Fprintln(t.Out, w)
		}
	}
	return nil
}

func candidates(ctx context.Context, app *cli.App, before []string, last string) []string {
	if slices.Contains(before, "--") {
		return nil
	}
	l, err := permute(app, before)
	if err != nil && len(before) > 0 { // The last word is the value of the preceding flag.
		return flagValues(strings.TrimLeft(before[len(before)-1], "-"))
	}
	switch {
	case strings.HasPrefix(last, "-"):
		flags := app.Flags
		if l.cmd != nil {
			flags = slices.Concat(l.cmd.Flags, flags)
		}
		var out []string
		for _, n := range append(flagNames(flags), "help") {
			out = append(out, "--"+n)
		}
		return out
	case l.cmd != nil && l.cmd.Name == "completion":
		return []string{"bash", "fish", "zsh"}
	case l.cmd != nil && len(l.cmd.Subcommands) == 0:
		return operandValues(ctx, app, l, before)
	}
	return commandNames(l.commands(app))
}

// completionTimeout keeps the shell responsive when the mesh is not.
const completionTimeout = 2 * time.Second

// operandValues returns the jobs or models that a command takes as its first operand. Errors leave the list empty.
func operandValues(ctx context.Context, app *cli.App, l parsedLine, before []string) (values []string) {
	operand, _, _ := strings.Cut(strings.TrimPrefix(l.cmd.ArgsUsage, "["), " ")
	args := []string{app.Name}
	for i, word := range before {
		if home, ok := strings.CutPrefix(word, "--home="); ok {
			args = append(args, "--home", home)
		} else if word == "--home" && i+1 < len(before) {
			args = append(args, word, before[i+1])
		}
	}
	lookup := func(c *cli.Context) error {
		switch {
		case strings.HasPrefix(operand, "JOB") && localnode.HasLedger(c):
			return localnode.Connect(c, term.Terminal{Err: io.Discard}, func(ctx context.Context, cl *client.Client) error {
				for j, err := range cl.Jobs(ctx, wire.JobsRequest{Limit: 100}) {
					if err != nil {
						return err
					}
					values = append(values, j.Job.JobID())
				}
				return nil
			})
		case strings.HasPrefix(operand, "MODEL") ||
			strings.HasPrefix(operand, "NAME") && strings.Contains(l.name, " models "):
			home, err := localnode.Home(c)
			if err != nil {
				return err
			}
			models, _ := catalogue.Catalogue{Home: home}.List()
			for _, m := range models {
				values = append(values, term.Clean(m.Name))
			}
		}
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, completionTimeout)
	defer cancel()
	_ = (&cli.App{Name: app.Name, Flags: app.Flags, Action: lookup, HideHelp: true,
		Writer: io.Discard, ErrWriter: io.Discard, ExitErrHandler: app.ExitErrHandler}).RunContext(ctx, args)
	return values
}

func flagValues(flag string) []string {
	switch flag {
	case "output", "o":
		return term.Formats
	case "lang":
		return []string{"c", "go", "rust"}
	case "tier":
		return []string{"bronze", "silver", "gold"}
	}
	return nil
}
