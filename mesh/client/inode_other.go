//go:build !linux && !darwin

package client

import (
	"io/fs"
	"time"
)

// identify returns only the modification time, because no inode is available on this platform.
func identify(i fs.FileInfo) (inode string, changed time.Time) { return "", i.ModTime() }
