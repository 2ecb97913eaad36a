package ledger

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"path"
	"strings"
	"sync"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/mod/sumdb/tlog"

	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
)

// An archive holds the log's oldest entries as C2SP entry bundles, in a directory that may be on slower storage. The
// store keeps the indexes, the state and the tree hashes, and checks each bundle against them when it reads one. A
// bundle's name and bytes are the same on all keepers, so they can share a directory.
type archive struct {
	fs      vfs.FS
	writing sync.Mutex // held by Archive

	mu     sync.Mutex
	recent [4]cachedBundle // indexed by the bundle's number modulo the length
}

type cachedBundle struct {
	number uint64
	leaves [][]byte
}

const bundleSize = 1 << tileHeight

// ErrArchive is returned when an entry is needed whose file in the archive is missing, unreadable or damaged.
// Everything that needs no archived entry keeps working.
var ErrArchive = errors.New("cannot read the ledger's archive")

// An archiveState is the value of metaArchive.
type archiveState struct {
	size uint64 // number of archived entries, a multiple of bundleSize
	dir  string
}

func (v view) archived() (s archiveState, err error) {
	b, err := v.get([]byte(metaArchive))
	switch {
	case err != nil || b == nil || v.archive == nil:
		return s, err
	case len(b) <= 8:
		return s, corrupt("archive", b)
	}
	return archiveState{binary.BigEndian.Uint64(b), string(b[8:])}, nil
}

// archivedLeaf returns a leaf that the store lacks.
func (v view) archivedLeaf(index uint64) ([]byte, error) {
	s, err := v.archived()
	if err != nil || index >= s.size {
		return nil, cmp.Or(err, fmt.Errorf("%w: entry %d is missing", ErrCorrupt, index))
	}
	a, number := v.archive, index/bundleSize
	slot := &a.recent[number%uint64(len(a.recent))]
	a.mu.Lock()
	b := *slot
	a.mu.Unlock()
	if b.leaves == nil || b.number != number {
		if b.leaves, err = v.readBundle(s.dir, number); err != nil {
			return nil, err
		}
		a.mu.Lock()
		*slot = cachedBundle{number, b.leaves}
		a.mu.Unlock()
	}
	return bytes.Clone(b.leaves[index%bundleSize]), nil
}

// bundlePath returns the path of a bundle below its archive's directory, as C2SP tlog-tiles specifies it.
func bundlePath(number uint64) string {
	t := tlog.Tile{H: tileHeight, L: -1, N: int64(number), W: bundleSize}
	return strings.Replace(t.Path(), "tile/8/data/", "tile/entries/", 1)
}

// readBundle returns the leaves of a bundle in dir, if they have the root that the store has for them.
func (v view) readBundle(dir string, number uint64) ([][]byte, error) {
	want, err := v.ReadHashes([]int64{tlog.StoredHashIndex(tileHeight, int64(number))})
	if err != nil {
		return nil, err
	}
	name := v.archive.fs.PathJoin(dir, bundlePath(number))
	b, err := readFile(v.archive.fs, name)
	if err != nil { // The cause is not wrapped, because callers would take a missing file for a missing ledger.
		return nil, fmt.Errorf("%w: %s; mount its disk, or name its new place with meshctl ledger archive",
			ErrArchive, err.Error())
	}
	var (
		leaves [][]byte
		root   tree.CompactRange
	)
	for len(b) >= 2 && len(leaves) < bundleSize {
		end := min(2+int(binary.BigEndian.Uint16(b)), len(b))
		root.Add(uint64(len(leaves)), b[2:end])
		leaves, b = append(leaves, b[2:end]), b[end:]
	}
	if len(b) > 0 || len(leaves) != bundleSize || root.Root() != record.Ref(want[0]) {
		return nil, fmt.Errorf("%w: %s is damaged; replace it with the file from another keeper's archive", ErrArchive, name)
	}
	return leaves, nil
}

// Archive moves the entries from before the given time to the directory dir, in whole bundles of 256, and returns how
// many entries the archive then has. The ledger still serves them, and its copies include them. If an earlier archive
// is elsewhere, dir replaces it. Archive can be repeated after an interruption, and the progress callback may be nil.
func (l *Ledger) Archive(
	ctx context.Context, dir string, before record.Millis, progress func(done, total uint64),
) (size uint64, err error) {
	if l.key == nil {
		return 0, ErrReadOnly
	}
	l.archive.writing.Lock()
	defer l.archive.writing.Unlock()
	release, err := l.acquire()
	if err != nil {
		return 0, err
	}
	defer release()
	if size, err = l.archivable(before); err != nil || size == 0 {
		return 0, l.guard.checkRead(err)
	}
	for number := range size / bundleSize {
		if err := cmp.Or(context.Cause(ctx), l.writeBundle(dir, number)); err != nil {
			return 0, fmt.Errorf("archive to %s: %w", dir, l.guard.checkRead(err))
		}
		if progress != nil {
			progress((number+1)*bundleSize, size)
		}
	}
	from, to := key(keyEntry, u64(0)), key(keyEntry, u64(size))
	return size, l.guard.run(l.guard.whenFull(), func() error {
		b := l.db.NewBatch()
		must(b.DeleteRange(from, to, nil))
		must(b.Set([]byte(metaArchive), append(u64(size), dir...), nil))
		must(b.Set([]byte(metaFormat), l.formatValue(archivedFormat), nil))
		if err := cmp.Or(b.Commit(pebble.Sync), b.Close()); err != nil {
			return err
		}
		return l.db.Compact(ctx, from, to, false)
	})
}

// archivable returns how many entries the archive should have. The last whole bundle stays in the store, so that
// opening the ledger never needs the archive.
func (l *Ledger) archivable(before record.Millis) (uint64, error) {
	s, err := l.view().archived()
	if err != nil {
		return 0, err
	}
	size := l.UnsignedHead().Size
	size -= min(size, bundleSize)
	newer, err := timeRanges(l.db, indexRange{0, size}, max(before, 1), 0)
	for _, r := range newer {
		if r.lo < r.hi {
			size = min(size, r.lo)
		}
	}
	return max(s.size, size-size%bundleSize), err
}

// writeBundle durably writes a bundle to dir unless it is already there, and reads it back.
func (l *Ledger) writeBundle(dir string, number uint64) error {
	v, files := l.view(), l.cfg.FS
	if _, err := v.readBundle(dir, number); !errors.Is(err, ErrArchive) {
		return err
	}
	folder, name := path.Split(bundlePath(number))
	folder = files.PathJoin(dir, folder)
	// Another mesh's archive has the same file names, and may be the only copy of its entries.
	if _, err := files.Stat(files.PathJoin(folder, name)); err == nil {
		return fmt.Errorf("%s is damaged or belongs to another ledger; remove it, or choose another directory",
			files.PathJoin(folder, name))
	}
	b, err := l.bundle(number, bundleSize)
	if err == nil {
		err = mkdirSynced(files, folder)
	}
	if err == nil {
		err = writeFile(files, folder, name, b)
	}
	if err == nil {
		_, err = v.readBundle(dir, number)
	}
	return err
}

// mkdirSynced creates a directory and its missing parents, so that they survive a crash.
func mkdirSynced(files vfs.FS, dir string) error {
	parent := files.PathDir(dir)
	if _, err := files.Stat(dir); !isNotExist(err) || parent == dir {
		return err
	}
	if err := mkdirSynced(files, parent); err != nil {
		return err
	}
	return cmp.Or(files.MkdirAll(dir, 0o700), syncDir(files, parent))
}

// unarchive writes the archived entries back into a checkpoint of the store, which then needs no archive.
func (l *Ledger) unarchive(dir string) (err error) {
	if s, err := l.view().archived(); err != nil || s.size == 0 {
		return err
	}
	c := &Ledger{cfg: l.cfg, archive: l.archive, guard: newDiskGuard(l.cfg.FS, dir, l.cfg.MinFree, l.cfg.Log)}
	if err := c.openStore(dir, nil, false); err != nil {
		return err
	}
	return c.guard.run(c.guard.whenFull(), func() (err error) {
		defer func() { err = cmp.Or(err, c.db.Close()) }()
		s, err := c.view().archived()
		r := rebuilder{to: c.db, batch: c.db.NewBatch()}
		for index := uint64(0); index < s.size && err == nil; index++ {
			var leaf []byte
			if leaf, err = c.view().archivedLeaf(index); err == nil {
				r.put(key(keyEntry, u64(index)), leaf)
				err = r.err
			}
		}
		if err != nil {
			return err
		}
		must(r.batch.Delete([]byte(metaArchive), nil))
		must(r.batch.Set([]byte(metaFormat), l.formatValue(format), nil))
		return errors.Join(r.batch.Commit(pebble.Sync), c.db.Flush())
	})
}

// Screen marks the entries that cannot be compared with a possible duplicate, because that is in an unavailable
// archive. A leader leaves them out, since the keepers would have to wait for their archives before they apply any
// later entry.
func (l *Ledger) Screen(c Checked) {
	release, err := l.acquire()
	if err != nil {
		return
	}
	defer release()
	v := l.view()
	if s, _ := v.archived(); s.size == 0 { // Applying the entries reports a store that fails.
		return
	}
	for i, o := range c.entries {
		if o.err == nil {
			if _, err := v.idem(o.entry.By(), o.entry.Value.Idem); errors.Is(err, ErrArchive) {
				c.entries[i].err = err
			}
		}
	}
}

// CheckArchive returns ErrArchive if the ledger has an archive whose last bundle cannot be read.
func (l *Ledger) CheckArchive() error {
	release, err := l.acquire()
	if err != nil {
		return err
	}
	defer release()
	s, err := l.view().archived()
	if err == nil && s.size > 0 {
		_, err = l.view().readBundle(s.dir, s.size/bundleSize-1)
	}
	return err
}
