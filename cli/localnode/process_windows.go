package localnode

import (
	"os"
	"syscall"

	"golang.org/x/sys/windows"
)

// detached returns the attributes of a process that survives the closing of its terminal.
func detached() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{CreationFlags: windows.DETACHED_PROCESS | windows.CREATE_NEW_PROCESS_GROUP}
}

// Dependent returns the attributes of a child in its own process group, which its parent stops.
func Dependent() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{CreationFlags: windows.CREATE_NEW_PROCESS_GROUP}
}

// AskToEnd kills the process, because Windows cannot ask a process without a window to exit.
func AskToEnd(p *os.Process) error { return p.Kill() }
