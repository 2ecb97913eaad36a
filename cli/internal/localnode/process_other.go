//go:build unix && !linux

package localnode

import "syscall"

// Dependent returns the attributes of a child in its own process group, so that Ctrl-C reaches only the parent, which
// stops the child.
func Dependent() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }
