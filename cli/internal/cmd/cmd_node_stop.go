package cmd

import (
	"fmt"
	"os"
	"runtime"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/term"
	"idlemesh/mesh/delay"
)

// stopTimeout is how long node stop waits. A node that runs as a service drains first.
const stopTimeout = serviceDrain + time.Minute

type stopView struct {
	Stopped bool `json:"stopped"` // false if no node was running
	PID     int  `json:"pid,omitempty"`
}

func (t commands) nodeStop(c *cli.Context) error {
	dir, err := localnode.Home(c)
	if err != nil {
		return err
	}
	var v stopView
	if v.PID, v.Stopped = localnode.RunningPID(dir); v.Stopped {
		if err := t.stopProcess(c, dir, v.PID); err != nil {
			return err
		}
	}
	return term.Show(t.Terminal, c, v, []term.Column[stopView]{{Head: "node", Cell: func(v stopView) string {
		if !v.Stopped {
			return "was not running"
		}
		return fmt.Sprintf("stopped (process %d)", v.PID)
	}}})
}

// stopProcess asks the process that runs a home's node to end, and waits until it has released the node.
func (t commands) stopProcess(c *cli.Context, home string, pid int) error {
	if !localnode.HoldsLock(home, pid) {
		return &term.Refusal{Status: 1, Text: "node stop: cannot find the node's process",
			Next: "stop it where it was started"}
	}
	p, err := os.FindProcess(pid)
	if err == nil && runtime.GOOS == "windows" { // Only a parent can ask a Windows process to end.
		err = p.Kill()
	} else if err == nil {
		err = localnode.AskToEnd(p)
	}
	if err != nil {
		return fmt.Errorf("node stop: process %d: %w", pid, err)
	}
	t.Hint("stopping", fmt.Sprint("process ", pid))
	for end := time.Now().Add(stopTimeout); time.Now().Before(end); {
		if now, running := localnode.RunningPID(home); !running || now != pid {
			return nil
		}
		if !delay.Sleep(c.Context, localnode.PollInterval) {
			return c.Err()
		}
	}
	return &term.Refusal{Status: 1, Text: fmt.Sprintf("node stop: process %d is still running", pid),
		Next: localnode.KillCommand(pid, true)}
}
