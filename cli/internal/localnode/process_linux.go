package localnode

import "syscall"

// Dependent returns the attributes of a child that gets SIGTERM when its parent dies. The child has its own process
// group, so Ctrl-C reaches only the parent, which stops the child.
func Dependent() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGTERM}
}
