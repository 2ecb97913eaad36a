//go:build !unix && !windows

package codecache

import (
	"errors"
	"io/fs"
	"os"
)

var errLocked = errors.New("the file is locked")

func tryLock(*os.File) error { return errors.ErrUnsupported }

func isPrivate(fs.FileInfo) bool { return false }
