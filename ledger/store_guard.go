package ledger

import (
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"syscall"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// A StoreGuard protects another Pebble store on a keeper's disk, such as the raft log, in the way that the ledger
// protects its own. A write to a full disk waits for space, and other failures become errors instead of panics. A
// StoreGuard is safe for concurrent use.
type StoreGuard struct {
	guard *diskGuard
	stop  func()
}

// NewStoreGuard returns a guard for the store in dir, which counts as full below minFree bytes.
func NewStoreGuard(fs vfs.FS, dir string, minFree uint64, log *slog.Logger) *StoreGuard {
	g := newDiskGuard(fs, dir, minFree, log)
	return &StoreGuard{g, sync.OnceFunc(func() { close(g.closing) })}
}

// Open opens the store. It sets the file system, the logger and the event listener of the options.
func (s *StoreGuard) Open(o *pebble.Options) (*pebble.DB, error) {
	g := s.guard
	o.FS, o.Logger, o.EventListener = walRetryFS{SyncManifestFS(g.fs), g}, g, g.listener()
	var db *pebble.DB
	err := g.run(g.whenFull(), func() (err error) {
		db, err = pebble.Open(g.dir, o)
		return err
	})
	if err != nil {
		s.stop()
		if _, system := errors.AsType[syscall.Errno](err); !system && !errors.Is(err, ErrFull) {
			err = corrupted(err) // Pebble does not mark every inconsistency, such as a table of the wrong size.
		}
		return nil, err
	}
	return db, nil
}

// Run calls a function that writes to the store, unless the store has failed. Any error is permanent.
func (s *StoreGuard) Run(write func() error) error {
	if err := s.guard.usable(); err != nil {
		return err
	}
	if err := s.guard.run(nil, write); err != nil {
		return s.guard.fail(fmt.Errorf("%s: %w", s.guard.dir, err))
	}
	return nil
}

// Writable returns an error if the store has failed or its disk is full.
func (s *StoreGuard) Writable() error { return s.guard.writable() }

// Failure returns the error with which the store has failed permanently, or nil.
func (s *StoreGuard) Failure() error { return s.guard.usable() }

// Interrupt fails the writes that wait for space, now or later.
func (s *StoreGuard) Interrupt() { s.stop() }

// Close closes the store. If a write is stuck in Pebble, the files stay open until the process exits.
func (s *StoreGuard) Close(db *pebble.DB) error {
	s.stop()
	select {
	case <-s.guard.stuck:
		return s.guard.usable()
	default:
		return s.guard.run(nil, db.Close)
	}
}
