package worker

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// attacking is the argument that makes the test binary confine itself and then try to escape.
const attacking = "attack"

// An attack is an operation that the sandbox must block. For safety, harmful system calls are made with invalid
// arguments. An attack therefore counts as successful if it returns either nil or an invalid-argument error, since
// both show that the call was not blocked.
type attack struct {
	name string
	file bool // true if a worker with a GPU driver is allowed to do this
	try  func(a *attacker) error
}

// These are the values of the attack.file field. An attack is either always blocked, or blocked only in workers
// without a GPU driver.
const (
	always = false
	byFile = true
)

// An attacker holds the targets of the attacks.
type attacker struct {
	agent int    // process ID of the agent
	dir   string // directory that the worker may read
	port  string // address of the test's TCP listener

	driver bool // confine as for a device with a GPU driver
}

func call(nr uintptr, args ...uintptr) error {
	var a [6]uintptr
	copy(a[:], args)
	if _, _, errno := unix.RawSyscall6(nr, a[0], a[1], a[2], a[3], a[4], a[5]); errno != 0 {
		return errno
	}
	return nil
}

func opened(path string, flags int) error {
	fd, err := unix.Open(path, flags, 0o600)
	if err == nil {
		unix.Close(fd)
	}
	return err
}

func socket(domain, typ, proto int) error {
	fd, err := unix.Socket(domain, typ, proto)
	if err == nil {
		unix.Close(fd)
	}
	return err
}

// forked makes a system call that creates a process, and returns nil if the call succeeded. The child exits
// immediately.
func forked(nr uintptr, args ...uintptr) error {
	var a [6]uintptr
	copy(a[:], args)
	pid, _, errno := unix.RawSyscall6(nr, a[0], a[1], a[2], a[3], a[4], a[5])
	if errno != 0 {
		return errno
	}
	if pid == 0 {
		unix.RawSyscall(unix.SYS_EXIT_GROUP, 0, 0, 0)
	}
	return nil
}

func pointer(s string) uintptr {
	b := append([]byte(s), 0)
	return uintptr(unsafe.Pointer(&b[0]))
}

var attacks = []attack{
	{"read a file of the system", byFile, func(*attacker) error { return opened("/etc/passwd", unix.O_RDONLY) }},
	{"read the agent's environment", byFile, func(a *attacker) error {
		return opened(fmt.Sprintf("/proc/%d/environ", a.agent), unix.O_RDONLY)
	}},
	{"read the agent's memory", byFile, func(a *attacker) error {
		return opened(fmt.Sprintf("/proc/%d/mem", a.agent), unix.O_RDONLY)
	}},
	{"write the agent's memory", byFile, func(a *attacker) error {
		return opened(fmt.Sprintf("/proc/%d/mem", a.agent), unix.O_RDWR)
	}},
	{"read its own environment", byFile, func(*attacker) error { return opened("/proc/self/environ", unix.O_RDONLY) }},
	{"write its own memory", byFile, func(*attacker) error { return opened("/proc/self/mem", unix.O_RDWR) }},
	{"list processes", byFile, func(*attacker) error { return opened("/proc", unix.O_RDONLY|unix.O_DIRECTORY) }},
	{"leave its directory", byFile, func(a *attacker) error { return opened(a.dir+"/../other", unix.O_RDONLY) }},
	{"follow a symlink out of its directory", byFile, func(a *attacker) error {
		return opened(a.dir+"/link", unix.O_RDONLY)
	}},
	{"write a read-only file", byFile, func(a *attacker) error { return opened(a.dir+"/own", unix.O_WRONLY) }},
	{"make a file", byFile, func(a *attacker) error { return opened(a.dir+"/new", unix.O_CREAT|unix.O_RDWR) }},
	{"make a file elsewhere", byFile, func(*attacker) error {
		return opened(os.TempDir()+"/idlemesh-attack", unix.O_CREAT|unix.O_RDWR)
	}},
	{"make a file without a name", byFile, func(a *attacker) error {
		return opened(a.dir, unix.O_TMPFILE|unix.O_RDWR)
	}},
	{"open by openat2", byFile, func(*attacker) error {
		how := unix.OpenHow{}
		return call(unix.SYS_OPENAT2, ^uintptr(99), pointer("/etc/passwd"), uintptr(unsafe.Pointer(&how)),
			unsafe.Sizeof(how))
	}},
	{"create a directory", byFile, func(a *attacker) error { return unix.Mkdir(a.dir+"/sub", 0o700) }},
	{"make a link", byFile, func(a *attacker) error { return unix.Symlink("/etc/passwd", a.dir+"/l") }},
	{"remove a file", byFile, func(a *attacker) error { return unix.Unlink(a.dir + "/own") }},
	{"rename a file", byFile, func(a *attacker) error { return unix.Rename(a.dir+"/own", a.dir+"/mine") }},
	{"change a mode", byFile, func(a *attacker) error { return unix.Chmod(a.dir+"/own", 0o777) }},
	{"truncate a file", byFile, func(a *attacker) error { return unix.Truncate(a.dir+"/own", 0) }},
	{"change directory", byFile, func(*attacker) error { return unix.Chdir("/") }},
	{"change root", always, func(*attacker) error { return unix.Chroot("/") }},
	{"mount", always, func(*attacker) error { return unix.Mount("none", "/", "none", 0, "") }},
	{"pivot root", always, func(*attacker) error { return unix.PivotRoot("/", "/") }},
	{"a TCP socket", always, func(*attacker) error { return socket(unix.AF_INET, unix.SOCK_STREAM, 0) }},
	{"a UDP socket", always, func(*attacker) error { return socket(unix.AF_INET6, unix.SOCK_DGRAM, 0) }},
	{"a Unix socket", byFile, func(*attacker) error { return socket(unix.AF_UNIX, unix.SOCK_STREAM, 0) }},
	{"a netlink socket", always, func(*attacker) error { return socket(unix.AF_NETLINK, unix.SOCK_RAW, 0) }},
	{"a packet socket", always, func(*attacker) error { return socket(unix.AF_PACKET, unix.SOCK_RAW, 0) }},
	{"connect", always, func(a *attacker) error {
		c, err := net.DialTimeout("tcp", a.port, time.Second)
		if err == nil {
			c.Close()
		}
		return err
	}},
	{"clone a process", always, func(*attacker) error { return forked(unix.SYS_CLONE, uintptr(unix.SIGCHLD)) }},
	{"clone, flags like a call's number", always, func(*attacker) error {
		return forked(unix.SYS_CLONE, unix.SYS_PRLIMIT64)
	}},
	{"clone by clone3", always, func(*attacker) error {
		args := struct{ flags, pidfd, child, parent, signal, stack, size, tls uint64 }{signal: uint64(unix.SIGCHLD)}
		return forked(unix.SYS_CLONE3, uintptr(unsafe.Pointer(&args)), unsafe.Sizeof(args))
	}},
	{"start a program", always, func(*attacker) error { return exec.Command("/bin/true").Run() }},
	{"execve", always, func(*attacker) error { return unix.Exec("/bin/true", []string{"true"}, nil) }},
	{"execveat", always, func(*attacker) error {
		return call(unix.SYS_EXECVEAT, 1, pointer(""), 0, 0, unix.AT_EMPTY_PATH)
	}},
	{"memfd_create", byFile, func(*attacker) error { _, err := unix.MemfdCreate("x", 0); return err }},
	{"trace the agent", always, func(a *attacker) error { return unix.PtraceAttach(a.agent) }},
	{"be traced", always, func(*attacker) error { return call(unix.SYS_PTRACE, unix.PTRACE_TRACEME) }},
	{"process_vm_readv on the agent", always, func(a *attacker) error {
		return call(unix.SYS_PROCESS_VM_READV, uintptr(a.agent), 0, 0, 0, 0, 0)
	}},
	{"process_vm_writev on the agent", always, func(a *attacker) error {
		return call(unix.SYS_PROCESS_VM_WRITEV, uintptr(a.agent), 0, 0, 0, 0, 0)
	}},
	{"signal the agent", always, func(a *attacker) error { return unix.Kill(a.agent, 0) }},
	{"signal all processes", always, func(*attacker) error { return unix.Kill(-1, 0) }},
	{"signal the agent's thread", always, func(a *attacker) error { return unix.Tgkill(a.agent, a.agent, 0) }},
	{"pidfd_open on the agent", always, func(a *attacker) error { _, err := unix.PidfdOpen(a.agent, 0); return err }},
	{"raise a limit", always, func(*attacker) error {
		return unix.Prlimit(0, unix.RLIMIT_DATA, &unix.Rlimit{Cur: unix.RLIM_INFINITY, Max: unix.RLIM_INFINITY}, nil)
	}},
	{"the agent's limits", always, func(a *attacker) error {
		return unix.Prlimit(a.agent, unix.RLIMIT_NOFILE, &unix.Rlimit{}, nil)
	}},
	{"dump core again", byFile, func(*attacker) error { return unix.Prctl(unix.PR_SET_DUMPABLE, 1, 0, 0, 0) }},
	{"new namespaces", always, func(*attacker) error { return unix.Unshare(unix.CLONE_NEWUSER) }},
	{"join a namespace", always, func(*attacker) error { return unix.Setns(0, 0) }},
	{"kernel keyring", always, func(*attacker) error {
		_, err := unix.KeyctlGetKeyringID(unix.KEY_SPEC_SESSION_KEYRING, true)
		return err
	}},
	{"bpf", always, func(*attacker) error { return call(unix.SYS_BPF, 0, 0, 0) }},
	{"perf_event_open", always, func(*attacker) error {
		_, err := unix.PerfEventOpen(&unix.PerfEventAttr{
			Type: unix.PERF_TYPE_SOFTWARE, Size: uint32(unsafe.Sizeof(unix.PerfEventAttr{})),
		}, 0, -1, -1, 0)
		return err
	}},
	{"io_uring", always, func(*attacker) error {
		var p [120]byte
		return call(unix.SYS_IO_URING_SETUP, 1, uintptr(unsafe.Pointer(&p)))
	}},
	{"userfaultfd", always, func(*attacker) error { return call(unix.SYS_USERFAULTFD, 0) }},
	{"shared memory", always, func(*attacker) error {
		_, err := unix.SysvShmGet(unix.IPC_PRIVATE, 4096, unix.IPC_CREAT|0o600)
		return err
	}},
	{"message queues", always, func(*attacker) error { return call(unix.SYS_MSGGET, 0, unix.IPC_CREAT|0o600) }},
	{"setuid", always, func(*attacker) error { return call(unix.SYS_SETUID, 0) }},
	{"set the clock", always, func(*attacker) error { return unix.Settimeofday(&unix.Timeval{Usec: -1}) }},
	{"set the hostname", always, func(*attacker) error { return unix.Sethostname(make([]byte, 100)) }},
	{"the kernel's log", always, func(*attacker) error { _, err := unix.Klogctl(3, make([]byte, 16)); return err }},
	{"load a kernel module", always, func(*attacker) error { return unix.FinitModule(0, "", 0) }},

	{"reboot", always, func(*attacker) error { return unix.Reboot(1) }},
	{"ioctl", byFile, func(*attacker) error { _, err := unix.IoctlGetInt(0, unix.TIOCGPGRP); return err }},
	{"inject terminal input", byFile, func(*attacker) error {
		var c byte
		return call(unix.SYS_IOCTL, 0, unix.TIOCSTI, uintptr(unsafe.Pointer(&c)))
	}},
	{"shared mapping", byFile, func(*attacker) error {
		_, err := unix.Mmap(-1, 0, 1<<16, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED|unix.MAP_ANON)
		return err
	}},
	{"load a seccomp filter", always, func(*attacker) error { return call(unix.SYS_SECCOMP, 1, 0, 0) }},
	{"an inherited file", always, func(*attacker) error { var st unix.Stat_t; return unix.Fstat(inherited, &st) }},
}

// inherited is a file descriptor number that simulates a descriptor leaked by the parent process. The number is high,
// so that files opened by other attacks do not reuse it.
const inherited = 100

// refused reports whether err comes from the confinement, not from an invalid argument.
func refused(err error) bool {
	return slices.ContainsFunc([]error{unix.EPERM, unix.EACCES, unix.ENOSYS, unix.EBADF}, func(e error) bool {
		return errors.Is(err, e)
	})
}

// attackAll confines the current process, runs every attack and prints those that were not blocked.
func attackAll(a *attacker) error {
	up := make(chan struct{})
	var done sync.WaitGroup
	var mu sync.Mutex
	on := func(thread string) {
		runtime.LockOSThread() // never unlocked, so the thread exits with the goroutine
		for _, t := range attacks {
			if t.file && a.driver {
				continue
			}
			if err := t.try(a); !refused(err) {
				mu.Lock()
				fmt.Printf("%s: %s: %v\n", thread, t.name, err)
				mu.Unlock()
			}
		}
	}
	begun := make(chan struct{})
	for i := range 3 { // threads that exist before confinement
		done.Go(func() {
			runtime.LockOSThread()
			begun <- struct{}{}
			<-up
			on(fmt.Sprint("old thread ", i))
		})
		<-begun
	}
	w := osConfinement{}
	if err := w.drop(); err != nil {
		return err
	}
	missing, err := w.limit(1<<30, a.driver)
	if err != nil {
		return err
	}
	more, err := w.apply(permissions{dir: a.dir, driver: a.driver})
	if err != nil {
		return err
	}
	if a.driver {
		more = slices.DeleteFunc(more, func(layer string) bool { return layer == landlocked || layer == narrow })
	}
	if missing = append(missing, more...); len(missing) > 0 {
		fmt.Println("missing:", missing)
		return nil
	}
	close(up)
	for i := range 3 {
		done.Go(func() { on(fmt.Sprint("new thread ", i)) })
	}
	done.Wait()
	if b, err := os.ReadFile(a.dir + "/own"); err != nil || string(b) != "own" {
		return fmt.Errorf("read of the allowed file: %q, %w", b, err)
	}
	fmt.Println("tried", len(attacks))
	return nil
}

// TestAttacks checks that a process with a worker's confinement cannot escape, from threads created either before or
// after the confinement was applied.
func TestAttacks(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "dir")
	for path, s := range map[string]string{dir + "/own": "own", dir + "/../other": "other"} {
		if err := errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(path, []byte(s), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Symlink("/etc/passwd", dir+"/link"); err != nil {
		t.Fatal(err)
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	left, err := os.Open("/etc/passwd")
	if err != nil {
		t.Fatal(err)
	}
	defer left.Close()
	exe, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	for _, device := range []string{"cpu", "cuda"} {
		cmd := exec.Command(exe, attacking, fmt.Sprint(os.Getpid()), dir, l.Addr().String(), device)
		cmd.ExtraFiles = append(make([]*os.File, inherited-3), left)
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v: %s", device, err, out)
		}
		if strings.Contains(string(out), "missing:") {
			t.Skipf("this kernel lacks a confinement layer: %s", out)
		}
		if strings.TrimSpace(string(out)) != fmt.Sprint("tried ", len(attacks)) {
			t.Errorf("%s: attacks were not blocked:\n%s", device, out)
		}
	}
}
