package ledger

import (
	"errors"
	"fmt"
	"io/fs"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/mod/sumdb/tlog"

	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
)

// headName is the name of a file that stores the newest quorum-signed tree head in a backup or mirror of the ledger.
// A keeper's own ledger has no such file, because a keeper signs tree heads itself.
const headName = "head"

// Backup copies the running ledger to the directory dir, which must not exist yet. The copy can be opened like any
// ledger. Its inclusion proofs use the given tree head, which must be a durable, signed head of this log. On the same
// file system, the backup shares the store's tables through hard links. Copy the directory to another disk to survive
// a disk failure.
func (l *Ledger) Backup(dir string, head tree.Head) error {
	if _, err := l.cfg.FS.Stat(dir); !isNotExist(err) {
		return fmt.Errorf("back up to %s: %w", dir, errors.Join(err, fs.ErrExist))
	}
	if err := l.backup(dir, head); err != nil {
		return errors.Join(fmt.Errorf("back up to %s: %w", dir, err), l.cfg.FS.RemoveAll(dir))
	}
	return nil
}

func (l *Ledger) backup(dir string, head tree.Head) error {
	files := l.cfg.FS
	if err := files.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	if _, err := l.Checkpoint(files.PathJoin(dir, storeDir)); err != nil {
		return err
	}
	c := &Ledger{cfg: l.cfg, dir: dir, mesh: l.mesh, guard: newDiskGuard(files, dir, l.cfg.MinFree, l.cfg.Log)}
	s, err := c.inspectCopy(head)
	if err != nil {
		return err
	}
	if err := c.writeHeadFile(s); err != nil {
		return err
	}
	if err := writeFile(files, dir, headName, []byte(head.Note)); err != nil {
		return err
	}
	return syncDir(files, files.PathDir(dir))
}

// inspectCopy opens a copy of the store read-only and checks that its log matches the given tree head. The copy must
// not be in use by a writer.
func (l *Ledger) inspectCopy(head tree.Head) (s storeInfo, err error) {
	if err := l.openStore(l.cfg.FS.PathJoin(l.dir, storeDir), nil, true); err != nil {
		return s, corrupted(err)
	}
	err = l.guard.run(nil, func() (err error) {
		if s, err = l.readStoreInfo(savedHead{}); err != nil {
			return err
		}
		return l.checkHead(head)
	})
	return s, errors.Join(err, l.guard.run(nil, l.db.Close))
}

// checkHead verifies that the given tree head describes a prefix of this log, by comparing root hashes.
func (l *Ledger) checkHead(head tree.Head) error {
	v := l.view()
	have, _, err := readHead(v)
	if err != nil {
		return err
	}
	if head.Size > have.Size {
		return fmt.Errorf("%w: the tree head has size %d, but the log has only %d entries",
			ErrCorrupt, head.Size, have.Size)
	}
	root, err := tlog.TreeHash(int64(head.Size), v)
	if err != nil {
		return err
	}
	if record.Ref(root) != head.Root {
		return fmt.Errorf("%w: the log does not match the tree head of size %d", ErrCorrupt, head.Size)
	}
	return nil
}

// writeHeadFile writes both slots of the head file from the inspected state s.
func (l *Ledger) writeHeadFile(s storeInfo) error {
	k, err := openHeadFile(l.cfg.FS, l.dir, -1, nil)
	if err != nil {
		return err
	}
	h := savedHead{
		Mesh: s.mesh, Before: s.head.Size, Prior: s.head.Root, Size: s.head.Size, Root: s.head.Root,
		Time: s.time, Mark: s.raftIndex,
	}
	for range k.files {
		if err := errors.Join(k.write(h), k.sync()); err != nil {
			return errors.Join(err, k.close())
		}
	}
	return k.close()
}

// KeepHead saves a quorum-signed tree head in a mirror or backup. When the copy is later opened read-only, its
// inclusion proofs use this head. The head must match the log.
func (l *Ledger) KeepHead(head tree.Head) error {
	release, err := l.acquire()
	if err != nil {
		return err
	}
	defer release()
	signed, err := tree.Open(head.Note, l.Mesh())
	if err == nil && (signed.Size != head.Size || signed.Root != head.Root) {
		err = tree.ErrHead
	}
	if err == nil {
		err = l.checkHead(head)
	}
	if err == nil {
		err = writeFile(l.cfg.FS, l.dir, headName, []byte(head.Note))
	}
	if err != nil {
		return fmt.Errorf("keep tree head: %w", err)
	}
	return nil
}

// Signed returns the tree head to use for proofs. For a keeper it is the same as the result of Head. For a read-only
// copy it is the saved quorum-signed head, which may be older than Head and is empty if none was saved.
func (l *Ledger) Signed() tree.Head {
	if l.key == nil {
		return l.signed
	}
	return l.Head()
}

// SavedHeadError returns an error if the tree head saved with a read-only copy is malformed, is signed by no keeper,
// or does not match the log. A head may be missing, as in a keeper's own ledger, or have fewer signatures than a
// quorum, as in a stopped keeper's backup. Neither is an error, but Signed is then empty.
func (l *Ledger) SavedHeadError() error { return l.badHead }

// openKeeperHead opens a tree head that at least one past or present keeper has signed.
func (l *Ledger) openKeeperHead(text string) (head tree.Head, err error) {
	mesh := l.Mesh()
	for _, k := range mesh.Value.AllKeepers() {
		mesh.Value = record.Mesh{Keepers: []record.Member{k}}
		if head, err = tree.Open(text, mesh); err == nil {
			break
		}
	}
	return head, err
}

// readSigned loads the signed tree head saved with a copy. An invalid head does not prevent opening the copy, because
// its entries can still be queried and restored.
func (l *Ledger) readSigned(dir string) error {
	b, err := readFile(l.cfg.FS, l.cfg.FS.PathJoin(dir, headName))
	if isNotExist(err) {
		return nil
	}
	if err != nil {
		return err
	}
	head, err := l.openKeeperHead(string(b))
	if err == nil {
		err = l.guard.run(nil, func() error { return l.checkHead(head) })
	}
	l.badHead = err
	if err == nil {
		head, err = tree.Open(string(b), l.Mesh())
	}
	if err != nil {
		l.cfg.Log.Warn("ledger: the tree head saved with this copy is invalid, so proofs are unavailable", "err", err)
		return nil
	}
	l.signed = head
	return nil
}

// writeFile writes a small file atomically and durably.
func writeFile(files vfs.FS, dir, name string, b []byte) error {
	tmp := files.PathJoin(dir, name+".new")
	f, err := files.Create(tmp, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	_, err = f.Write(b)
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	if err := files.Rename(tmp, files.PathJoin(dir, name)); err != nil {
		return err
	}
	return syncDir(files, dir)
}
