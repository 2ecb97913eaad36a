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
	return forEachThread(func(id int) error { return unix.SchedSetaffinity(id, &set) })
}

// forEachThread applies a per-thread setting to every thread of the process. It repeats until a pass finds no new
// thread. That covers them all, because any later thread inherits the setting.
func forEachThread(apply func(id int) error) error {
	done := map[int]bool{}
	for found := true; found; {
		threads, err := os.ReadDir("/proc/self/task")
		if err != nil {
			return err
		}
		found = false
		for _, thread := range threads {
			id, _ := strconv.Atoi(thread.Name())
			if done[id] {
				continue
			}
			done[id], found = true, true
			if err := apply(id); err != nil && !errors.Is(err, unix.ESRCH) {
				return err
			}
		}
	}
	return nil
}
