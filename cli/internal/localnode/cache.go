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

// maxCaches is the maximum number of blob caches in one home directory. Each running meshctl command needs its own
// cache.
const maxCaches = 256

// openCache locks a blob cache directory for this process, and returns the cache's path and a closer that unlocks the
// cache. It picks the first unlocked cache in the home directory, so consecutive commands usually share a cache. If
// the home directory is read-only, the cache is a temporary directory.
func openCache(home string) (string, io.Closer, error) {
	dir, slot, err := homeCache(home)
	if !errors.Is(err, syscall.EROFS) && !errors.Is(err, fs.ErrPermission) {
		return dir, slot, err
	}
	dir, err = os.MkdirTemp("", "idlemesh-")
	return dir, tempDir(dir), err
}

// FreeCommandCaches deletes the blob caches in a home directory that no running command uses, and returns their size in
// bytes.
func FreeCommandCaches(home string) (freed uint64, _ error) {
	entries, err := os.ReadDir(filepath.Join(home, "cache"))
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	for _, e := range entries {
		if e.IsDir() && err == nil {
			var n uint64
			n, err = removeUnlocked(filepath.Join(home, "cache", e.Name()))
			freed += n
		}
	}
	return freed, err
}

// removeUnlocked deletes a cache unless a command holds its lock, and returns the size of its files in bytes.
func removeUnlocked(cache string) (size uint64, _ error) {
	lock, err := os.OpenFile(cache+".lock", os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return 0, err
	}
	defer lock.Close()
	if err := tryLock(lock); errors.Is(err, ErrTaken) {
		return 0, nil
	} else if err != nil {
		return 0, err
	}
	err = filepath.Walk(cache, func(_ string, info fs.FileInfo, err error) error {
		if err == nil && info.Mode().IsRegular() {
			size += uint64(info.Size())
		}
		return err
	})
	return size, errors.Join(err, os.RemoveAll(cache))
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
		err = tryLock(f)
		if err == nil {
			return path, f, nil
		}
		f.Close()
		if !errors.Is(err, ErrTaken) {
			return "", nil, err
		}
	}
	return "", nil, fmt.Errorf("%d commands are already using %s; wait for some to finish", maxCaches, home)
}
