package blob

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"slices"
	"sync/atomic"

	"idlemesh/ledger/record"
)

// A Reader reads a blob and returns only verified bytes. If the data on disk is corrupt, it deletes the blob and
// returns ErrMissing. An open Reader keeps working after the blob is evicted. ReadAt is safe for concurrent use; Read
// is not.
type Reader struct {
	s      *Store
	e      *entry
	size   int64
	mem    []byte   // the whole blob, if f is nil
	f      *os.File // file of a large blob
	leaves []leaf
	good   []atomic.Bool // which groups have been verified
	off    int64         // offset for Read
}

// Get returns a Reader for the blob, or ErrMissing. The caller must close the Reader.
func (s *Store) Get(ref record.Ref) (*Reader, error) {
	s.mu.Lock()
	e, ok := s.lookupLocked(ref)
	if !ok {
		s.mu.Unlock()
		return nil, fmt.Errorf("get blob: %w: %s", ErrMissing, ref)
	}
	r := &Reader{s: s, e: e, size: e.size, mem: e.mem}
	seg, off := e.seg, e.off
	if seg != nil {
		seg.inUse.RLock() // prevents compaction from deleting the segment
	}
	s.mu.Unlock()
	var err error
	switch {
	case seg != nil:
		err = r.load(seg, off)
	case s.dir != "":
		err = r.open()
	}
	if err != nil {
		return nil, fmt.Errorf("get blob: %w", err)
	}
	return r, nil
}

// Bytes returns the contents of a blob. It fails if the blob is larger than max bytes.
func (s *Store) Bytes(ref record.Ref, max int64) ([]byte, error) {
	r, err := s.Get(ref)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	if r.size > max {
		return nil, fmt.Errorf("get blob: %s has %d bytes, want at most %d", ref, r.size, max)
	}
	b := make([]byte, r.size)
	if _, err := r.ReadAt(b, 0); err != nil && err != io.EOF {
		return nil, err
	}
	return b, nil
}

func (r *Reader) load(seg *segment, off int64) error {
	defer seg.inUse.RUnlock()
	b := make([]byte, r.size)
	if _, err := seg.f.ReadAt(b, off); err != nil && err != io.EOF {
		return err
	}
	if Sum(b) != r.e.ref {
		return r.s.dropCorrupt(r.e, "hash mismatch")
	}
	r.mem = b
	return nil
}

// open opens the blob's file and verifies its leaf hashes against the blob's name.
func (r *Reader) open() error {
	f, err := openUnlinkable(r.s.largePath(r.e.ref))
	if errors.Is(err, os.ErrNotExist) {
		return r.s.dropCorrupt(r.e, "file not found")
	}
	if err != nil {
		return err
	}
	n := groupsOf(r.size)
	b := make([]byte, n*int64(len(leaf{})))
	r.leaves, r.good = make([]leaf, n), make([]atomic.Bool, n)
	_, err = f.ReadAt(b, r.size)
	for i := range r.leaves {
		r.leaves[i] = leaf(b[i*len(leaf{}):])
	}
	if err != nil && err != io.EOF || root(r.leaves) != r.e.ref {
		f.Close()
		return r.s.dropCorrupt(r.e, "hash tree mismatch")
	}
	r.f = f
	return nil
}

// Size is the blob's size in bytes.
func (r *Reader) Size() int64 { return r.size }

// Close releases the reader.
func (r *Reader) Close() error {
	if r.f == nil {
		return nil
	}
	return r.f.Close()
}

// Read implements io.Reader.
func (r *Reader) Read(p []byte) (int, error) {
	n, err := r.ReadAt(p, r.off)
	r.off += int64(n)
	if n > 0 && err == io.EOF {
		err = nil
	}
	return n, err
}

// ReadAt implements io.ReaderAt. The first access to a 1 MiB group reads and verifies the whole group.
func (r *Reader) ReadAt(p []byte, off int64) (n int, err error) {
	if off < 0 {
		return 0, errors.New("read blob: negative offset")
	}
	for n < len(p) && off < r.size {
		i := off / groupBytes
		end := min(r.size, (i+1)*groupBytes)
		m, err := r.readGroup(p[n:min(int64(len(p)), int64(n)+end-off)], off, i)
		n += m
		off += int64(m)
		if err != nil {
			return n, err
		}
	}
	if n < len(p) {
		err = io.EOF
	}
	return n, err
}

// readGroup reads a range that lies entirely within group i.
func (r *Reader) readGroup(p []byte, off, i int64) (int, error) {
	switch {
	case r.f == nil:
		return copy(p, r.mem[off:]), nil
	case r.good[i].Load():
		n, err := r.f.ReadAt(p, off)
		if n == len(p) {
			err = nil
		}
		return n, err
	case r.hasChecksums(off, len(p)):
		return r.readBlocks(p, off)
	case len(p) == groupSize(r.size, i):
		return len(p), r.verify(p, i)
	}
	buf := r.s.buffers.Get().(*[groupBytes]byte)
	defer r.s.buffers.Put(buf)
	b := buf[:groupSize(r.size, i)]
	if err := r.verify(b, i); err != nil {
		return 0, err
	}
	return copy(p, b[off-i*groupBytes:]), nil
}

// verify fills b with group i and checks it.
func (r *Reader) verify(b []byte, i int64) error {
	if _, err := r.f.ReadAt(b, i*groupBytes); err != nil && err != io.EOF {
		return err
	}
	if !checkGroup(r.leaves, i, b) {
		clear(b)
		return r.s.dropCorrupt(r.e, fmt.Sprintf("bytes %d to %d", i*groupBytes, i*groupBytes+int64(len(b))))
	}
	r.good[i].Store(true)
	return nil
}

// checksumBytes is the size of the blocks that PutForReading checksums. It equals the size of a sandbox's reads.
const checksumBytes = 256 << 10

func appendChecksums(sums []uint32, b []byte) []uint32 {
	for block := range slices.Chunk(b, checksumBytes) {
		sums = append(sums, crc32.Checksum(block, crc32.MakeTable(crc32.Castagnoli)))
	}
	return sums
}

// hasChecksums reports whether a range consists of whole blocks with checksums.
func (r *Reader) hasChecksums(off int64, n int) bool {
	return r.e.checksums != nil && off%checksumBytes == 0 && (n%checksumBytes == 0 || off+int64(n) == r.size)
}

// readBlocks fills p from a range that has checksums, and checks it.
func (r *Reader) readBlocks(p []byte, off int64) (int, error) {
	if _, err := r.f.ReadAt(p, off); err != nil && err != io.EOF {
		return 0, err
	}
	got := appendChecksums(nil, p)
	if !slices.Equal(got, r.e.checksums[off/checksumBytes:][:len(got)]) {
		clear(p)
		return 0, r.s.dropCorrupt(r.e, fmt.Sprintf("bytes %d to %d", off, off+int64(len(p))))
	}
	return len(p), nil
}
