package ledger

import (
	"context"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
)

var (
	// errFormat means that a newer release has written the store.
	errFormat = errors.New("the ledger was written by a newer release")
	// errOlder means that the store has an older format and needs an upgrade.
	errOlder = errors.New("the ledger has format")
)

// upgradeDir is the directory in which upgrade builds the new store.
const upgradeDir = "store.upgrade"

// upgrade converts a store from an older format by replaying its entries into a new store, which finishReplace later
// moves into place. If the head file shows that acknowledged entries are missing, upgrade fails and leaves the old
// store unchanged.
func (l *Ledger) upgrade(store string, lock *pebble.Lock, saved savedHead, haveSaved bool) error {
	fs := l.cfg.FS
	dir := fs.PathJoin(l.dir, upgradeDir)
	if err := fs.RemoveAll(dir); err != nil { // Remove the leftovers of an interrupted upgrade.
		return err
	}
	if err := l.openStore(store, lock, true); err != nil {
		return err
	}
	to := &Ledger{cfg: l.cfg, mesh: l.mesh, guard: newDiskGuard(fs, l.dir, l.cfg.MinFree, l.cfg.Log)}
	err := to.upgradeFrom(l.db, dir, saved, haveSaved)
	err = errors.Join(err, l.guard.run(nil, l.db.Close))
	l.db = nil
	if err != nil {
		return errors.Join(fmt.Errorf("upgrade to format %d: %w", format, err), fs.RemoveAll(dir))
	}
	if err := fs.Rename(dir, fs.PathJoin(l.dir, replaceDir)); err != nil {
		return err
	}
	return syncDir(fs, l.dir)
}

func (l *Ledger) upgradeFrom(old pebble.Reader, dir string, saved savedHead, haveSaved bool) (err error) {
	if err := l.cfg.FS.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	if err := l.openStore(dir, nil, false); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, l.guard.run(nil, l.db.Close)) }()
	rep, err := l.rewrite(context.Background(), old, nil)
	if err != nil {
		return err
	}
	l.cfg.Log.Info("ledger: upgraded the store to a new format", "format", format, "entries", rep.Entries)
	s, err := l.readStoreInfo(saved)
	if err != nil {
		return err
	}
	return s.compare(l.mesh.Ref(), saved, haveSaved, false)
}
