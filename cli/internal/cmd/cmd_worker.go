package cmd

import (
	"context"
	"os"
	"os/signal"
	"strings"

	"github.com/urfave/cli/v2"

	"idlemesh/sandbox/worker"
)

// noteMissingLayers warns if this system has no Landlock or no seccomp, as in some hosted notebooks.
func (t commands) noteMissingLayers() {
	if missing := worker.MissingInKernel(); len(missing) > 0 {
		t.State("warning", "this system lacks "+strings.Join(missing, " and ")+
			", so modules run here with less isolation; run only those that you trust")
	}
}

// workerCommand is the hidden command with which a node re-executes this binary as a sandbox worker.
func (t commands) workerCommand() *cli.Command {
	return &cli.Command{Name: "worker", Hidden: true, Action: func(c *cli.Context) error {
		// Ignore Ctrl-C. The terminal sends it to the whole process group, but a worker should exit only when its
		// node tells it to.
		signal.Ignore(os.Interrupt)
		return worker.Main(context.WithoutCancel(c.Context))
	}}
}
