package ledger

import (
	"context"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
	"golang.org/x/mod/sumdb/tlog"

	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
)

// replaceDir is the staging directory for a verified copy that is about to become the store.
const replaceDir = "store.new"

// Checkpoint writes a copy of the store to dir, which must be on the same file system and must not exist. It returns
// a lower bound for the copy's raft index. The copy hard-links the store's tables, so it is very cheap,
// except that archived entries are written back into it.
func (l *Ledger) Checkpoint(dir string) (mark uint64, err error) {
	release, err := l.acquire()
	if err != nil {
		return 0, err
	}
	defer release()
	mark = l.storedRaftIndex()
	err = l.guard.run(l.guard.whenFull(), func() error { return l.db.Checkpoint(dir, pebble.WithFlushedWAL()) })
	if err == nil {
		err = l.unarchive(dir)
	}
	if err != nil {
		return 0, fmt.Errorf("checkpoint: %w", err)
	}
	return mark, nil
}

// storedRaftIndex returns the raft index on disk, or zero if it cannot be read.
func (l *Ledger) storedRaftIndex() uint64 {
	n, err := l.view().number([]byte(metaMark))
	if err != nil {
		return 0
	}
	return n
}

// Replace swaps this ledger's store for a copy of another keeper's store, which Checkpoint wrote to dir. The copy
// must extend this log, pass the checks of Verify, and contain the trusted tree head. The caller must have verified
// that head. Concurrent readers get ErrReplaced and should retry.
func (l *Ledger) Replace(dir string, trusted tree.Head) error {
	if l.key == nil {
		return ErrReadOnly
	}
	if err := l.verifyCopy(dir, trusted); err != nil {
		return fmt.Errorf("replace: %w", err)
	}
	select {
	case l.writeLock <- struct{}{}:
		defer func() { <-l.writeLock }()
	case <-l.guard.stuck:
		return l.guard.usable()
	}
	l.setReplacing(true)
	defer l.setReplacing(false)
	l.users.Wait()
	if err := l.swap(dir); err != nil {
		return l.guard.fail(fmt.Errorf("replace: %w: restart the node", err))
	}
	return nil
}

// ErrReplaced is returned to readers while Replace is swapping the store.
var ErrReplaced = errors.New("the ledger is being replaced by another keeper's copy; try again")

func (l *Ledger) setReplacing(replacing bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.replacing = replacing
	if !replacing && !l.closed {
		close(l.grown)
		l.grown = make(chan struct{})
	}
}

// verifyCopy verifies the store in dir, which must not be written to meanwhile.
func (l *Ledger) verifyCopy(dir string, trusted tree.Head) error {
	c := &Ledger{cfg: l.cfg, mesh: l.mesh, guard: newDiskGuard(l.cfg.FS, dir, l.cfg.MinFree, l.cfg.Log)}
	if err := c.openStore(dir, nil, true); err != nil {
		return corrupted(err)
	}
	return errors.Join(c.guard.run(nil, func() error { return l.compareCopy(c, trusted) }),
		c.guard.run(nil, c.db.Close))
}

func (l *Ledger) compareCopy(c *Ledger, trusted tree.Head) error {
	own := l.Head()
	s, err := c.readStoreInfo(savedHead{Size: own.Size})
	switch {
	case err != nil:
		return corrupted(err)
	case s.blank || s.mesh != l.mesh.Ref():
		return fmt.Errorf("%w: the copy has a different mesh ID", ErrMesh)
	case s.head.Size < own.Size || s.rootAtSaved != own.Root:
		return fmt.Errorf("%w: the copy with %d entries does not extend the local log of %d entries",
			ErrCorrupt, s.head.Size, own.Size)
	case s.head.Size < trusted.Size:
		return fmt.Errorf("%w: the copy has %d entries, but its tree head has size %d",
			ErrCorrupt, s.head.Size, trusted.Size)
	}
	root, err := tlog.TreeHash(int64(trusted.Size), c.view())
	if err != nil {
		return corrupted(err)
	}
	if record.Ref(root) != trusted.Root {
		return fmt.Errorf("%w: the copy does not match its tree head", ErrCorrupt)
	}
	_, err = c.auditStore(context.Background(), c.db, nil)
	return err
}

// swap replaces the store with dir. Once dir has been renamed to replaceDir, opening the ledger completes the swap,
// even after a crash.
func (l *Ledger) swap(dir string) error {
	fs := l.cfg.FS
	if err := fs.Rename(dir, fs.PathJoin(l.dir, replaceDir)); err != nil {
		return err
	}
	if err := syncDir(fs, l.dir); err != nil {
		return err
	}
	if err := l.closeFiles(); err != nil {
		return err
	}
	l.db, l.headFile, l.lock, l.recent, l.compactRange = nil, nil, nil, recentStates{}, nil
	return l.open(l.dir)
}

// finishReplace moves a verified copy from replaceDir into place, if there is one. This also completes an interrupted
// Replace.
func (l *Ledger) finishReplace(dir, store string) error {
	fs := l.cfg.FS
	from := fs.PathJoin(dir, replaceDir)
	if _, err := fs.Stat(from); err != nil {
		if isNotExist(err) {
			return nil
		}
		return err
	}
	if _, err := fs.Stat(store); err == nil {
		lock, err := l.lockStore(store)
		if err != nil {
			return err
		}
		if err := lock.Close(); err != nil {
			return err
		}
	}
	if err := fs.RemoveAll(store); err != nil {
		return err
	}
	if err := fs.Rename(from, store); err != nil {
		return err
	}
	return syncDir(fs, dir)
}
