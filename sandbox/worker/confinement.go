package worker

import (
	"slices"
	"strings"
	"sync"
)

// A confinement restricts a worker in three stages. First, the worker drops privileges before it opens its device.
// Second, it sets resource limits once the device is open. Third, before it is bound to a tenant, it loses the
// ability to open files and sockets and to start processes.
type confinement interface {
	// drop gives up privileges and inherited files.
	drop() error
	// limit sets resource limits, and returns the names of the sandbox layers that it could not enable. The memory
	// limit is in bytes and excludes a GPU driver's memory.
	limit(memory uint64, driver bool) (missing []string, err error)
	// apply blocks file access and system calls on every thread, except those that the given permissions allow. It
	// returns the names of the sandbox layers that it could not enable.
	apply(n permissions) (missing []string, err error)
}

// These are the names of the sandbox layers. A node advertises the layers that it could not enable.
const (
	noNewPrivs  = "no-new-privs"
	noCoreDumps = "no-core-dumps"
	memoryLimit = "memory-limit"
	landlocked  = "landlock"
	seccomp     = "seccomp"
	// This layer is the strict system call allowlist. A worker with a GPU driver uses a denylist instead, and reports
	// the layer as missing.
	narrow = "narrow-seccomp"
)

// permissions lists what a confined worker may still do.
type permissions struct {
	dir    string // directory that the worker may read; empty means none
	writes bool   // the worker may also create files in dir
	driver bool   // a GPU driver needs to open files and make arbitrary system calls
	// A worker with a driver loses the files in the private directories, and keeps the others.
	private []string
	// If denied is not nil, it receives the system calls that are refused, where the system can tell.
	denied *callLog
}

// A callLog is a set of names of system calls. It is safe for concurrent use.
type callLog struct {
	mu    sync.Mutex
	names []string
}

func (l *callLog) add(name string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if i, found := slices.BinarySearch(l.names, name); !found {
		l.names = slices.Insert(l.names, i, name)
	}
}

// String lists the names in alphabetical order.
func (l *callLog) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Join(l.names, ", ")
}

// hasDriver reports whether a backend uses a GPU driver. Such a driver keeps opening files and making system calls
// after the device has been opened.
func hasDriver(backend string) bool { return backend == "cuda" || backend == "opencl" }

// noConfinement is used on platforms without sandboxing support and for in-process workers.
type noConfinement struct{}

func (noConfinement) drop() error { return nil }

func (noConfinement) limit(uint64, bool) ([]string, error) {
	return []string{noNewPrivs, noCoreDumps, memoryLimit, landlocked, seccomp}, nil
}

func (noConfinement) apply(permissions) ([]string, error) { return nil, nil }
