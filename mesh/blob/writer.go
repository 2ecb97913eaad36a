package blob

import (
	"cmp"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"

	"idlemesh/ledger/record"
	"idlemesh/mesh/atomicfile"
)

// A blobWriter writes a large blob to a temporary file: first the data, then the leaf hashes. The file is renamed
// into place when it is complete.
type blobWriter struct {
	s         *Store
	f         *os.File // nil in an in-memory store
	mem       []byte
	written   int64 // bytes written so far
	reserved  int64 // bytes reserved in the store
	tree      tree  // hash tree, built only by Put
	ref       record.Ref
	resumable bool // keep the partial data if the writer is discarded

	keepsChecksums bool
	checksums      []uint32
}

// newWriter starts a blob whose hash is not known yet.
func (s *Store) newWriter() (*blobWriter, error) {
	d := &blobWriter{s: s}
	if s.dir == "" {
		return d, nil
	}
	if err := s.restoreDirs(); err != nil {
		return nil, err
	}
	f, err := os.CreateTemp(filepath.Join(s.dir, "tmp"), "put-*")
	d.f = f
	return d, err
}

// resume returns a writer that starts or resumes the transfer of a blob. The caller must have called claimTransfer.
func (s *Store) resume(ref record.Ref, size int64) (*blobWriter, error) {
	s.mu.Lock()
	p := s.parts[ref]
	delete(s.parts, ref)
	s.mu.Unlock()
	d := &blobWriter{s: s, ref: ref, resumable: true}
	if p != nil {
		d.written, d.reserved, d.mem = p.size, p.size, p.mem
	}
	if err := cmp.Or(s.Space(max(size-d.written, 0)), d.reserve(size+recHeaderSize)); err != nil {
		d.discard()
		return nil, err
	}
	if s.dir == "" {
		return d, nil
	}
	if err := s.restoreDirs(); err != nil {
		d.discard()
		return nil, err
	}
	f, err := os.OpenFile(s.partPath(ref), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		d.discard()
		return nil, err
	}
	d.f = f
	return d, nil
}

// reserve grows the writer's space reservation to n bytes in total.
func (d *blobWriter) reserve(n int64) error {
	if n <= d.reserved {
		return nil
	}
	if err := d.s.reserve(n - d.reserved); err != nil {
		return err
	}
	d.reserved = n
	return nil
}

// The add method hashes the next 1 MiB of the blob and writes it out. It is used by Store.Put.
func (d *blobWriter) add(b []byte) error {
	if d.written+int64(len(b)) > d.s.maxBlob() {
		return errTooLarge(d.s.maxBlob())
	}
	if err := d.reserve(d.written + int64(len(b)) + recHeaderSize); err != nil {
		return err
	}
	d.tree.add(b)
	if d.keepsChecksums {
		d.checksums = appendChecksums(d.checksums, b)
	}
	return d.write(b)
}

// addAll writes the first n bytes of buf, and then the contents of r. It stores each group of bytes concurrently with
// reading the next, because r may be a pipe whose writer would otherwise be blocked meanwhile.
func (d *blobWriter) addAll(ctx context.Context, r io.Reader, buf *[groupBytes]byte, n int) error {
	other := d.s.buffers.Get().(*[groupBytes]byte)
	defer d.s.buffers.Put(other)
	stored := make(chan error, 1)
	stored <- nil
	for {
		m, err := io.ReadFull(r, buf[n:])
		group := buf[:n+m]
		isLast := err == io.EOF || err == io.ErrUnexpectedEOF
		if isLast {
			err = nil
		}
		if err := cmp.Or(<-stored, err, ctx.Err()); err != nil || len(group) == 0 {
			return err
		}
		if isLast {
			return d.add(group)
		}
		go func() { stored <- d.add(group) }()
		buf, other, n = other, buf, 0
	}
}

func (d *blobWriter) write(b []byte) error {
	if d.f == nil {
		d.mem, d.written = append(d.mem[:d.written], b...), d.written+int64(len(b))
		return nil
	}
	if err := d.s.Space(int64(len(b))); err != nil {
		return err
	}
	if _, err := d.s.log.write(d.f, b, d.written); err != nil {
		return err
	}
	const batch = 8 * groupBytes
	if d.written += int64(len(b)); d.written%batch == 0 {
		writeBack(d.f, d.written-batch, batch)
	}
	return nil
}

// readAt reads back a group that was already written.
func (d *blobWriter) readAt(b []byte, off int64) error {
	if d.f == nil {
		copy(b, d.mem[off:])
		return nil
	}
	_, err := d.f.ReadAt(b, off)
	return err
}

// The name method returns the blob's ID, which is the hash of all data added so far.
func (d *blobWriter) name() record.Ref {
	ref, _ := d.tree.sum()
	return ref
}

// finish publishes a blob that was written with the add method.
func (d *blobWriter) finish(ref record.Ref) error {
	_, leaves := d.tree.sum()
	return d.publish(ref, leaves)
}

// publish syncs the blob to disk and then adds it to the index.
func (d *blobWriter) publish(ref record.Ref, leaves []leaf) error {
	if d.f == nil {
		return d.insert(ref)
	}
	if err := d.seal(ref, leaves); err != nil {
		return err
	}
	if err := d.insert(ref); err != nil {
		return err
	}
	return atomicfile.SyncDir(filepath.Dir(d.s.largePath(ref))) // otherwise a power failure could undo the rename
}

func (d *blobWriter) insert(ref record.Ref) error {
	e := &entry{ref: ref, size: d.written, mem: d.mem, checked: true, checksums: d.checksums}
	s := d.s
	s.mu.Lock()
	defer s.mu.Unlock()
	if d.f != nil {
		// Rename under the lock, so that it cannot race with the deletion of an older copy. Close first, because some
		// systems cannot rename open files.
		if err := errors.Join(d.f.Close(), s.replace(d.f.Name(), s.largePath(ref))); err != nil {
			return err
		}
	}
	s.used -= d.reserved - e.cost()
	s.insertLocked(e)
	d.f, d.mem, d.written, d.reserved, d.resumable = nil, nil, 0, 0, false
	return nil
}

// seal appends the leaf hashes, syncs the file and creates its destination directory.
func (d *blobWriter) seal(ref record.Ref, leaves []leaf) error {
	tail := flatten(leaves)
	_, err := d.s.log.write(d.f, tail, d.written)
	if err == nil {
		err = d.f.Truncate(d.written + int64(len(tail)))
	}
	if err == nil {
		err = d.s.log.sync(d.f)
	}
	if err != nil {
		return err
	}
	return makeDir(filepath.Dir(d.s.largePath(ref)))
}

// makeDir durably creates a directory if it does not exist.
func makeDir(dir string) error {
	if err := os.Mkdir(dir, 0o700); err == nil {
		return atomicfile.SyncDir(filepath.Dir(dir))
	} else if !errors.Is(err, os.ErrExist) {
		return err
	}
	return nil
}

// discard abandons an unpublished blob. For a transfer, it keeps the complete groups so that the transfer can resume.
func (d *blobWriter) discard() {
	d.written -= d.written % groupBytes
	keep := d.resumable && d.written > 0
	if d.f != nil {
		d.f.Close()
		if !keep {
			remove(d.f.Name())
		}
	}
	d.s.mu.Lock()
	defer d.s.mu.Unlock()
	if keep {
		d.s.parts[d.ref] = &partialBlob{size: d.written, mem: d.mem, interruptedAt: d.s.cfg.Now()}
		d.reserved -= d.written
	}
	d.s.used -= d.reserved
	d.reserved = 0
}
