package cmd

import (
	"testing"
	"time"

	"github.com/urfave/cli/v2"
)

func TestRaftTimeoutReachesNodeConfig(t *testing.T) {
	for flag, want := range map[string]time.Duration{
		"--keeper": 0, "--raft-timeout=100ms": 100 * time.Millisecond, "--raft-timeout=10s": 10 * time.Second,
	} {
		var cmds commands
		app := cli.App{Flags: cmds.nodeCommand().Command("run").Flags, Action: func(c *cli.Context) error {
			cfg, err := cmds.nodeConfig(c)
			if cfg.Heartbeat != want {
				t.Errorf("%s: Heartbeat = %v, want %v", flag, cfg.Heartbeat, want)
			}
			return err
		}}
		app.Flags = append(app.Flags, &cli.StringFlag{Name: "home", Value: t.TempDir()})
		if err := app.Run([]string{"run", "--device=cpu", flag}); err != nil {
			t.Errorf("%s: %v", flag, err)
		}
	}
}
