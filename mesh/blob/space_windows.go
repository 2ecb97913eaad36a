package blob

import (
	"errors"
	"os"
	"syscall"

	"golang.org/x/sys/windows"
)

// isNoSpace knows ERROR_DISK_FULL and ERROR_HANDLE_DISK_FULL.
func isNoSpace(err error) bool {
	var no syscall.Errno
	return errors.As(err, &no) && (no == 112 || no == 39)
}

// FreeSpace is how many bytes this user may still write in dir's file system.
func FreeSpace(dir string) (free uint64, err error) {
	p, err := windows.UTF16PtrFromString(dir)
	if err != nil {
		return 0, err
	}
	err = windows.GetDiskFreeSpaceEx(p, &free, nil, nil)
	return free, err
}

// ownFile says no, so that stores share no file: one that is open cannot be deleted here.
func ownFile(os.FileInfo) bool { return false }
