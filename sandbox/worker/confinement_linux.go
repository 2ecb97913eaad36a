package worker

import (
	"fmt"
	"maps"
	"os"
	"runtime"
	"slices"

	filter "github.com/elastic/go-seccomp-bpf"
	"github.com/elastic/go-seccomp-bpf/arch"
	"github.com/landlock-lsm/go-landlock/landlock"
	abi "github.com/landlock-lsm/go-landlock/landlock/syscall"
	"golang.org/x/sys/unix"
)

// osConfinement confines a worker with rlimits, Landlock and seccomp.
type osConfinement struct{}

func (osConfinement) apply(n permissions) (missing []string, err error) {
	if !hasLandlock() || n.driver {
		missing = append(missing, landlocked)
	}
	restrict := applyLandlock
	if n.driver {
		restrict = hidePrivateDirs
	}
	if hasLandlock() {
		if err := restrict(n); err != nil {
			return nil, fmt.Errorf("landlock: %w", err)
		}
	}
	if !hasSeccompFilters() {
		return append(missing, seccomp), nil
	}
	if err := applySeccomp(n); err != nil {
		return nil, fmt.Errorf("seccomp: %w", err)
	}
	if n.driver {
		missing = append(missing, narrow)
	}
	return missing, nil
}

// MissingInKernel returns the sandbox layers that this system gives to no worker. Workers run without them.
func MissingInKernel() (missing []string) {
	if !hasLandlock() {
		missing = append(missing, landlocked)
	}
	if !hasSeccompFilters() {
		missing = append(missing, seccomp)
	}
	return missing
}

func hasLandlock() bool {
	version, err := abi.LandlockGetABIVersion()
	return err == nil && version >= 1
}

// hasSeccompFilters reports whether this process may install a filter on all of its threads. Some sandboxes and
// emulators have the system call, but no filters. As in libseccomp, the probe is a null filter, which only a kernel
// that accepts the mode and the flag goes on to read.
func hasSeccompFilters() bool {
	_, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, unix.SECCOMP_FILTER_FLAG_TSYNC, 0)
	return errno == unix.EFAULT
}

// applySeccomp installs the seccomp filters on every thread.
func applySeccomp(n permissions) error {
	runtime.LockOSThread() // TSYNC copies no_new_privs from this thread to the others
	defer runtime.UnlockOSThread()
	if err := filter.SetNoNewPrivs(); err != nil {
		return err
	}
	all, err := filters(n)
	if err == nil && n.denied != nil && loadLogging(all, n.denied) == nil {
		return nil
	}
	for _, p := range all {
		if err == nil {
			err = filter.LoadFilter(filter.Filter{Flag: filter.FilterFlagTSync, Policy: p})
		}
	}
	return err
}

// applyLandlock restricts every thread to the files below n.dir. It uses Landlock ABI version 5, because version 6
// would also block the signals that the Landlock library sends to the other threads. The seccomp filter restricts
// signals instead.
func applyLandlock(n permissions) error {
	var rules []landlock.Rule
	switch {
	case n.dir == "":
	case n.writes:
		const make = abi.AccessFSReadFile | abi.AccessFSReadDir | abi.AccessFSWriteFile | abi.AccessFSMakeReg |
			abi.AccessFSMakeDir | abi.AccessFSRemoveFile
		rules = append(rules, landlock.PathAccess(make, n.dir))
	default:
		rules = append(rules, landlock.PathAccess(abi.AccessFSReadFile|abi.AccessFSReadDir, n.dir))
	}
	return landlock.V5.BestEffort().Restrict(rules...)
}

// allowedCalls are the system calls that the Go runtime, wazero and the frame pipes need. All others fail with EPERM.
// Names that do not exist on the CPU architecture are skipped.
var (
	allowedCalls = []string{
		"read", "write", "readv", "writev", "pread64", "pwrite64", "lseek", "close", "fstat",
		"newfstatat", "statx", "fcntl",
		"poll", "ppoll", "epoll_create1", "epoll_ctl", "epoll_wait", "epoll_pwait", "eventfd2", "pipe2",
		"mmap", "mprotect", "munmap", "mremap", "madvise", "mincore", "brk", "membarrier",
		"futex", "sched_yield", "sched_getaffinity", "nanosleep", "clock_nanosleep", "clock_gettime", "clock_getres",
		"gettimeofday", "restart_syscall",
		"rt_sigaction", "rt_sigprocmask", "rt_sigreturn", "sigaltstack",
		"set_robust_list", "rseq", "arch_prctl", "set_tid_address", "exit", "exit_group",
		"getpid", "gettid", "getrandom", "getrusage", "getrlimit", "uname", "sysinfo",
	}
	// argumentCalls are allowed only with certain arguments.
	argumentCalls = []string{"clone", "tgkill", "kill", "prlimit64"}
	// writeCalls are also allowed in a worker that writes to the compile cache.
	writeCalls = []string{"openat", "mkdirat", "renameat", "renameat2", "unlinkat", "fsync", "ftruncate", "getdents64"}
	// dangerousCalls is the denylist for a worker with a GPU driver. An allowlist is impractical there because the
	// system calls that a driver makes change between versions.
	//
	// The list lacks bind and listen, because libcuda fails with error 304 unless it can listen on an abstract Unix
	// socket. A context is created long after the filter, and again after each pause. The worker can make no other kind
	// of socket, and accepts no connection.
	dangerousCalls = []string{
		"fork", "vfork", "execve", "execveat", "ptrace", "process_vm_readv", "process_vm_writev",
		"process_madvise", "kcmp",
		"pidfd_open", "pidfd_getfd", "pidfd_send_signal", "tkill", "rt_sigqueueinfo", "rt_tgsigqueueinfo",
		"accept", "accept4", "socketpair", "open_by_handle_at", "name_to_handle_at", "fanotify_init",
		"mount", "umount2", "mount_setattr", "move_mount", "open_tree", "fsopen", "fsconfig", "fsmount", "fspick",
		"pivot_root", "chroot", "unshare", "setns",
		"keyctl", "add_key", "request_key", "bpf", "perf_event_open", "io_uring_setup", "io_uring_enter",
		"io_uring_register", "userfaultfd",
		"init_module", "finit_module", "delete_module", "kexec_load", "kexec_file_load", "reboot", "swapon", "swapoff",
		"acct", "quotactl", "syslog",
		"settimeofday", "clock_settime", "clock_adjtime", "adjtimex", "sethostname", "setdomainname", "iopl",
		"ioperm", "vhangup", "personality",
		"setuid", "setgid", "setreuid", "setregid", "setresuid", "setresgid", "setgroups", "setfsuid", "setfsgid",
		"capset", "seccomp", "clone3",
		"shmget", "shmat", "shmctl", "msgget", "msgsnd", "msgrcv", "msgctl", "semget", "semop", "semctl",
		"mq_open", "lookup_dcookie",
	}
)

// filters returns the seccomp filters. The kernel runs all of them on each system call and applies the strictest
// result. The last filter is the allowlist, which also prevents loading more filters. Each earlier filter denies
// certain arguments of one system call.
//
// The filters cannot be merged because of a flaw in the seccomp library. After its generated code loads an argument,
// later checks treat that argument as the system call number.
func filters(n permissions) ([]filter.Policy, error) {
	a, err := arch.GetInfo("")
	if err != nil {
		return nil, err
	}
	var all []filter.Policy
	refuse := func(call string, argument uint32, is filter.Operation, value uint64) {
		all = append(all, filter.Policy{DefaultAction: filter.ActionAllow,
			Syscalls: []filter.SyscallGroup{{Action: filter.ActionErrno,
				NamesWithCondtions: []filter.NameWithConditions{
					{
						Name: call, Conditions: filter.ArgumentConditions{
							{Argument: argument, Operation: is, Value: value},
						},
					},
				}}}})
	}
	own := uint64(os.Getpid())
	refuse("clone", 0, filter.BitsNotSet, unix.CLONE_THREAD)
	refuse("tgkill", 0, filter.NotEqual, own)
	refuse("kill", 0, filter.NotEqual, own)
	refuse("prlimit64", 2, filter.NotEqual, 0) // reading limits is allowed
	if !n.driver {
		// Deny shared mappings, because they would bypass the RLIMIT_DATA memory limit.
		refuse("mmap", 3, filter.BitsSet, unix.MAP_SHARED)
	}
	names := slices.Concat(allowedCalls, argumentCalls)
	switch {
	case n.driver:
		refuse("socket", 0, filter.NotEqual, unix.AF_UNIX)
		names = slices.DeleteFunc(slices.Collect(maps.Keys(a.SyscallNames)), func(name string) bool {
			return slices.Contains(dangerousCalls, name)
		})
	case n.writes:
		names = slices.Concat(names, writeCalls)
	case n.dir != "":
		names = append(names, "openat")
		refuse("openat", 2, filter.BitsSet, unix.O_WRONLY|unix.O_RDWR|unix.O_CREAT|unix.O_TRUNC)
	}
	names = slices.DeleteFunc(names, func(name string) bool { _, ok := a.SyscallNames[name]; return !ok })
	return append(all, filter.Policy{DefaultAction: filter.ActionErrno, Syscalls: []filter.SyscallGroup{
		{Names: names, Action: filter.ActionAllow},
		// A seccomp filter cannot inspect the flags of clone3. Returning ENOSYS makes libc fall back to clone, whose
		// flags can be inspected.
		{Names: []string{"clone3"}, Action: filter.ActionErrno | filter.Action(unix.ENOSYS)},
	}}), nil
}
