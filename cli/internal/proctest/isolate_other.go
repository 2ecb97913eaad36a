//go:build !linux

package proctest

import "syscall"

func isolated() bool { return false }

func childAttributes() *syscall.SysProcAttr { return nil }
