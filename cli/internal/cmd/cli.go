// Package cmd implements the meshctl command line.
//
// Each cmd_*.go file parses a command's flags, calls the library and prints the result. Only this package and its
// subpackages read flags and environment variables, print, or choose an exit status. Run is the only entry point.
//
// # Terms
//
//   - The home is the directory with the user's keys and data. The local node is the one that runs from it.
//   - A team is a mesh of invited members, in which nothing costs anything.
//   - A lease is the contract for one attempt at a task, and a receipt is the provider's signed bill for it.
//   - A task is drawn if it is selected for a check, a recomputation. A draw is open until the check has a verdict.
//   - A delivery is the provider's upload of what that check needs. The provider owes it until then.
//   - A service is a job that answers calls. A durable service keeps its state across providers, and sleeps when idle.
//   - An own kernel is a function that a module brings for the device. It runs once for each item, like a GPU thread.
package cmd

import (
	"context"
	"io"
	"os"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/cmd/ledgercmd"
	"idlemesh/cli/internal/cmd/marketcmd"
	"idlemesh/cli/internal/cmd/nodeweb"
	"idlemesh/cli/internal/cmd/servecmd"
	"idlemesh/cli/internal/term"
	"idlemesh/gpu/model/onnx/message"
)

// The commands type builds the command tree. All commands print to the embedded terminal.
type commands struct{ term.Terminal }

func (t commands) ledger() ledgercmd.Commands { return ledgercmd.Commands(t) }

func (t commands) market() marketcmd.Commands { return marketcmd.Commands(t) }

func (t commands) serving() servecmd.Commands { return servecmd.Commands(t) }

// Run executes meshctl and returns its exit status. Cancelling ctx interrupts the command, but jobs that it submitted
// keep running.
func Run(ctx context.Context, args []string, in io.Reader, out, errw io.Writer) int {
	t := commands{term.Terminal{In: in, Out: out, Err: errw}}
	t.Records = os.Getenv(message.Variable) == "json"
	os.Unsetenv(message.Variable) // A node that this command starts writes its log for people.
	err := t.run(ctx, args[min(1, len(args)):])
	if err != nil && ctx.Err() != nil && !term.IsRefusal(err) {
		err = &term.Refusal{Status: 130, Text: "interrupted"}
	}
	if err != nil {
		t.PrintError(err)
	}
	return term.Status(err)
}

func (t commands) run(ctx context.Context, args []string) error {
	app := t.app()
	if len(args) > 0 && args[0] == completeName {
		return t.complete(ctx, app, args[1:])
	}
	l, err := permute(app, args)
	switch {
	case err != nil:
		return err
	case l.help:
		_, err := io.WriteString(t.Out, help(app, l))
		return err
	case l.cmd == nil && len(args) == 0:
		_, err := io.WriteString(t.Err, help(app, l))
		if err == nil {
			err = &term.Refusal{Status: 2}
		}
		return err
	case len(l.commands(app)) > 0:
		return term.Usage(l.name+" --help", "%sa command is required: %s",
			term.Prefix(l.name), commandList(l.commands(app)))
	}
	return app.RunContext(ctx, append([]string{app.Name}, l.args...))
}

func (t commands) app() *cli.App {
	app := &cli.App{
		Name: "meshctl", Usage: "Run WebAssembly jobs on idle GPUs, or sell your own GPU time",
		Writer: t.Err, ErrWriter: t.Err, // urfave/cli's messages must not mix with data on stdout.
		ExitErrHandler: func(*cli.Context, error) {}, OnUsageError: term.BadFlag,
		DisableSliceFlagSeparator: true, HideHelp: true, HideVersion: true,
		Flags: []cli.Flag{
			&cli.StringFlag{
				Name:    "output",
				Aliases: []string{"o"},
				Value:   "table",
				Usage:   "Output `FORMAT`: table, wide, json, yaml or name",
			},
			&cli.StringFlag{
				Name:    "home",
				EnvVars: []string{"IDLEMESH_HOME"},
				Usage:   "Home `DIR`, which holds keys, the ledger and blobs",
			},
		},
		Commands: []*cli.Command{
			t.submitCommand(), t.callCommand(), t.jobCommand(), t.dataCommand(),
			t.ledger().WithBadges(t.market().MarketCommand()), t.ledger().LedgerCommand(),
			t.ledger().AccountCommand(), t.ledger().ExchangeCommand(),
			t.newCommand(), t.moduleCommand(), t.setupCommand(), t.devCommand(),
			t.withService(t.nodeCommand()), t.meshCommand(),
			t.serving().WithAPIKeys(t.ledger().KeyCommand()),
			t.serving().ModelsCommand(), t.serving().ServeCommand(), t.serving().RunCommand(),
			t.serving().BatchCommand(),
			nodeweb.DashboardCommand(t.Terminal), t.market().AlertsCommand(), t.benchCommand(), t.doctorCommand(),
			t.completionCommand(), t.versionCommand(), t.workerCommand(), t.packagingCommand(),
		},
		Before: func(c *cli.Context) error {
			detectTeam(c)
			return term.CheckFormat(c)
		},
	}
	applyConventions(app.Commands)
	guardMoneyCommands(app.Commands)
	return app
}

// This map lists command names that are interchangeable, such as ls and list.
var synonyms = map[string]string{"ls": "list", "list": "ls", "rm": "remove", "remove": "rm"}

// applyConventions replaces urfave/cli's help and flag errors with ours, and adds the synonyms of each command.
func applyConventions(cmds []*cli.Command) {
	for _, c := range cmds {
		c.HideHelp, c.OnUsageError = true, term.BadFlag
		if synonym, ok := synonyms[c.Name]; ok {
			c.Aliases = append(c.Aliases, synonym)
		}
		applyConventions(c.Subcommands)
	}
}
