package ledger

import (
	"path"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// A walRetryFS hides WAL write errors from Pebble. Pebble panics on such errors, and the panic can abort the whole
// process. If the disk is full, the write is retried until space is freed, and the diskGuard rejects new appends
// meanwhile. On any other error, the ledger is marked as permanently failed and the write blocks forever.
type walRetryFS struct {
	vfs.FS
	guard *diskGuard
}

// diskRetryInterval is how often a write is retried while the disk is full.
const diskRetryInterval = 200 * time.Millisecond

func isWAL(name string) bool { return path.Ext(name) == ".log" }

// Create implements vfs.FS.
func (s walRetryFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if !isWAL(name) {
		return s.FS.Create(name, c)
	}
	return s.wal(func() (vfs.File, error) { return s.FS.Create(name, c) })
}

// ReuseForWrite implements vfs.FS.
func (s walRetryFS) ReuseForWrite(from, to string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if !isWAL(to) {
		return s.FS.ReuseForWrite(from, to, c)
	}
	return s.wal(func() (vfs.File, error) { return s.FS.ReuseForWrite(from, to, c) })
}

func (s walRetryFS) wal(open func() (vfs.File, error)) (vfs.File, error) {
	var f vfs.File
	s.guard.retryWhileFull(func() (err error) {
		f, err = open()
		return err
	})
	return walRetryFile{f, s.guard}, nil
}

// OpenDir implements vfs.FS. Directories are wrapped too, because making a WAL durable includes syncing its
// directory.
func (s walRetryFS) OpenDir(name string) (vfs.File, error) {
	f, err := s.FS.OpenDir(name)
	if err != nil {
		return nil, err
	}
	return walRetryFile{f, s.guard}, nil
}

// Unwrap implements vfs.FS.
func (s walRetryFS) Unwrap() vfs.FS { return s.FS }

type walRetryFile struct {
	vfs.File
	guard *diskGuard
}

// Write implements vfs.File.
func (f walRetryFile) Write(p []byte) (int, error) {
	done := 0
	f.guard.retryWhileFull(func() error {
		n, err := f.File.Write(p[done:])
		done += max(n, 0)
		return err
	})
	return done, nil
}

// Preallocate implements vfs.File.
func (f walRetryFile) Preallocate(offset, n int64) error {
	f.guard.retryWhileFull(func() error { return f.File.Preallocate(offset, n) })
	return nil
}

// Sync implements vfs.File. It is never retried, because the on-disk state is unknown after a failed fsync.
func (f walRetryFile) Sync() error { return f.guard.parkOnError(f.File.Sync()) }

// SyncData implements vfs.File.
func (f walRetryFile) SyncData() error { return f.guard.parkOnError(f.File.SyncData()) }

// SyncTo implements vfs.File.
func (f walRetryFile) SyncTo(n int64) (bool, error) {
	full, err := f.File.SyncTo(n)
	return full, f.guard.parkOnError(err)
}

// Close implements vfs.File.
func (f walRetryFile) Close() error { return f.guard.parkOnError(f.File.Close()) }

// retryWhileFull calls f until it succeeds. It blocks forever if f fails for a reason other than a full disk, or if
// the ledger closes meanwhile.
func (g *diskGuard) retryWhileFull(f func() error) {
	for {
		err := f()
		if err == nil {
			return
		}
		if !isDiskFull(err) {
			g.park(writeError(err))
		}
		g.mu.Lock()
		g.markFullLocked()
		g.mu.Unlock()
		select {
		case <-time.After(diskRetryInterval):
		case <-g.closing:
			g.park(writeError(err))
		}
	}
}

func (g *diskGuard) parkOnError(err error) error {
	if err != nil {
		g.park(writeError(err))
	}
	return nil
}

// park marks the ledger as permanently failed and Pebble as unusable, and blocks the calling goroutine forever.
func (g *diskGuard) park(err error) {
	_ = g.fail(err)
	g.stick.Do(func() { close(g.stuck) })
	select {}
}
