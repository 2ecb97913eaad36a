//go:build !linux

package sandbox

import (
	"context"
	"syscall"
)

func dieWithParent() *syscall.SysProcAttr { return nil }

// IsWorker reports whether a process is a worker. It can only tell on Linux, so it returns false here.
func IsWorker(int) bool { return false }

func ensureDeviceFiles(context.Context) error { return nil }
