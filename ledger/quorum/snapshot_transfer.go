package quorum

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
)

// Copies of the ledger in transit are kept in these directories. Raft receives one snapshot at a time, but it sends
// to all followers concurrently, so each outgoing copy has its own numbered directory.
const (
	incomingDir    = "incoming"
	outgoingPrefix = "outgoing"
)

// removeTransfers deletes the copies that an earlier process left behind.
func (s *snapshotStore) removeTransfers() error {
	names, err := s.fs.List(s.dir)
	if err != nil {
		return err
	}
	for _, name := range names {
		if name == incomingDir || strings.HasPrefix(name, outgoingPrefix) {
			if err := s.fs.RemoveAll(s.path(name)); err != nil {
				return err
			}
		}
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

// A snapshotReader streams a Pebble checkpoint to another keeper.
type snapshotReader struct {
	s     *snapshotStore
	dir   string
	size  int64
	head  *strings.Reader
	files []file
	open  vfs.File
}

// send makes a copy of the ledger for one follower. Closing the reader deletes that copy and no other.
func (s *snapshotStore) send() (_ *snapshotReader, err error) {
	head, err := s.head(context.Background())
	if err != nil {
		return nil, err
	}
	o := &snapshotReader{s: s, dir: s.path(fmt.Sprintf("%s.%d", outgoingPrefix, s.sent.Add(1)))}
	defer func() {
		if err != nil {
			err = errors.Join(err, o.Close())
		}
	}()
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
		return head, 0, in.err
	}
	head, err = tree.Open(in.man.Head, in.s.mesh())
	return head, in.man.Mark, err
}

// cancel stops unpacking and deletes the files that were not installed.
func (in *snapshotReceiver) cancel() error {
	in.pipe.CloseWithError(context.Canceled)
	<-in.end
	return in.s.fs.RemoveAll(in.s.path(incomingDir))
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
	fs, dir := in.s.fs, in.s.path(incomingDir)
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
