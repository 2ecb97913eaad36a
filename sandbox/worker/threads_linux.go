package worker

import (
	"errors"
	"os"
	"strconv"

	"golang.org/x/sys/unix"
)

// pinToCPUs confines the process to the last n of its CPUs. Every worker of a node chooses the same ones, so the limit
// holds for all of them together.
func pinToCPUs(n int) error {
	var set unix.CPUSet
	if err := unix.SchedGetaffinity(0, &set); err != nil {
		return err
	}
	for cpu := 0; set.Count() > n; cpu++ {
		set.Clear(cpu)
	}
	// Affinity belongs to a thread, and a new thread inherits it. A pass that finds no new thread has covered them all.
	pinned := map[int]bool{}
	for found := true; found; {
		threads, err := os.ReadDir("/proc/self/task")
		if err != nil {
			return err
		}
		found = false
		for _, thread := range threads {
			id, _ := strconv.Atoi(thread.Name())
			if pinned[id] {
				continue
			}
			pinned[id], found = true, true
			if err := unix.SchedSetaffinity(id, &set); err != nil && !errors.Is(err, unix.ESRCH) {
				return err
			}
		}
	}
	return nil
}
