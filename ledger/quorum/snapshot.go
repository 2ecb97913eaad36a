package quorum

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strings"
	"sync"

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
// The receiver verifies the whole copy before replacing its own store.
type snapshotStore struct {
	fs     vfs.FS
	dir    string
	ledger *ledger.Ledger
	mesh   record.Signed[record.Mesh]
	head   func(context.Context) tree.Head // returns a quorum-signed tree head

	mu          sync.Mutex
	current     *snapshotMeta
	installedID string // ID of a received snapshot that was just installed
}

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
	Mark uint64        `cbor:"3,keyasint,omitempty"` // raft index of the incoming copy of the ledger
}

func openSnapshots(c Config, dir string, head func(context.Context) tree.Head) (*snapshotStore, error) {
	s := &snapshotStore{fs: c.FS, dir: dir, ledger: c.Ledger, mesh: c.Mesh, head: head}
	for _, old := range []string{s.path("incoming"), s.path("outgoing")} {
		if err := s.fs.RemoveAll(old); err != nil {
			return nil, err
		}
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
	if s.current = l.Line; l.Next != nil && s.ledger.RaftIndex() >= l.Mark {
		s.current = l.Next
	}
	return s, nil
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
func (k *snapshotSink) Close() error {
	k.s.mu.Lock()
	prior := k.s.current
	k.s.mu.Unlock()
	if k.in != nil {
		head, mark, err := k.in.done()
		if err != nil {
			return fmt.Errorf("copy of the ledger: %w", err)
		}
		if mark > k.s.ledger.RaftIndex() { // Install the copy only if it is ahead of the local ledger.
			if err := k.s.write(metaFile{Line: prior, Next: &k.meta, Mark: mark}); err != nil {
				return err
			}
			if err := k.s.ledger.Replace(k.s.path("incoming"), head); err != nil {
				return fmt.Errorf("copy of the ledger: %w", err)
			}
		}
		if err := k.in.cancel(); err != nil {
			return err
		}
	}
	if err := k.s.write(metaFile{Line: &k.meta}); err != nil {
		return err
	}
	k.s.mu.Lock()
	defer k.s.mu.Unlock()
	k.s.current = &k.meta
	if k.in != nil {
		k.s.installedID = k.meta.id()
	}
	return nil
}

// A manifest is the header of a transferred ledger copy. The listed files follow it.
type manifest struct {
	Mark  uint64 `cbor:"1,keyasint"`
	Head  string `cbor:"2,keyasint"` // a quorum-signed tree head that the copy includes
	Files []file `cbor:"3,keyasint"`
}

type file struct {
	Name string `cbor:"1,keyasint"`
	Size uint64 `cbor:"2,keyasint"`
}

const maxManifest = 4 << 20

// Open implements raft.SnapshotStore. It returns a copy of the current ledger. Only one copy is sent at a time.
func (s *snapshotStore) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.current == nil || s.current.id() != id {
		return nil, nil, fmt.Errorf("snapshot %s is gone", id)
	}
	meta := s.current.meta()
	// Raft reopens a received snapshot in order to restore it. No data is needed, because snapshotSink.Close has
	// already installed the ledger.
	if s.installedID == id {
		s.installedID = ""
		return meta, io.NopCloser(strings.NewReader("")), nil
	}
	out, err := s.send()
	if err != nil {
		return nil, nil, fmt.Errorf("copy of the ledger: %w", err)
	}
	meta.Size = out.size
	return meta, out, nil
}

// A snapshotReader streams a Pebble checkpoint to another keeper.
type snapshotReader struct {
	s     *snapshotStore
	dir   string
	size  int64
	head  *strings.Reader
	files []file
	open  vfs.File
}

func (s *snapshotStore) send() (*snapshotReader, error) {
	head := s.head(context.Background())
	o := &snapshotReader{s: s, dir: s.path("outgoing")}
	if err := s.fs.RemoveAll(o.dir); err != nil {
		return nil, err
	}
	mark, err := s.ledger.Checkpoint(o.dir)
	if err != nil {
		return nil, err
	}
	names, err := s.fs.List(o.dir)
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		st, err := s.fs.Stat(s.fs.PathJoin(o.dir, name))
		if err != nil {
			return nil, err
		}
		o.files = append(o.files, file{name, uint64(st.Size())})
		o.size += st.Size()
	}
	b, err := record.Encode(manifest{Mark: mark, Head: head.Note, Files: o.files})
	if err != nil {
		return nil, err
	}
	if len(b) > maxManifest {
		return nil, fmt.Errorf("manifest is %d bytes, limit is %d", len(b), maxManifest)
	}
	o.head = strings.NewReader(string(binary.BigEndian.AppendUint32(nil, uint32(len(b)))) + string(b))
	o.size += o.head.Size()
	return o, nil
}

// Read implements io.Reader.
func (o *snapshotReader) Read(p []byte) (int, error) {
	if o.head.Len() > 0 {
		return o.head.Read(p)
	}
	for len(p) > 0 {
		if o.open == nil {
			if len(o.files) == 0 {
				return 0, io.EOF
			}
			var err error
			if o.open, err = o.s.fs.Open(o.s.fs.PathJoin(o.dir, o.files[0].Name)); err != nil {
				return 0, err
			}
		}
		left := o.files[0].Size
		n, err := o.open.Read(p[:min(uint64(len(p)), left)])
		o.files[0].Size -= uint64(n)
		if o.files[0].Size > 0 {
			return n, err
		}
		err = o.open.Close()
		o.files, o.open = o.files[1:], nil
		if n > 0 || err != nil {
			return n, err
		}
	}
	return 0, nil
}

// Close implements io.Closer.
func (o *snapshotReader) Close() error {
	var err error
	if o.open != nil {
		err = o.open.Close()
	}
	return errors.Join(err, o.s.fs.RemoveAll(o.dir))
}

// A snapshotReceiver unpacks an incoming ledger copy into files.
type snapshotReceiver struct {
	s    *snapshotStore
	pipe *io.PipeWriter
	end  chan struct{} // closed when unpack has returned
	err  error
	man  manifest
}

func receive(s *snapshotStore) *snapshotReceiver {
	r, w := io.Pipe()
	in := &snapshotReceiver{s: s, pipe: w, end: make(chan struct{})}
	go func() { // Both snapshotReceiver.done and snapshotReceiver.cancel wait for this goroutine to exit.
		defer close(in.end)
		in.err = in.unpack(bufio.NewReader(r))
		r.CloseWithError(errors.Join(in.err, io.ErrClosedPipe))
	}()
	return in
}

func (in *snapshotReceiver) Write(p []byte) (int, error) { return in.pipe.Write(p) }

// done waits until all files are written. It returns the verified tree head that the copy must match, and the copy's
// raft index.
func (in *snapshotReceiver) done() (head tree.Head, mark uint64, err error) {
	in.pipe.Close()
	<-in.end
	if in.err != nil {
		return head, 0, errors.Join(in.err, in.cancel())
	}
	head, err = tree.Open(in.man.Head, in.s.mesh)
	return head, in.man.Mark, err
}

func (in *snapshotReceiver) cancel() error {
	in.pipe.CloseWithError(context.Canceled)
	<-in.end
	return in.s.fs.RemoveAll(in.s.path("incoming"))
}

func (in *snapshotReceiver) unpack(r io.Reader) error {
	var size [4]byte
	if _, err := io.ReadFull(r, size[:]); err != nil {
		return err
	}
	n := binary.BigEndian.Uint32(size[:])
	if n > maxManifest {
		return fmt.Errorf("manifest is %d bytes, limit is %d", n, maxManifest)
	}
	b := make([]byte, n)
	if _, err := io.ReadFull(r, b); err != nil {
		return err
	}
	if err := record.Decode(b, &in.man); err != nil {
		return err
	}
	fs, dir := in.s.fs, in.s.path("incoming")
	if err := fs.RemoveAll(dir); err != nil {
		return err
	}
	if err := fs.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	for _, f := range in.man.Files {
		if err := f.write(fs, dir, r); err != nil {
			return err
		}
	}
	if n, err := r.Read(make([]byte, 1)); n > 0 || err != io.EOF {
		return errors.New("unexpected data after the last file")
	}
	return syncDir(fs, dir)
}

// write copies the file's contents from r into dir.
func (f file) write(fs vfs.FS, dir string, r io.Reader) error {
	if f.Name == "" || strings.ContainsAny(f.Name, `/\:`) || strings.HasPrefix(f.Name, ".") ||
		len(f.Name) > 128 || f.Size > 1<<40 {
		return fmt.Errorf("invalid file in snapshot: name %.80q, size %d", f.Name, f.Size)
	}
	out, err := fs.Create(fs.PathJoin(dir, f.Name), vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	_, err = io.CopyN(out, r, int64(f.Size))
	return errors.Join(err, out.Sync(), out.Close())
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
