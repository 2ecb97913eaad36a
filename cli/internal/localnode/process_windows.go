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

// AskToEnd sends Ctrl-Break to a process that was started as a Dependent. Without a shared console, Windows has no such
// request, and the process is killed.
func AskToEnd(p *os.Process) error {
	if windows.GenerateConsoleCtrlEvent(windows.CTRL_BREAK_EVENT, uint32(p.Pid)) == nil {
		return nil
	}
	return p.Kill()
}
