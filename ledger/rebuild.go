package ledger

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"

	"github.com/cockroachdb/pebble/v2"
)

// Rebuild replays this ledger's entries into a new ledger in dir, which must not exist, and compares the two stores
// byte for byte. If they differ, it returns ErrCorrupt and keeps the new ledger, whose indexes are correct. The
// optional progress callback is called after each chunk of entries.
func (l *Ledger) Rebuild(ctx context.Context, dir string, progress func(done, total uint64)) (Report, error) {
	if _, err := l.cfg.FS.Stat(dir); !isNotExist(err) {
		return Report{}, fmt.Errorf("rebuild in %s: %w", dir, errors.Join(err, fs.ErrExist))
	}
	release, err := l.acquire()
	if err != nil {
		return Report{}, err
	}
	defer release()
	snap := l.db.NewSnapshot()
	defer snap.Close()
	to := &Ledger{cfg: l.cfg, dir: dir, mesh: l.mesh, archive: l.archive,
		guard: newDiskGuard(l.cfg.FS, dir, l.cfg.MinFree, l.cfg.Log)}
	rep, err := to.rebuild(ctx, snap, progress)
	if err != nil {
		return rep, fmt.Errorf("rebuild in %s: %w", dir, l.guard.checkRead(err))
	}
	return rep, nil
}

func (l *Ledger) rebuild(
	ctx context.Context, from pebble.Reader, progress func(done, total uint64),
) (rep Report, err error) {
	store := l.cfg.FS.PathJoin(l.dir, storeDir)
	if err := l.cfg.FS.MkdirAll(store, 0o700); err != nil {
		return rep, err
	}
	if err := l.openStore(store, nil, false); err != nil {
		return rep, err
	}
	defer func() { err = cmp.Or(err, l.guard.run(nil, l.db.Close)) }()
	if rep, err = l.rewrite(ctx, from, progress); err != nil {
		return rep, err
	}
	archived, err := l.viewOf(from).archived()
	if err != nil {
		return rep, err
	}
	if rep.Keys, err = sameStore(from, l.db, archived.size); err != nil {
		return rep, err
	}
	s, err := l.readStoreInfo(savedHead{})
	if err != nil {
		return rep, err
	}
	return rep, l.writeHeadFile(s)
}

// rewrite fills an empty store by replaying the entries of another store, which may have an older format.
func (l *Ledger) rewrite(
	ctx context.Context, from pebble.Reader, progress func(done, total uint64),
) (rep Report, err error) {
	r := rebuilder{to: l.db, batch: l.db.NewBatch()}
	a := l.newAudit(from)
	a.write = r.put
	if rep, err = a.replay(ctx, progress); err != nil {
		return rep, err
	}
	return rep, r.finish(a, from)
}

// A rebuilder writes the keys derived from replayed entries to a new store.
type rebuilder struct {
	to    *pebble.DB
	batch *pebble.Batch
	err   error // the first write error
}

const rebuildBatch = 4 << 20 // bytes

func (r *rebuilder) put(k, v []byte) {
	if r.err == nil && isPrefixKey(k) {
		r.err = r.batch.Merge(k, v, nil)
	} else if r.err == nil {
		r.err = r.batch.Set(k, v, nil)
	}
	if r.err == nil && r.batch.Len() > rebuildBatch {
		r.err = r.batch.Commit(pebble.NoSync)
		r.batch = r.to.NewBatch()
	}
}

// finish writes the final state values and the store's metadata.
func (r *rebuilder) finish(a *audit, from pebble.Reader) error {
	for k, h := range a.states {
		r.put([]byte(k), h.stored)
	}
	for _, k := range []string{metaFormat, metaHead, metaMark} {
		v, err := getFrom(from, []byte(k))
		if err != nil {
			return err
		}
		if k == metaFormat && len(v) > 0 {
			v[0] = format
		}
		if v != nil {
			r.put([]byte(k), v)
		}
	}
	if r.err != nil {
		return r.err
	}
	return errors.Join(r.batch.Commit(pebble.Sync), r.to.Flush())
}

// sameStore compares two stores key by key, except for the entries that the first has archived.
func sameStore(a, b pebble.Reader, archived uint64) (keys uint64, err error) {
	x, err := a.NewIter(nil)
	if err != nil {
		return 0, err
	}
	defer func() { err = cmp.Or(err, x.Close()) }()
	y, err := b.NewIter(nil)
	if err != nil {
		return 0, err
	}
	defer func() { err = cmp.Or(err, y.Close()) }()
	for more, also := x.First(), y.First(); more || also; more, also = x.Next(), y.Next() {
		if more && string(x.Key()) == metaArchive {
			more = x.Next()
		}
		if also && archived > 0 && bytes.Equal(y.Key(), key(keyEntry, u64(0))) {
			also = y.SeekGE(key(keyEntry, u64(archived)))
		}
		switch {
		case !also || more && bytes.Compare(x.Key(), y.Key()) < 0:
			return keys, fmt.Errorf("%w: the stored %s does not correspond to any ledger entry",
				ErrCorrupt, describeKey(x.Key()))
		case !more || bytes.Compare(x.Key(), y.Key()) > 0:
			return keys, fmt.Errorf("%w: %s is missing", ErrCorrupt, describeKey(y.Key()))
		case !bytes.Equal(x.Value(), y.Value()) && (archived == 0 || string(x.Key()) != metaFormat):
			return keys, fmt.Errorf("%w: %s differs", ErrCorrupt, describeKey(x.Key()))
		}
		keys++
	}
	return keys, cmp.Or(x.Error(), y.Error())
}
