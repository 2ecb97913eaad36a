//go:build unix

package localnode

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// tryLock takes an exclusive lock on f, held until f is closed or the process exits. It returns ErrTaken instead of
// blocking.
func tryLock(f *os.File) error { return flock(f, unix.LOCK_EX) }

// shareLock is like tryLock, but takes a shared lock.
func shareLock(f *os.File) error { return flock(f, unix.LOCK_SH) }

func flock(f *os.File, how int) error {
	err := unix.Flock(int(f.Fd()), how|unix.LOCK_NB)
	if errors.Is(err, unix.EWOULDBLOCK) {
		return ErrTaken
	}
	return err
}
