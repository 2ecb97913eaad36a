package worker

// A confinement restricts a worker in three stages. First, the worker drops privileges before it opens its device.
// Second, it sets resource limits once the device is open. Third, before it is bound to a tenant, it loses the
// ability to open files and sockets and to start processes.
type confinement interface {
	// drop gives up privileges and inherited files.
	drop() error
	// limit sets resource limits and returns the missing layers. The memory limit is in bytes and excludes a GPU
	// driver's memory.
	limit(memory uint64, driver bool) (missing []string, err error)
	// apply blocks file access and system calls on every thread, except for what n allows, and returns the missing
	// layers.
	apply(n permissions) (missing []string, err error)
}

// Names of the confinement layers. Adverts list the ones that are missing.
const (
	noNewPrivs  = "no-new-privs"
	noCoreDumps = "no-core-dumps"
	memoryLimit = "memory-limit"
	landlocked  = "landlock"
	seccomp     = "seccomp"
	narrow      = "narrow-seccomp" // missing if a GPU driver forces a syscall denylist instead of an allowlist
)

// permissions lists what a confined worker may still do.
type permissions struct {
	dir    string // directory that the worker may read; empty means none
	writes bool   // the worker may also create files in dir
	driver bool   // a GPU driver needs to open files and make arbitrary system calls
}

// hasDriver reports whether a backend has a driver that opens files and makes its own system calls after the device
// is open.
func hasDriver(backend string) bool { return backend == "cuda" }

// noConfinement is used on platforms without sandboxing support and for in-process workers.
type noConfinement struct{}

func (noConfinement) drop() error { return nil }

func (noConfinement) limit(uint64, bool) ([]string, error) {
	return []string{noNewPrivs, noCoreDumps, memoryLimit, landlocked, seccomp}, nil
}

func (noConfinement) apply(permissions) ([]string, error) { return nil, nil }
