package client

import (
	"fmt"
	"io/fs"
	"syscall"
	"time"
)

// identify returns the file's device and inode, and its ctime, which programs cannot set.
func identify(i fs.FileInfo) (inode string, changed time.Time) {
	if st, ok := i.Sys().(*syscall.Stat_t); ok {
		return fmt.Sprint(st.Dev, st.Ino), time.Unix(st.Ctim.Unix())
	}
	return "", i.ModTime()
}
