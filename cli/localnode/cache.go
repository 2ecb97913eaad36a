package localnode

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// maxCaches is the maximum number of concurrent commands per home.
const maxCaches = 256

// openCache locks one of the home's blob cache directories for this process, and returns its path and a closer that
// unlocks it. It picks the first unlocked directory, so consecutive commands usually share a cache. If the home is
// read-only, it uses a temporary directory.
func openCache(home string) (string, io.Closer, error) {
	dir, slot, err := homeCache(home)
	if !errors.Is(err, syscall.EROFS) && !errors.Is(err, fs.ErrPermission) {
		return dir, slot, err
	}
	dir, err = os.MkdirTemp("", "idlemesh-")
	return dir, tempDir(dir), err
}

// A tempDir is a directory that Close removes.
type tempDir string

func (s tempDir) Close() error { return os.RemoveAll(string(s)) }

func homeCache(home string) (string, io.Closer, error) {
	dir := filepath.Join(home, "cache")
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return "", nil, err
	}
	for i := range maxCaches {
		path := filepath.Join(dir, fmt.Sprint(i))
		f, err := os.OpenFile(path+".lock", os.O_RDWR|os.O_CREATE, 0o600)
		if err != nil {
			return "", nil, err
		}
		if err := tryLock(f); err == nil {
			return path, f, nil
		} else if f.Close(); !errors.Is(err, ErrTaken) {
			return "", nil, err
		}
	}
	return "", nil, fmt.Errorf("%d commands are already using %s; wait for some to finish", maxCaches, home)
}
