package blob

import (
	"errors"
	"os"
	"syscall"

	"golang.org/x/sys/windows"
)

// isNoSpace reports whether err is ERROR_DISK_FULL or ERROR_HANDLE_DISK_FULL.
func isNoSpace(err error) bool {
	var no syscall.Errno
	return errors.As(err, &no) && (no == 112 || no == 39)
}

// FreeSpace returns the number of bytes available to this user on dir's file system.
func FreeSpace(dir string) (free uint64, err error) {
	p, err := windows.UTF16PtrFromString(dir)
	if err != nil {
		return 0, err
	}
	err = windows.GetDiskFreeSpaceEx(p, &free, nil, nil)
	return free, err
}

// ownFile always returns false, which disables hard links between stores, because Windows cannot delete an open file.
func ownFile(os.FileInfo) bool { return false }
