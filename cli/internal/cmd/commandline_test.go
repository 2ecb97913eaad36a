package cmd

import (
	"errors"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/term"
)

func testApp() *cli.App {
	return &cli.App{Name: "m", Flags: []cli.Flag{&cli.StringFlag{Name: "output", Aliases: []string{"o"}}},
		Commands: []*cli.Command{
			{
				Name: "submit", Flags: []cli.Flag{
					&cli.StringFlag{Name: "shards"}, &cli.BoolFlag{Name: "wait"}, &cli.StringSliceFlag{Name: "env"},
				},
			},
			{
				Name: "job", Subcommands: []*cli.Command{
					{Name: "list"}, {Name: "logs", Flags: []cli.Flag{&cli.BoolFlag{Name: "follow"}}},
				},
			},
			{Name: "secret", Hidden: true},
		}}
}

func TestPermute(t *testing.T) {
	for in, want := range map[string]string{
		"submit a.wasm --shards 5 --wait":   "submit --shards=5 --wait -- a.wasm",
		"submit a.wasm -o json":             "-o=json submit -- a.wasm",
		"-o json submit a.wasm":             "-o=json submit -- a.wasm",
		"job -o json logs x --follow":       "-o=json job logs --follow -- x",
		"submit -- --shards 3":              "submit -- -- --shards 3",
		"submit a --shards=3 b":             "submit --shards=3 -- a b",
		"submit -":                          "submit -- -",
		"submit --env=A --env B -":          "submit --env=A --env=B -- -",
		"submit a --env -x --wait=false":    "submit --env=-x --wait=false -- a",
		"submit a --wait -- --wait -o json": "submit --wait -- a -- --wait -o json",
		"submit help":                       "submit -- help",
		"job list":                          "job list",
		"":                                  "",
	} {
		got, err := permute(testApp(), strings.Fields(in))
		if s := strings.Join(got.args, " "); err != nil || s != want || got.help {
			t.Errorf("%q: %q, %v; want %q", in, s, err, want)
		}
	}
}

func TestPermuteUsageErrors(t *testing.T) {
	for in, want := range map[string][2]string{
		"submit a --shrads 5":  {"submit: unknown flag --shrads", "m submit --shards"},
		"submit --zzzzzzz":     {"submit: unknown flag --zzzzzzz", "m submit --help"},
		"sumbit a":             {`unknown command "sumbit"`, "m submit"},
		"job lst":              {`job: unknown command "lst"`, "m job list"},
		"secrte":               {`unknown command "secrte"`, "m --help"}, // Hidden commands are not suggested.
		"submit a --shards":    {"submit: --shards requires a value", "m submit --help"},
		"--follow job logs":    {"unknown flag --follow", "m --help"},
		"job list --follow=no": {"job list: unknown flag --follow", "m job list --help"},
	} {
		_, err := permute(testApp(), strings.Fields(in))
		r, ok := err.(*term.Refusal)
		if !ok {
			t.Errorf("%q: got %v, want a usage error", in, err)
			continue
		}
		if text := strings.TrimPrefix(r.Text, "m "); text != want[0] || r.Next != want[1] || r.Status != 2 {
			t.Errorf("%q: %q, %q, %d; want %q", in, r.Text, r.Next, r.Status, want)
		}
	}
}

func TestPermuteHelp(t *testing.T) {
	for in, want := range map[string]string{
		"--help": "m", "help": "m", "submit -h": "m submit", "help submit": "m submit", "job help logs": "m job logs",
		"job --help": "m job", "submit a --help --shards 3": "m submit",
	} {
		got, err := permute(testApp(), strings.Fields(in))
		if err != nil || !got.help || got.name != want {
			t.Errorf("%q: help %v of %q, %v; want that of %q", in, got.help, got.name, err, want)
		}
	}
}

func TestDistance(t *testing.T) {
	for in, want := range map[[2]string]int{
		{"", ""}: 0, {"abc", ""}: 3, {"", "ab"}: 2, {"submit", "submit"}: 0, {"sumbit", "submit"}: 1,
		{"submi", "submit"}: 1, {"kitten", "sitting"}: 3, {"ledgre", "ledger"}: 1, {"a", "b"}: 1,
	} {
		if got := term.Distance(in[0], in[1]); got != want {
			t.Errorf("distance(%q, %q) = %d, want %d", in[0], in[1], got, want)
		}
	}
}

// FuzzPermute checks that permute does not lose, add or split any argument.
func FuzzPermute(f *testing.F) {
	for _, s := range []string{
		"submit a --shards 5", "job logs --follow x -- y", "-o json", "--", "help -- -", "submit --env = --wait",
	} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		in := strings.Fields(s)
		got, err := permute(testApp(), in)
		if err != nil || got.help {
			return
		}
		joined := strings.ReplaceAll(strings.Join(got.args, ""), "=", "")
		whole := strings.ReplaceAll(strings.Join(in, ""), "=", "")
		if n := len(joined) - len(whole); n != 0 && n != 2 { // permute may add one `--`.
			t.Errorf("%q became %q", in, got.args)
		}
	})
}

// Every visible command has a summary and examples, and every example parses.
func TestHelp(t *testing.T) {
	app := commands{term.Terminal{In: strings.NewReader(""), Out: io.Discard, Err: io.Discard}}.app()
	var walk func(name string, cmds []*cli.Command)
	walk = func(name string, cmds []*cli.Command) {
		for _, c := range cmds {
			full := name + " " + c.Name
			switch {
			case c.Hidden:
				continue
			case c.Usage == "":
				t.Errorf("%s: no usage", full)
			case len(c.Subcommands) > 0:
				walk(full, c.Subcommands)
				continue
			case !strings.Contains(c.Description, full):
				t.Errorf("%s: no example", full)
			}
			for line := range strings.Lines(c.Description) {
				checkExample(t, app, line)
			}
		}
	}
	walk("meshctl", app.Commands)
}

func checkExample(t *testing.T, app *cli.App, line string) {
	line, _, _ = strings.Cut(line, " > ")
	line, _, _ = strings.Cut(line, " #")
	for part := range strings.SplitSeq(strings.Trim(line, "\n"), " | ") {
		_, args, ok := strings.Cut(strings.TrimSuffix(part, ")"), "meshctl ")
		if !ok {
			continue
		}
		if _, err := permute(app, strings.Fields(args)); err != nil {
			t.Errorf("example %q: %v", line, err)
		}
	}
}

// walkCommands calls visit for every command of meshctl with the arguments that select its parent.
func walkCommands(visit func(app *cli.App, parent []string, c *cli.Command)) {
	app := commands{}.app()
	var walk func(parent []string, cmds []*cli.Command)
	walk = func(parent []string, cmds []*cli.Command) {
		for _, c := range cmds {
			visit(app, slices.Clip(parent), c)
			walk(append(slices.Clip(parent), c.Name), c.Subcommands)
		}
	}
	walk(nil, app.Commands)
}

func TestListAndRemoveHaveBothSpellings(t *testing.T) {
	found := 0
	walkCommands(func(app *cli.App, parent []string, c *cli.Command) {
		for _, spellings := range [][]string{{"ls", "list"}, {"rm", "remove"}} {
			if !slices.Contains(spellings, c.Name) {
				continue
			}
			found++
			for _, name := range spellings {
				if l, err := permute(app, append(parent, name)); err != nil || l.cmd != c {
					t.Errorf("%q %s does not select %s: %v", parent, name, c.Name, err)
				}
			}
		}
	})
	if found < 8 {
		t.Errorf("found %d list and remove commands, want at least 8", found)
	}
}

func TestTypoNeverSuggestsDestructiveCommand(t *testing.T) {
	for typed, want := range map[string]string{
		"models run":                "meshctl models --help",
		"job cancle":                "meshctl job --help",
		"node unistall":             "meshctl node --help",
		"key revok":                 "meshctl key --help",
		"mesh keeper remov":         "meshctl mesh keeper --help",
		"ledger restore --replac":   "meshctl ledger restore --help",
		"models shwo":               "meshctl models show",
		"ledger restore --outpt=ls": "meshctl ledger restore --output",
	} {
		var refusal *term.Refusal
		if _, err := permute(commands{}.app(), strings.Fields(typed)); !errors.As(err, &refusal) ||
			refusal.Next != want {
			t.Errorf("%s: got %#v, want the hint %q", typed, err, want)
		}
	}
}
