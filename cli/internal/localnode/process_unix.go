//go:build unix

package localnode

import (
	"os"
	"syscall"
)

// detached returns the attributes of a process that survives the closing of its terminal.
func detached() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setsid: true} }

// AskToEnd asks a process to shut down gracefully.
func AskToEnd(p *os.Process) error { return p.Signal(syscall.SIGTERM) }
