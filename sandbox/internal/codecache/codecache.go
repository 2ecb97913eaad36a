// Package codecache stores directories of machine code for all processes of one user.
//
// An entry is one file: a tar archive, and a digest of its key and its bytes. Readers get verified copies, so nothing
// that is written to a copy reaches the entry. Any file may be deleted at any time. A Cache is safe for concurrent use.
package codecache

import (
	"archive/tar"
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"lukechampine.com/blake3"
)

const (
	entrySuffix = ".code"
	bufferSize  = 1 << 20
	// lockTimeout bounds the wait for another process, which may have been suspended while it held the lock.
	lockTimeout  = time.Minute
	lockInterval = 20 * time.Millisecond
	// leftoverAge is the age at which a lock or a partial entry belongs to no living process.
	leftoverAge = 24 * time.Hour
)

// A Key identifies everything that determines an entry's code.
type Key [32]byte

type digest [32]byte

// A Cache is a directory of entries.
type Cache struct {
	Dir string
	// MaxSize is the number of bytes beyond which the least recently used entries are evicted.
	MaxSize int64

	// pinned has the digest of each entry that this process has used, by Key. Whoever can forge an entry can also forge
	// the digest in its file, but not this copy in memory.
	pinned sync.Map
}

func (c *Cache) path(key Key, suffix string) string {
	return filepath.Join(c.Dir, fmt.Sprintf("%x%s", key[:16], suffix))
}

// Load copies an entry's files into the empty directory dir. After an error, the caller must discard that directory.
// The error matches fs.ErrNotExist if there is no entry.
func (c *Cache) Load(key Key, dir string) error {
	f, err := os.Open(c.path(key, entrySuffix))
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	if !isPrivate(info) {
		return fmt.Errorf("another user could have written %s", f.Name())
	}
	var stored digest
	sum := blake3.New(len(stored), key[:])
	archive := io.TeeReader(io.LimitReader(f, info.Size()-int64(len(stored))), sum)
	if err := unpack(bufio.NewReaderSize(archive, bufferSize), dir); err != nil {
		return fmt.Errorf("unpack %s: %w", f.Name(), err)
	}
	if _, err := io.ReadFull(f, stored[:]); err != nil || stored != digest(sum.Sum(nil)) {
		return fmt.Errorf("%s is damaged", f.Name())
	}
	if first, _ := c.pinned.LoadOrStore(key, stored); first != stored {
		return fmt.Errorf("%s has been replaced by other code", f.Name())
	}
	_ = os.Chtimes(f.Name(), time.Time{}, time.Now()) // On failure, the entry is only evicted sooner.
	return nil
}

// unpack extracts an entry's tar archive into dir.
func unpack(r io.Reader, dir string) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	for archive := tar.NewReader(r); ; {
		header, err := archive.Next()
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
		if err := root.MkdirAll(path.Dir(header.Name), 0o700); err != nil {
			return err
		}
		f, err := root.OpenFile(header.Name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
		if err != nil {
			return err
		}
		_, err = io.Copy(f, archive)
		if err := errors.Join(err, f.Close()); err != nil {
			return err
		}
	}
}

// Store makes the files below dir an entry. It does not sync, because Load detects a torn entry.
func (c *Cache) Store(key Key, dir string) error {
	if err := os.MkdirAll(c.Dir, 0o700); err != nil {
		return err
	}
	f, err := os.CreateTemp(c.Dir, "*.partial")
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())
	sum := blake3.New(len(digest{}), key[:])
	buffered := bufio.NewWriterSize(io.MultiWriter(f, sum), bufferSize)
	if err = errors.Join(pack(buffered, dir), buffered.Flush()); err == nil {
		_, err = f.Write(sum.Sum(nil))
	}
	if err := errors.Join(err, f.Close()); err != nil {
		return err
	}
	c.pinned.Store(key, digest(sum.Sum(nil)))
	defer c.prune()
	return os.Rename(f.Name(), c.path(key, entrySuffix))
}

// pack writes an archive that depends only on the files' names and bytes. It leaves out the mark of Seal.
func pack(w io.Writer, dir string) error {
	files, archive := os.DirFS(dir), tar.NewWriter(w)
	err := fs.WalkDir(files, ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || strings.HasSuffix(name, sealSuffix) {
			return err
		}
		f, err := files.Open(name)
		if err != nil {
			return err
		}
		defer f.Close()
		info, err := f.Stat()
		if err != nil {
			return err
		}
		if err := archive.WriteHeader(&tar.Header{Name: name, Size: info.Size()}); err != nil {
			return err
		}
		_, err = io.Copy(archive, f)
		return err
	})
	return errors.Join(err, archive.Close())
}

// prune evicts the least recently used entries beyond MaxSize, and removes leftover files. It ignores errors, because
// other processes prune too, and the next Store tries again.
func (c *Cache) prune() {
	listed, _ := os.ReadDir(c.Dir)
	var files []fs.FileInfo
	for _, d := range listed {
		if info, err := d.Info(); err == nil {
			files = append(files, info)
		}
	}
	slices.SortFunc(files, func(a, b fs.FileInfo) int { return b.ModTime().Compare(a.ModTime()) })
	var total int64
	for _, f := range files {
		evict := false
		switch filepath.Ext(f.Name()) {
		case entrySuffix:
			total += f.Size()
			evict = total > c.MaxSize
		case ".lock", ".partial":
			evict = time.Since(f.ModTime()) > leftoverAge
		}
		if evict {
			_ = os.RemoveAll(filepath.Join(c.Dir, f.Name()))
		}
	}
}

// Lock waits while another process or goroutine makes an entry. The lock only saves work, so Lock returns without it
// if the file system has no locks, after lockTimeout, or when ctx is cancelled.
func (c *Cache) Lock(ctx context.Context, key Key) (unlock func()) {
	_ = os.MkdirAll(c.Dir, 0o700) // OpenFile then fails too.
	f, err := os.OpenFile(c.path(key, ".lock"), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return func() {}
	}
	ctx, cancel := context.WithTimeout(ctx, lockTimeout)
	defer cancel()
	for ctx.Err() == nil && errors.Is(tryLock(f), errLocked) {
		time.Sleep(lockInterval)
	}
	return func() { f.Close() }
}
