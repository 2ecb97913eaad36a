package localnode

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
)

// KillCommand returns the shell command that ends a process on this system. Unless it is forced, the process may shut
// down gracefully; Windows has no such command for a process without a window.
func KillCommand(pid int, force bool) string {
	switch {
	case runtime.GOOS == "windows":
		return fmt.Sprint("taskkill /f /pid ", pid)
	case force:
		return fmt.Sprint("kill -9 ", pid)
	}
	return fmt.Sprint("kill ", pid)
}

// RunningPID reports whether a process holds the lock of the home's node, and which.
func RunningPID(home string) (pid int, running bool) {
	for _, base := range []string{NodeBase(home), EmbeddedBase(home)} {
		if IsLocked(base) {
			return LockPID(base), true
		}
	}
	return 0, false
}

// HoldsLock reports whether a PID from a home's lock file is the node's process here. A node in a container writes a
// PID of its own namespace, which belongs to some other process outside.
func HoldsLock(home string, pid int) bool {
	if runtime.GOOS != "linux" {
		return pid > 1
	}
	open, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", pid))
	for _, base := range []string{NodeBase(home), EmbeddedBase(home)} {
		lock, err := os.Stat(base + ".lock")
		if err == nil && slices.ContainsFunc(open, func(fd string) bool {
			file, err := os.Stat(fd)
			return err == nil && os.SameFile(lock, file)
		}) {
			return true
		}
	}
	return false
}
