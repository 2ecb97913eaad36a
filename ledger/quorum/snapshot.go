package quorum

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"

	"idlemesh/ledger"
	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
)

// snapshotStore implements raft.SnapshotStore. The ledger is already durable, so a local snapshot is only a small
// metadata file that says up to which index raft may truncate its log.
//
// A keeper that has fallen too far behind receives a Pebble checkpoint of the ledger taken at send time. That copy
// may be ahead of the snapshot's index, which is safe because the ledger skips batches that it has already applied.
// The receiver verifies the whole copy before replacing its own store, and records how far the copy reaches, because
// its raft log stays behind its ledger until the leader has sent the batches in between.
type snapshotStore struct {
	fs     vfs.FS
	dir    string
	ledger *ledger.Ledger
	mesh   func() record.Signed[record.Mesh]
	head   signedHeadFunc
	sent   atomic.Uint64 // number of outgoing copies made since the store was opened

	// Raft may finish a local and a received snapshot concurrently. This lock lets one commit at a time.
	committing sync.Mutex

	mu          sync.Mutex
	current     *snapshotMeta
	adopted     uint64 // raft index up to which the ledger's batches did not come from this keeper's raft log
	installedID string // ID of a received snapshot that was just installed
}

// A signedHeadFunc returns a tree head of the local ledger that a quorum of keepers has signed.
type signedHeadFunc func(context.Context) (tree.Head, error)

// A snapshotMeta holds the metadata that raft needs for a snapshot.
type snapshotMeta struct {
	Index  uint64 `cbor:"1,keyasint"`
	Term   uint64 `cbor:"2,keyasint"`
	Config []byte `cbor:"3,keyasint"`
	Since  uint64 `cbor:"4,keyasint"` // raft index of Config
}

func (l snapshotMeta) id() string { return fmt.Sprintf("%d-%d", l.Term, l.Index) }

func (l snapshotMeta) meta() *raft.SnapshotMeta {
	return &raft.SnapshotMeta{Version: raft.SnapshotVersionMax, ID: l.id(), Index: l.Index, Term: l.Term,
		Configuration: raft.DecodeConfiguration(l.Config), ConfigurationIndex: l.Since}
}

// A metaFile is the content of the snapshot metadata file. Its Line field describes the current snapshot. Its Next
// field describes a snapshot that is being received, and that becomes current once the accompanying copy of the
// ledger is installed.
type metaFile struct {
	Line *snapshotMeta `cbor:"1,keyasint,omitempty"`
	Next *snapshotMeta `cbor:"2,keyasint,omitempty"`
	// If Next is set, Mark is a lower bound for the raft index of the incoming copy. Otherwise it is
	// snapshotStore.adopted.
	Mark uint64 `cbor:"3,keyasint,omitempty"`
}

func openSnapshots(c Config, dir string, head signedHeadFunc) (*snapshotStore, error) {
	s := &snapshotStore{fs: c.FS, dir: dir, ledger: c.Ledger, mesh: c.current, head: head}
	if err := s.removeTransfers(); err != nil {
		return nil, err
	}
	b, err := readFile(s.fs, s.path("snapshot"))
	if errors.Is(err, fs.ErrNotExist) {
		return s, nil
	}
	if err != nil {
		return nil, err
	}
	var l metaFile
	if err := record.Decode(b, &l); err != nil {
		return nil, fmt.Errorf("%w: %s: %w", ledger.ErrCorrupt, s.path("snapshot"), err)
	}
	if l.Next == nil {
		s.current, s.adopted = l.Line, l.Mark
		return s, nil
	}
	s.current = l.Line
	// An installation was interrupted, so the ledger is either the new copy or possibly an earlier one.
	if s.ledger.RaftIndex() >= l.Mark {
		s.current = l.Next
	}
	return s, s.adoptLedger()
}

// adoptLedger durably records that the raft log need not contain the batches that the ledger has now. It must be
// called before raft starts.
func (s *snapshotStore) adoptLedger() error { return s.commit(s.current, s.ledger.RaftIndex()) }

// commit makes the given snapshot current, first on disk and then in memory.
func (s *snapshotStore) commit(current *snapshotMeta, adopted uint64) error {
	if err := s.write(metaFile{Line: current, Mark: adopted}); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.current, s.adopted = current, adopted
	return nil
}

// state returns the current snapshot, which may be nil, and the adopted raft index.
func (s *snapshotStore) state() (current *snapshotMeta, adopted uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.current, s.adopted
}

func (s *snapshotStore) path(name string) string { return s.fs.PathJoin(s.dir, name) }

func (s *snapshotStore) index() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.current == nil {
		return 0
	}
	return s.current.Index
}

// List implements raft.SnapshotStore.
func (s *snapshotStore) List() ([]*raft.SnapshotMeta, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.current == nil {
		return nil, nil
	}
	return []*raft.SnapshotMeta{s.current.meta()}, nil
}

// Create implements raft.SnapshotStore. For a local snapshot, raft writes no data to the sink. For a snapshot
// received from the leader, raft writes a copy of the ledger.
func (s *snapshotStore) Create(
	_ raft.SnapshotVersion, index, term uint64, c raft.Configuration, since uint64, _ raft.Transport,
) (raft.SnapshotSink, error) {
	return &snapshotSink{s: s, meta: snapshotMeta{index, term, raft.EncodeConfiguration(c), since}}, nil
}

// write durably replaces the snapshot metadata file with l.
func (s *snapshotStore) write(l metaFile) error {
	b, err := record.Encode(l)
	if err != nil {
		return err
	}
	return writeFile(s.fs, s.dir, s.path("snapshot"), b)
}

// writeFile writes a file atomically and durably.
func writeFile(fs vfs.FS, dir, name string, b []byte) error {
	f, err := fs.Create(name+".new", vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	_, err = f.Write(b)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	if err := fs.Rename(name+".new", name); err != nil {
		return err
	}
	return syncDir(fs, dir)
}

// A snapshotSink receives one snapshot.
type snapshotSink struct {
	s    *snapshotStore
	meta snapshotMeta
	in   *snapshotReceiver // nil until the first Write
}

// ID implements raft.SnapshotSink.
func (k *snapshotSink) ID() string { return k.meta.id() }

// Write implements raft.SnapshotSink.
func (k *snapshotSink) Write(p []byte) (int, error) {
	if k.in == nil {
		k.in = receive(k.s)
	}
	return k.in.Write(p)
}

// Cancel implements raft.SnapshotSink.
func (k *snapshotSink) Cancel() error {
	if k.in != nil {
		return k.in.cancel()
	}
	return nil
}

// Close implements raft.SnapshotSink. It installs the received ledger, if any, and commits the snapshot.
func (k *snapshotSink) Close() (err error) {
	defer func() { err = errors.Join(err, k.Cancel()) }() // Raft does not call Cancel after a failed Close.
	k.s.committing.Lock()
	defer k.s.committing.Unlock()
	if k.in != nil {
		return k.install()
	}
	prior, adopted := k.s.state()
	if prior != nil && prior.Index >= k.meta.Index { // A received snapshot has overtaken this local one.
		return nil
	}
	return k.s.commit(&k.meta, adopted)
}

// install commits a received snapshot. It replaces the ledger only if the copy is ahead of it.
func (k *snapshotSink) install() error {
	head, mark, err := k.in.done()
	if err != nil {
		return fmt.Errorf("copy of the ledger: %w", err)
	}
	prior, adopted := k.s.state()
	if mark > k.s.ledger.RaftIndex() {
		if err := k.s.write(metaFile{Line: prior, Next: &k.meta, Mark: mark}); err != nil {
			return err
		}
		if err := k.s.ledger.Replace(k.s.path(incomingDir), head); err != nil {
			return fmt.Errorf("copy of the ledger: %w", err)
		}
		adopted = k.s.ledger.RaftIndex() // The manifest's mark is only a lower bound.
	}
	if err := k.s.commit(&k.meta, adopted); err != nil {
		return err
	}
	k.s.mu.Lock()
	defer k.s.mu.Unlock()
	k.s.installedID = k.meta.id()
	return nil
}

// Open implements raft.SnapshotStore. It returns a copy of the current ledger. Any number of copies may be open.
func (s *snapshotStore) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	s.mu.Lock()
	current, installed := s.current, s.installedID == id
	if installed {
		s.installedID = ""
	}
	s.mu.Unlock()
	if current == nil || current.id() != id {
		return nil, nil, fmt.Errorf("snapshot %s is gone", id)
	}
	meta := current.meta()
	// Raft reopens a received snapshot in order to restore it. No data is needed, because snapshotSink.Close has
	// already installed the ledger.
	if installed {
		return meta, io.NopCloser(strings.NewReader("")), nil
	}
	out, err := s.send()
	if err != nil {
		return nil, nil, fmt.Errorf("copy of the ledger: %w", err)
	}
	meta.Size = out.size
	return meta, out, nil
}

const maxMetaFile = 1 << 20

func readFile(fs vfs.FS, name string) ([]byte, error) {
	f, err := fs.Open(name)
	if err != nil {
		return nil, err
	}
	b, err := io.ReadAll(io.LimitReader(f, maxMetaFile))
	return b, errors.Join(err, f.Close())
}

func syncDir(fs vfs.FS, dir string) error {
	d, err := fs.OpenDir(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}
