package cli

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/term"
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
func (t commands) complete(app *cli.App, typed []string) error {
	if len(typed) == 0 {
		typed = []string{""}
	}
	last := typed[len(typed)-1]
	for _, w := range candidates(app, typed[:len(typed)-1], last) {
		if strings.HasPrefix(w, last) {
			fmt.Fprintln(t.Out, w)
		}
	}
	return nil
}

func candidates(app *cli.App, before []string, last string) []string {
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
	}
	return commandNames(l.commands(app))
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
