package ledger

import (
	"cmp"
	"crypto"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"syscall"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/mod/sumdb/tlog"

	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
)

// storeDir is the name of Pebble's directory inside the ledger's directory.
const storeDir = "store"

// Open opens or creates the ledger of mesh m in dir, for the keeper that signs with key. If the files are damaged, it
// fails without changing them.
func Open(dir string, m record.Signed[record.Mesh], key crypto.Signer, c Config) (*Ledger, error) {
	if key == nil {
		return nil, errors.New("open ledger: the keeper's key is required")
	}
	return open(dir, m, key, c.withDefaults())
}

// OpenReadOnly opens the ledger in dir for queries and verification, and locks the directory exclusively as Open
// does. There is no signing key, so the Head method returns an unsigned head. Inclusion proofs are available only if
// dir is a backup or mirror that contains a signed head.
func OpenReadOnly(dir string, m record.Signed[record.Mesh], c Config) (*Ledger, error) {
	return open(dir, m, nil, c.withDefaults())
}

func open(dir string, m record.Signed[record.Mesh], key crypto.Signer, c Config) (*Ledger, error) {
	count, err := newMetrics(c.Metrics)
	if err != nil {
		return nil, fmt.Errorf("open ledger: %w", err)
	}
	l := &Ledger{
		cfg: c, dir: dir, mesh: m, key: key, metrics: count, guard: newDiskGuard(c.FS, dir, c.MinFree, c.Log),
		writeLock: make(chan struct{}, 1), grown: make(chan struct{}), archive: &archive{fs: c.FS},
	}
	l.mesh.Value = m.Value.File()
	l.members.Store(&m)
	if err := l.open(dir); err != nil {
		close(l.guard.closing)
		return nil, fmt.Errorf("open ledger %s: %w", dir, cmp.Or(err, l.closeFiles()))
	}
	return l, nil
}

func (l *Ledger) open(dir string) error {
	fs, store := l.cfg.FS, l.cfg.FS.PathJoin(dir, storeDir)
	if l.key != nil {
		if err := cmp.Or(checkNoRestore(fs, dir), l.finishReplace(dir, store)); err != nil {
			return err
		}
		if err := fs.MkdirAll(store, 0o700); err != nil {
			return err
		}
		if err := syncDir(fs, fs.PathDir(dir)); err != nil {
			return err
		}
	} else if _, err := fs.Stat(store); err != nil {
		return fmt.Errorf("%w: the directory contains no ledger", ErrNotFound)
	}
	lock, err := l.lockStore(store)
	if err != nil {
		return err
	}
	l.lock = lock
	saved, slot, err := readHeadFile(fs, dir)
	if err != nil {
		return err
	}
	if l.key != nil && slot < 0 {
		if err := l.clearIncompleteStore(dir, store); err != nil {
			return err
		}
	}
	s, err := l.inspect(store, lock, saved)
	if errors.Is(err, errOlder) && l.key != nil {
		if err := l.upgrade(store, lock, saved, slot >= 0); err != nil {
			return err
		}
		l.lock = nil
		return cmp.Or(lock.Close(), l.open(dir))
	}
	if err != nil {
		return err
	}
	if err := s.compare(l.mesh.Ref(), saved, slot >= 0, l.key == nil); err != nil {
		return err
	}
	l.mu.Lock()
	l.head, l.time, l.raftIndex = s.head, s.time, s.raftIndex
	l.mu.Unlock()
	if l.key == nil {
		if err := l.openStore(store, lock, true); err != nil {
			return err
		}
		return l.readSigned(dir)
	}
	return l.openToWrite(dir, lock, s, saved, slot)
}

// openToWrite opens a store that has passed inspection.
func (l *Ledger) openToWrite(dir string, lock *pebble.Lock, s storeInfo, saved savedHead, slot int) error {
	fs, store := l.cfg.FS, l.cfg.FS.PathJoin(dir, storeDir)
	heapBallast()
	if err := l.guard.writable(); err != nil {
		return err
	}
	if err := l.guard.createBallast(); err != nil {
		return fmt.Errorf("create the ballast file: %w", err)
	}
	if s.blank {
		if err := l.createInitMarker(dir); err != nil {
			return err
		}
	}
	if err := l.openStore(store, lock, false); err != nil {
		return err
	}
	if err := l.start(dir, s, saved, slot); err != nil {
		return err
	}
	if err := fs.Remove(initMarkerName(fs, dir)); err != nil && !isNotExist(err) {
		return err
	}
	return nil
}

// lockStore locks the store against other processes. A reader does without the lock if it may not write the lock file,
// as on a read-only file system or in a write-protected backup.
func (l *Ledger) lockStore(store string) (*pebble.Lock, error) {
	lock, err := pebble.LockDirectory(store, l.cfg.FS)
	if l.key == nil && (errors.Is(err, syscall.EROFS) || errors.Is(err, os.ErrPermission)) {
		return pebble.LockDirectory(store, noLockFS{l.cfg.FS})
	}
	var file *os.PathError
	if err != nil && !errors.As(err, &file) { // The lock file could be opened, so another process must hold the lock.
		err = fmt.Errorf("%w: %w", ErrLocked, err)
	}
	return lock, err
}

// noLockFS is a file system on which Lock always succeeds and does nothing.
type noLockFS struct{ vfs.FS }

func (noLockFS) Lock(string) (io.Closer, error) { return io.NopCloser(nil), nil }

// initMarkerName returns the path of a marker file that exists only while a new ledger is being initialised. A crash
// during that time can leave an empty store that Pebble refuses to open. If the marker is present at the next start,
// the store has no entries and can safely be recreated.
func initMarkerName(fs vfs.FS, dir string) string { return fs.PathJoin(dir, "unborn") }

func (l *Ledger) createInitMarker(dir string) error {
	f, err := l.cfg.FS.Create(initMarkerName(l.cfg.FS, dir), vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close(), syncDir(l.cfg.FS, dir))
}

// clearIncompleteStore empties a store whose creation was interrupted.
func (l *Ledger) clearIncompleteStore(dir, store string) error {
	fs := l.cfg.FS
	if _, err := fs.Stat(initMarkerName(fs, dir)); err != nil {
		if isNotExist(err) {
			return nil
		}
		return err
	}
	names, err := fs.List(store)
	if err != nil {
		return err
	}
	for _, name := range names {
		if name == "LOCK" {
			continue // This process holds the lock file.
		}
		if err := fs.Remove(fs.PathJoin(store, name)); err != nil {
			return err
		}
	}
	return syncDir(fs, store)
}

// start initialises a new store or replays a missing last batch, then writes the head file and signs the head.
func (l *Ledger) start(dir string, s storeInfo, saved savedHead, slot int) (err error) {
	if s.blank {
		if err := l.create(); err != nil {
			return err
		}
	}
	if l.headFile, err = openHeadFile(l.cfg.FS, dir, slot, func(err error) {
		_ = l.guard.fail(writeError(err))
	}); err != nil {
		return err
	}
	// Inspection at startup has already verified that the store lacks only the last batch.
	if s.head.Size < saved.Size {
		if err := l.replaySavedBatch(saved); err != nil {
			return err
		}
	}
	// Write the current head so that both slots are valid from here on.
	current := l.UnsignedHead() // During a Replace, Head may store a signature at any time.
	now := savedHead{
		Mesh: l.mesh.Ref(), Before: current.Size, Prior: current.Root, Size: current.Size, Root: current.Root,
		Time: l.time, Mark: l.raftIndex,
	}
	if err := cmp.Or(l.headFile.write(now), l.headFile.sync()); err != nil {
		return err
	}
	head, err := tree.Sign(l.key, l.mesh.Ref(), current.Size, current.Root)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.head = head
	return err
}

// create initialises an empty store. It forces Pebble to write an SSTable before any entry is appended, because a
// store without one can silently lose synced writes at the end of its first WAL.
func (l *Ledger) create() error {
	root, err := tlog.TreeHash(0, nil)
	if err != nil {
		return err
	}
	l.head = tree.Head{Root: record.Ref(root)}
	return l.guard.run(l.guard.whenFull(), func() error {
		b := l.db.NewBatch()
		if err := b.Set([]byte(metaFormat), l.formatValue(format), nil); err != nil {
			return err
		}
		if err := b.Set([]byte(metaHead), headValue(l.head, 0), nil); err != nil {
			return err
		}
		if err := b.Commit(pebble.Sync); err != nil {
			return err
		}
		return l.db.Flush()
	})
}

// formatValue returns the value of metaFormat.
func (l *Ledger) formatValue(version byte) []byte {
	mesh := l.mesh.Ref()
	return append([]byte{version}, mesh[:]...)
}

// replaySavedBatch applies the batch from the head file to a store that is missing it.
func (l *Ledger) replaySavedBatch(h savedHead) error {
	l.cfg.Log.Warn("ledger: replaying the last batch from the head file", "from", h.Before, "to", h.Size)
	p, outs, err := l.plan(slices.Values(verifyBatch(h.Batch, true)), stamp{h.Time, h.Mark})
	if err != nil {
		return err
	}
	for _, o := range outs {
		if o.Err != nil {
			return fmt.Errorf("%w: batch in the head file: %w", ErrCorrupt, o.Err)
		}
	}
	if p.head.Size != h.Size || p.head.Root != h.Root {
		return fmt.Errorf("%w: replaying the head file's batch gives a different tree head (size %d, want %d)",
			ErrCorrupt, p.head.Size, h.Size)
	}
	return l.guard.run(l.guard.whenFull(), func() error { return l.commit(p) })
}

// options returns the Pebble options. An idle ledger uses little memory, because memtables start at 256 KiB and grow
// only under load.
func (l *Ledger) options(lock *pebble.Lock, readOnly bool) *pebble.Options {
	o := &pebble.Options{
		FS: walRetryFS{SyncManifestFS(l.cfg.FS), l.guard}, Lock: lock, ReadOnly: readOnly, ErrorIfNotExists: readOnly,
		Logger: l.guard, EventListener: l.guard.listener(),
		FormatMajorVersion: pebble.FormatValueSeparation,
		MemTableSize:       l.cfg.MemTable, MemTableStopWritesThreshold: 4,
		CacheSize: 64 << 20, MaxOpenFiles: 256,
		WALBytesPerSync: 0, BytesPerSync: 512 << 10,
	}
	for i := range o.Levels {
		o.Levels[i].FilterPolicy = bloom.FilterPolicy(10)
		o.Levels[i].BlockSize = 16 << 10 // Keys and party IDs repeat, so larger blocks compress better.
	}
	o.ApplyCompressionSettings(func() pebble.DBCompressionSettings { return pebble.DBCompressionBalanced })
	return o
}

func (l *Ledger) openStore(store string, lock *pebble.Lock, readOnly bool) error {
	var db *pebble.DB
	err := l.guard.run(l.guard.whenFull(), func() (err error) {
		db, err = pebble.Open(store, l.options(lock, readOnly))
		return err
	})
	if err != nil {
		return classifyOpenError(err)
	}
	l.db = db
	return nil
}

// classifyOpenError wraps err in ErrCorrupt if Pebble found corruption, and returns I/O errors unchanged.
func classifyOpenError(err error) error {
	if errors.Is(err, ErrCorrupt) || pebble.IsCorruptionError(err) {
		return corrupted(err)
	}
	return err
}
