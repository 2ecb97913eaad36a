package worker

import (
	"cmp"
	"fmt"
	"unsafe"

	filter "github.com/elastic/go-seccomp-bpf"
	"github.com/elastic/go-seccomp-bpf/arch"
	"golang.org/x/sys/unix"
)

// loadLogging installs a filter that refuses the same calls as the policies do together, but first reports each to a
// goroutine that adds it to log. That goroutine lives as long as the filter, which is until the process exits.
//
// It fails before Linux 5.7, and if a container runtime already listens to the process's system calls. Nothing is
// installed then.
func loadLogging(policies []filter.Policy, log *callLog) error {
	a, err := arch.GetInfo("")
	if err != nil {
		return err
	}
	code, err := joinForListener(policies)
	if err != nil {
		return err
	}
	const flags = unix.SECCOMP_FILTER_FLAG_TSYNC | unix.SECCOMP_FILTER_FLAG_TSYNC_ESRCH |
		unix.SECCOMP_FILTER_FLAG_NEW_LISTENER
	program := unix.SockFprog{Len: uint16(len(code)), Filter: &code[0]}
	listener, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, flags,
		uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		return errno
	}
	go refuseCalls(listener, func(number int) { log.add(cmp.Or(a.SyscallNumbers[number], fmt.Sprint(number))) })
	return nil
}

// joinForListener turns policies into one program, because only one of a process's filters can have a listener. Where a
// policy would allow a call, the program goes on to the next policy.
func joinForListener(policies []filter.Policy) (code []unix.SockFilter, _ error) {
	const ret, jump = unix.BPF_RET | unix.BPF_K, unix.BPF_JMP | unix.BPF_JA
	for i, p := range policies {
		instructions, err := p.Assemble()
		if err != nil {
			return nil, err
		}
		for at, instruction := range instructions {
			x, err := instruction.Assemble()
			switch {
			case err != nil:
				return nil, err
			case x.Op == ret && x.K == unix.SECCOMP_RET_ALLOW && i < len(policies)-1:
				x.Op, x.K = jump, uint32(len(instructions)-at-1)
			case x.Op == ret && x.K == unix.SECCOMP_RET_ERRNO|uint32(unix.EPERM):
				x.K = unix.SECCOMP_RET_USER_NOTIF
			}
			code = append(code, unix.SockFilter{Code: x.Op, Jt: x.Jt, Jf: x.Jf, K: x.K})
		}
	}
	return code, nil
}

// These mirror the structs seccomp_notif and seccomp_notif_resp of Linux.
type (
	notification struct {
		id     uint64
		_      [2]uint32
		number int32
		_      [15]uint32
	}
	notificationReply struct {
		id    uint64
		_     int64
		errno int32
		_     uint32
	}
)

// refuseCalls answers every notification with EPERM. If the listener fails, it closes it, so that calls fail with
// ENOSYS instead of blocking.
func refuseCalls(listener uintptr, note func(number int)) {
	defer unix.Close(int(listener))
	for {
		var n notification
		switch _, _, errno := unix.Syscall(unix.SYS_IOCTL, listener, unix.SECCOMP_IOCTL_NOTIF_RECV,
			uintptr(unsafe.Pointer(&n))); errno {
		case 0:
			note(int(n.number))
			reply := notificationReply{id: n.id, errno: -int32(unix.EPERM)}
			// This fails only if a signal has interrupted the call.
			_, _, _ = unix.Syscall(unix.SYS_IOCTL, listener, unix.SECCOMP_IOCTL_NOTIF_SEND, uintptr(unsafe.Pointer(&reply)))
		case unix.EINTR, unix.ENOENT:
		default:
			return
		}
	}
}
