package ledger

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
	"golang.org/x/mod/sumdb/tlog"

	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
)

// remedy is the recovery advice appended to corruption errors.
const remedy = "nothing was changed; restore the directory from a backup, " +
	"or move it away and join the mesh again if another keeper has the ledger"

// A storeInfo is the result of inspecting a store read-only.
type storeInfo struct {
	blank     bool // the store is missing or was never initialised
	mesh      record.Ref
	head      tree.Head
	time      record.Millis
	raftIndex uint64
	// the store's root hash at the log size recorded in the head file; unset if the store is shorter
	rootAtSaved record.Ref
}

// inspect opens the store read-only and checks it. Opening it for writing first would be unsafe, because Pebble then
// deletes tables that a damaged MANIFEST no longer lists.
func (l *Ledger) inspect(store string, lock *pebble.Lock, saved savedHead) (s storeInfo, err error) {
	desc, err := pebble.Peek(store, l.cfg.FS)
	if err != nil {
		return s, fmt.Errorf("%w: %w; %s", ErrCorrupt, err, remedy)
	}
	if !desc.Exists {
		return storeInfo{blank: true}, nil
	}
	if err := l.openStore(store, lock, true); err != nil {
		return s, fmt.Errorf("%w; %s", corrupted(err), remedy)
	}
	err = l.guard.run(nil, func() (err error) {
		s, err = l.readStoreInfo(saved)
		return err
	})
	db := l.db
	l.db = nil
	closing := l.guard.run(nil, db.Close)
	if errors.Is(err, errOlder) || errors.Is(err, errFormat) {
		return s, err
	}
	if err = cmp.Or(l.guard.usable(), err, closing); err != nil {
		return s, fmt.Errorf("%w; %s", corrupted(err), remedy)
	}
	return s, nil
}

// readStoreInfo reads the store's tree head and checks that the log under it is complete.
func (l *Ledger) readStoreInfo(saved savedHead) (s storeInfo, err error) {
	v := l.view()
	form, err := v.get([]byte(metaFormat))
	if err != nil {
		return s, err
	}
	if form == nil {
		return storeInfo{blank: true}, nil
	}
	switch {
	case len(form) != 33 || form[0] == 0:
		return s, fmt.Errorf("%w: invalid format marker %x", ErrCorrupt, form)
	case form[0] > archivedFormat:
		return s, fmt.Errorf("%w: it has format %d, but this program supports at most %d; install a newer release",
			errFormat, form[0], archivedFormat)
	case form[0] < format:
		return s, fmt.Errorf("%w %d: start its keeper once to upgrade it to format %d", errOlder, form[0], format)
	}
	s.mesh = record.Ref(form[1:])
	if s.head, s.time, err = readHead(v); err != nil {
		return s, err
	}
	if s.raftIndex, err = v.number([]byte(metaMark)); err != nil {
		return s, err
	}
	root, err := tlog.TreeHash(int64(s.head.Size), v)
	if err != nil {
		return s, err
	}
	if record.Ref(root) != s.head.Root {
		return s, fmt.Errorf("%w: the stored hashes do not match the tree head", ErrCorrupt)
	}
	if saved.Size <= s.head.Size {
		root, err := tlog.TreeHash(int64(saved.Size), v)
		if err != nil {
			return s, err
		}
		s.rootAtSaved = record.Ref(root)
	}
	return s, l.checkEntryCount(s.head.Size)
}

// checkEntryCount verifies that the store has as many entries as its tree head claims. It counts them in the
// entry-type index, which is the smallest index. The tree head alone is not enough: if Pebble loses a MANIFEST edit
// but keeps a newer WAL, the head is current although earlier commits are missing. Such a loss always leaves a gap in
// this index, because a commit's keys are flushed together.
func (l *Ledger) checkEntryCount(size uint64) error {
	it, err := l.db.NewIter(&pebble.IterOptions{LowerBound: []byte(keyKind), UpperBound: prefixEnd(keyKind)})
	if err != nil {
		return err
	}
	n := uint64(0)
	for it.First(); it.Valid(); it.Next() {
		n += uint64(len(it.Value())) // The type index has one byte per entry.
	}
	if err := cmp.Or(it.Error(), it.Close()); err != nil {
		return err
	}
	if n != size {
		return fmt.Errorf("%w: only %d of %d entries are present", ErrCorrupt, n, size)
	}
	return nil
}

// compare checks the store against the head file and returns an error unless every acknowledged entry is present or
// recoverable.
func (s storeInfo) compare(mesh record.Ref, saved savedHead, haveSaved, readOnly bool) error {
	switch {
	case !s.blank && s.mesh != mesh:
		return fmt.Errorf("%w: its mesh ID is %v", ErrMesh, s.mesh)
	case haveSaved && saved.Mesh != mesh:
		return fmt.Errorf("%w: its mesh ID is %v", ErrMesh, saved.Mesh)
	case s.blank && haveSaved:
		return fmt.Errorf("%w: the log is missing, but the head file records size %d; %s",
			ErrCorrupt, saved.Size, remedy)
	case s.blank && readOnly:
		return fmt.Errorf("%w: the ledger has never been started", ErrNotFound)
	case s.blank || !haveSaved && s.head.Size == 0:
		return nil // The ledger is new, or its creation was interrupted.
	case !haveSaved:
		return fmt.Errorf("%w: neither head file is readable, so the log of %d entries may be incomplete; %s",
			ErrCorrupt, s.head.Size, remedy)
	case s.head.Size >= saved.Size && s.rootAtSaved == saved.Root:
		return nil
	case s.head.Size >= saved.Size:
		return fmt.Errorf("%w: the log differs from the head file at size %d; %s", ErrCorrupt, saved.Size, remedy)
	case s.head.Size == saved.Before && s.head.Root == saved.Prior && readOnly:
		return fmt.Errorf("%w: the last batch is only in the head file; start the node once to repair the store",
			ErrCorrupt)
	case s.head.Size == saved.Before && s.head.Root == saved.Prior:
		return nil // The head file contains the one missing batch.
	}
	return fmt.Errorf("%w: the log has %d entries, but %d were acknowledged; %s",
		ErrCorrupt, s.head.Size, saved.Size, remedy)
}

func headValue(h tree.Head, t record.Millis) []byte {
	v := append(u64(h.Size), h.Root[:]...)
	return binary.BigEndian.AppendUint64(v, uint64(t))
}

func readHead(v view) (h tree.Head, t record.Millis, err error) {
	p, err := v.get([]byte(metaHead))
	if err != nil {
		return h, 0, err
	}
	if len(p) != 48 {
		return h, 0, corrupt("tree head", p)
	}
	h = tree.Head{Size: binary.BigEndian.Uint64(p), Root: record.Ref(p[8:40])}
	return h, record.Millis(binary.BigEndian.Uint64(p[40:])), nil
}

// prefixEnd returns the smallest key greater than all keys that start with prefix.
func prefixEnd(prefix string) []byte {
	end := []byte(prefix)
	for i := len(end) - 1; i >= 0; i-- {
		if end[i]++; end[i] != 0 {
			return end[:i+1]
		}
	}
	return nil
}
