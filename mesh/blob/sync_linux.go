package blob

import (
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// syncData calls fdatasync, which skips file timestamps. They are not needed after a crash.
func syncData(f *os.File) error {
	for {
		if err := syscall.Fdatasync(int(f.Fd())); err != syscall.EINTR {
			return err
		}
	}
}

// writeBack starts asynchronous writeback of a range, so that the final sync has little left to do.
func writeBack(f *os.File, off, n int64) {
	_ = unix.SyncFileRange(int(f.Fd()), off, n, unix.SYNC_FILE_RANGE_WRITE) // the final sync reports any error
}
