package cli

import (
	"context"
	"os"
	"os/signal"

	"github.com/urfave/cli/v2"

	"idlemesh/sandbox/worker"
)

// workerCommand is the hidden command with which a node re-executes this binary as a sandbox worker.
func (t commands) workerCommand() *cli.Command {
	return &cli.Command{Name: "worker", Hidden: true, Action: func(c *cli.Context) error {
		// A terminal sends Ctrl-C to the whole process group, but the node decides when its workers exit.
		signal.Ignore(os.Interrupt)
		return worker.Main(context.WithoutCancel(c.Context))
	}}
}
