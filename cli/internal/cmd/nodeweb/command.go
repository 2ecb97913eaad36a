package nodeweb

import (
	"context"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/cmd/ledgercmd"
	"idlemesh/cli/internal/cmd/servecmd"
	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/term"
)

// homeCommands implements dashboard.CommandRunner.
type homeCommands struct{ home string }

func (h homeCommands) Run(ctx context.Context, t term.Terminal, args ...string) error {
	app := &cli.App{
		Name: "meshctl", Writer: t.Err, ErrWriter: t.Err, ExitErrHandler: func(*cli.Context, error) {}, HideHelp: true,
		Flags: []cli.Flag{&cli.StringFlag{Name: "home"}, &cli.StringFlag{Name: "output", Value: "table"}},
		Commands: []*cli.Command{
			ledgercmd.Commands{Terminal: t}.AccountCommand(), servecmd.Commands{Terminal: t}.ModelsCommand(),
		},
		Before: func(c *cli.Context) error {
			if now, err := localnode.Home(c); err != nil || now == h.home {
				return err
			}
			return term.Usage("restart the dashboard", "this home has switched to another mesh")
		},
	}
	for _, group := range app.Commands {
		group.HideHelp = true
		for _, c := range group.Subcommands {
			c.HideHelp = true // Otherwise a field with the value "help" would be taken for a command.
		}
	}
	return app.RunContext(ctx, append([]string{app.Name, "--home", h.home}, args...))
}
