package host

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// processCPUTime returns the CPU time of a process, or zero if it has exited.
func processCPUTime(pid int) time.Duration {
	const tick, userField = 10 * time.Millisecond, 11
	fields := statFields(fmt.Sprintf("/proc/%d/stat", pid))
	if len(fields) <= userField+1 {
		return 0
	}
	var user, system time.Duration
	_, _ = fmt.Sscan(fields[userField]+" "+fields[userField+1], &user, &system)
	return (user + system) * tick
}

// A runnableCounter counts the threads of some processes that run or wait for a CPU.
type runnableCounter struct{}

func (runnableCounter) count(pids []int) (n int) {
	for _, pid := range pids {
		threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", pid)) // The pattern is valid.
		for _, path := range threads {
			if fields := statFields(path); len(fields) > 0 && fields[0] == "R" {
				n++
			}
		}
	}
	return n
}

// statFields returns the fields of a stat file in /proc that follow the program's name. It returns none for a process
// or thread that has just exited.
func statFields(path string) []string {
	data, _ := os.ReadFile(path)
	stat := string(data)
	return strings.Fields(stat[strings.LastIndexByte(stat, ')')+1:])
}
