// Package ledger stores an append-only Merkle log of signed entries, and the indexes derived from it, in Pebble.
//
// The log is the only source of truth: every index is a cache that Verify recomputes. Package ledger/account decides
// how an entry changes balances, and this package stores the result. Entries that Apply has acknowledged survive a
// crash at any moment. Damaged files are detected, and the ledger then returns errors rather than incomplete data. A
// Ledger is safe for concurrent use.
package ledger

import (
	"cmp"
	"crypto"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/prometheus/client_golang/prometheus"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
)

// Config configures a Ledger. The zero value is usable.
type Config struct {
	// FS is the file system. Nil means the operating system's.
	FS vfs.FS
	// Now is the clock for ledger time, which decreases only through a record.Rewind. Nil means time.Now.
	Now func() time.Time
	// Log receives events. Nil means slog.Default().
	Log *slog.Logger
	// Metrics registers counters. Nil means none.
	Metrics prometheus.Registerer
	// MinFree is the disk space in bytes below which appends are refused. Zero means
	// 64 MiB.
	MinFree uint64
	// MemTable is the size of Pebble's memtable in bytes. Zero means 16 MiB.
	MemTable uint64
}

// DefaultMinFree is the default of Config.MinFree.
const DefaultMinFree = 64 << 20

func (c Config) withDefaults() Config {
	if c.FS == nil {
		c.FS = vfs.Default
	}
	if c.Now == nil {
		c.Now = time.Now
	}
	c.Log = cmp.Or(c.Log, slog.Default())
	c.MinFree = cmp.Or(c.MinFree, DefaultMinFree)
	c.MemTable = cmp.Or(c.MemTable, 16<<20)
	return c
}

var (
	// ErrNotFound is returned when there is no entry of that index or hash.
	ErrNotFound = errors.New("entry not found")
	// ErrConflict is returned when an idempotency key is reused with a different body.
	ErrConflict = errors.New("idempotency key was already used for a different entry")
	// ErrSequence is wrapped by every SequenceError.
	ErrSequence = errors.New("the entry's sequence number is not the next one for its author")
	// ErrLocked is returned when another process has locked the ledger's directory.
	ErrLocked = errors.New("ledger directory is in use by another process")
	// ErrCorrupt is returned when files are damaged or contain less than was acknowledged. The files are left
	// unchanged.
	ErrCorrupt = errors.New("ledger files are damaged")
	// ErrFull is returned while the disk has too little space.
	ErrFull = errors.New("disk is full")
	// ErrMesh is returned for a directory that holds another mesh's ledger.
	ErrMesh = errors.New("ledger belongs to another mesh")
	// ErrClosed is returned after Close.
	ErrClosed = errors.New("ledger is closed")
	// ErrReadOnly is returned by Apply and Prove if the ledger was opened read-only. Such a ledger has no key with
	// which to sign tree heads.
	ErrReadOnly = errors.New("ledger is open for reading only")
)

// A SequenceError reports an entry whose sequence number is not the next one expected from its author. It wraps
// ErrSequence. It is not evidence of cheating: a rejected entry does not use up its number, so an honest author may
// sign two entries with the same number.
type SequenceError struct{ Have, Want uint64 }

// Error reports the actual and the expected sequence number.
func (e *SequenceError) Error() string {
	return fmt.Sprintf("%v: %d, want %d", ErrSequence, e.Have, e.Want)
}

// Unwrap returns ErrSequence.
func (e *SequenceError) Unwrap() error { return ErrSequence }

// heapBallast is an unused allocation that makes garbage collection less frequent, which speeds up appends by about a
// sixth. Go collects whenever the heap has doubled, which happens often because a keeper has a small live heap but
// allocates megabytes per batch. Raising GOGC instead would also affect worker processes. The ballast is never
// written, so it uses no physical memory.
var heapBallast = sync.OnceValue(func() []byte { return make([]byte, 32<<20) })

// A Ledger is a Merkle log of entries and its indexes.
type Ledger struct {
	cfg      Config
	dir      string
	mesh     record.Signed[record.Mesh] // the mesh file, without membership changes
	key      crypto.Signer              // nil if read-only
	db       *pebble.DB
	lock     io.Closer
	headFile *headFile // nil if read-only
	guard    *diskGuard
	metrics  metrics
	archive  *archive

	members atomic.Pointer[record.Signed[record.Mesh]] // the last result of Mesh
	signed  tree.Head                                  // quorum-signed head saved with a read-only copy
	badHead error                                      // why the saved head is invalid, if it is

	// writeLock is a semaphore of size one that serialises writers. It is a channel so that waiters can give up with
	// an error when a commit is stuck in Pebble and never releases the lock.
	writeLock chan struct{}
	recent    recentStates // guarded by writeLock
	// Merkle subtree roots needed to append the next leaf; guarded by writeLock; nil before the first batch
	compactRange tree.CompactRange

	users sync.WaitGroup // active users of db; none are added after Close

	mu sync.RWMutex
	tip
	grown     chan struct{} // closed and replaced at each commit
	replacing bool          // set while Replace swaps the store
	closed    bool
}

// A tip describes the end of the log.
type tip struct {
	head      tree.Head     // the durable head, signed lazily by Head
	time      record.Millis // ledger time of the last batch
	raftIndex uint64        // raft index of the last batch, even if all its entries were rejected
}

// Head returns the newest durable tree head, signed unless the ledger is read-only.
func (l *Ledger) Head() tree.Head {
	head := l.UnsignedHead()
	if head.Note != "" || l.key == nil {
		return head
	}
	signed, err := tree.Sign(l.key, l.mesh.Ref(), head.Size, head.Root)
	if err != nil {
		l.cfg.Log.Error("ledger: sign the tree head", "err", err)
		return head
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.head.Size == signed.Size {
		l.head = signed
	}
	return signed
}

// UnsignedHead returns the newest durable tree head without signing it, so its Note may be empty. It is cheaper than
// Head, and most callers need only the size.
func (l *Ledger) UnsignedHead() tree.Head {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.head
}

// Time returns the earliest ledger time that the next entry can have. That is the time of the last entry, unless it is
// a record.Rewind.
func (l *Ledger) Time() record.Millis {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.time
}

// view returns a reader for the store. The reader may see a commit that is still in progress and not yet included in
// the tree head.
func (l *Ledger) view() view {
	return l.viewOf(l.db)
}

func (l *Ledger) viewOf(r pebble.Reader) view {
	return view{mesh: l.mesh.Value, archive: l.archive, get: func(k []byte) ([]byte, error) { return getFrom(r, k) }}
}

// Err returns why the ledger cannot store entries now, or nil. A full disk gives ErrFull.
func (l *Ledger) Err() error { return l.guard.writable() }

// acquire takes a reference to the store and returns a function that releases it. Close waits until all references
// are released.
func (l *Ledger) acquire() (release func(), err error) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	if l.closed {
		return nil, ErrClosed
	}
	if l.replacing {
		return nil, ErrReplaced
	}
	if err := l.guard.usable(); err != nil {
		return nil, err
	}
	l.users.Add(1)
	return l.users.Done, nil
}

// Balance returns an account's balance at the head.
func (l *Ledger) Balance(id account.ID) (b account.Balance, err error) {
	release, err := l.acquire()
	if err != nil {
		return b, err
	}
	defer release()
	b, err = balanceIn(l.db, id, l.UnsignedHead().Size)
	return b, l.guard.checkRead(err)
}

// Job returns the stored state of a job, or the zero Job if there is none.
func (l *Ledger) Job(r record.Ref) (j account.Job, err error) {
	release, err := l.acquire()
	if err != nil {
		return j, err
	}
	defer release()
	j, err = l.view().Job(r)
	return j, l.guard.checkRead(err)
}

// Lease returns the stored state of a lease, or the zero Lease if there is none.
func (l *Ledger) Lease(r record.Ref) (s account.Lease, err error) {
	release, err := l.acquire()
	if err != nil {
		return s, err
	}
	defer release()
	s, err = l.view().Lease(r)
	return s, l.guard.checkRead(err)
}

// NextSeq returns the next sequence number in an author's stream.
func (l *Ledger) NextSeq(author record.NodeID, stream record.Ref) (uint64, error) {
	release, err := l.acquire()
	if err != nil {
		return 0, err
	}
	defer release()
	n, err := l.view().nextSeq(author, stream)
	return n, l.guard.checkRead(err)
}

// Close waits for readers and any in-flight commit, then closes the files. If a commit is stuck in Pebble, the files
// stay open until the process exits.
func (l *Ledger) Close() error {
	l.mu.Lock()
	if l.closed {
		l.mu.Unlock()
		return nil
	}
	l.closed = true
	close(l.grown)
	l.mu.Unlock()
	close(l.guard.closing)
	select {
	case <-l.guard.stuck:
		return l.guard.usable()
	case l.writeLock <- struct{}{}:
	}
	l.users.Wait()
	return l.closeFiles()
}

func (l *Ledger) closeFiles() error {
	var errs []error
	if l.db != nil {
		errs = append(errs, l.guard.run(nil, l.db.Close))
	}
	if l.headFile != nil {
		errs = append(errs, l.headFile.close())
	}
	if l.lock != nil {
		errs = append(errs, l.lock.Close())
	}
	return errors.Join(errs...)
}
