package worker

import (
	"errors"
	"fmt"
	"os"
	"strconv"

	"golang.org/x/sys/unix"
)

const (
	// maxFiles is a worker's limit on open files. It covers the standard streams, the Go runtime and the compile
	// cache.
	maxFiles = 128
	// driverFiles is the open-file limit for a worker with a GPU driver. The driver opens dozens of files per GPU and
	// context. NVIDIA documents no upper bound, so the value is four times the usual default limit.
	driverFiles = 4096
	// driverData is the extra memory, in bytes, that a GPU driver may allocate after startup. It covers the CUDA
	// context, the JIT compiler and cuBLAS.
	driverData = 4 << 30
)

// drop gives up privileges and inherited files. It runs before the device is opened.
func (osConfinement) drop() error {
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return fmt.Errorf("set no_new_privs: %w", err)
	}
	if err := unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0); err != nil {
		return fmt.Errorf("clear dumpable flag: %w", err)
	}
	if err := closeInherited(); err != nil {
		return fmt.Errorf("close inherited files: %w", err)
	}
	return nil
}

// dataSize returns the bytes that currently count against RLIMIT_DATA, or zero if /proc is unavailable.
func dataSize() uint64 {
	var other, pages uint64
	statm, _ := os.ReadFile("/proc/self/statm")
	_, _ = fmt.Sscan(string(statm), &other, &other, &other, &other, &other, &pages)
	return pages * uint64(os.Getpagesize())
}

func (osConfinement) limit(memory uint64, driver bool) (missing []string, err error) {
	limits := map[int]uint64{unix.RLIMIT_CORE: 0, unix.RLIMIT_NOFILE: maxFiles}
	var besides uint64
	if driver {
		limits[unix.RLIMIT_NOFILE], besides = driverFiles, dataSize()+driverData
	}
	if memory > 0 {
		// Limit memory with an rlimit, which needs neither privileges nor a cgroup. RLIMIT_AS would not work, because
		// Go, wazero and GPU drivers reserve address space that they never use.
		limits[unix.RLIMIT_DATA] = memory + besides
	}
	for which, n := range limits {
		var now unix.Rlimit
		if err := unix.Getrlimit(which, &now); err != nil {
			return nil, fmt.Errorf("limit %d: %w", which, err)
		}
		n = min(n, now.Max)
		if err := unix.Setrlimit(which, &unix.Rlimit{Cur: n, Max: n}); err != nil {
			return nil, fmt.Errorf("limit %d: %w", which, err)
		}
	}
	if memory == 0 {
		missing = append(missing, memoryLimit)
	}
	return missing, nil
}

// closeInherited closes file descriptors that this process inherited by accident, for example from a C library in the
// parent. It recognises them by their lack of FD_CLOEXEC, since Go sets that flag on every file that this process
// opens.
func closeInherited() error {
	const standard = 3
	all, err := os.ReadDir("/proc/self/fd")
	if errors.Is(err, os.ErrNotExist) {
		return nil // there is no /proc
	}
	for _, e := range all {
		fd, _ := strconv.Atoi(e.Name())
		if flags, err := unix.FcntlInt(uintptr(fd), unix.F_GETFD, 0); fd >= standard && err == nil &&
			flags&unix.FD_CLOEXEC == 0 {
			_ = unix.Close(fd) // the descriptor is released even on error
		}
	}
	return err
}
