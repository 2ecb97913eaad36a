package jobspec

import (
	"os"

	"golang.org/x/sys/unix"
)

// pipeState reports whether a pipe has unread bytes, and whether its writers have closed it.
func pipeState(f *os.File) (hasData, isClosed bool) {
	poll := []unix.PollFd{{Fd: int32(f.Fd()), Events: unix.POLLIN}}
	_, errPoll := unix.Poll(poll, 0)
	unread, err := unix.IoctlGetUint32(int(f.Fd()), unix.TIOCINQ)
	hasData = err == nil && unread > 0
	return hasData, errPoll == nil && poll[0].Revents != 0 && !hasData
}
