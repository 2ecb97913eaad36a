package worker

import (
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

const (
	lowestNice = 19
	// These values are from linux/ioprio.h.
	ioprioWhoThread = 1
	ioprioIdle      = 3 << 13
)

// prepareBackground returns a function that gives all present and future threads the lowest CPU and disk priority.
// prepareBackground must run before the process becomes undumpable, after which only root can open its files in /proc.
// The returned function must run before the seccomp filter is installed.
//
// Every step is optional, because containers and emulators refuse some of them, and a task can run without any.
func prepareBackground() (lowerPriority func()) {
	_ = os.WriteFile("/proc/self/oom_score_adj", []byte("1000"), 0) // The kernel then kills workers first.
	autogroup, err := os.OpenFile("/proc/self/autogroup", os.O_WRONLY, 0)
	return func() {
		if err == nil {
			lowerAutogroup(autogroup)
		}
		_ = forEachThread(func(id int) error {
			_ = unix.Setpriority(unix.PRIO_PROCESS, id, lowestNice)
			_ = unix.SchedSetAttr(id, &unix.SchedAttr{Policy: unix.SCHED_IDLE, Nice: lowestNice}, 0)
			_, _, _ = unix.Syscall(unix.SYS_IOPRIO_SET, ioprioWhoThread, uintptr(id), ioprioIdle)
			return nil
		})
	}
}

// lowerAutogroup moves the process to a session of its own with the lowest priority, and closes the file. With
// autogroups, Linux divides the CPU equally among sessions, and a thread's priority counts only within its session.
func lowerAutogroup(autogroup *os.File) {
	if _, err := unix.Setsid(); err != nil { // The session is still the node's, which must keep its priority.
		autogroup.Close()
		return
	}
	// The kernel accepts only one such write every 100 ms from all unprivileged processes together. Retrying in a
	// goroutine keeps the task from waiting. The goroutine ends with the process at the latest.
	go func() {
		defer autogroup.Close()
		for {
			if _, err := unix.Write(int(autogroup.Fd()), fmt.Append(nil, lowestNice)); !errors.Is(err, unix.EAGAIN) {
				return
			}
			time.Sleep(50 * time.Millisecond)
		}
	}()
}
