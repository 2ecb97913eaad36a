package blob

import (
	"slices"
	"sync"

	"idlemesh/ledger/record"
)

// A download is a blob whose chunks arrive in any order. Peers can read its verified chunks before it is complete. It
// is safe for concurrent use.
type download struct {
	size   int64
	leaves []leaf

	file sync.RWMutex // write-locked while the writer is published or discarded
	w    *blobWriter  // nil after that

	mu       sync.Mutex
	have     bitmap
	missing  int64
	received int64 // chunks that arrived since the download was opened
	extent   int64 // end of the highest chunk in the file
}

// openDownload starts or resumes a download in a store that has a directory. The caller must have called
// claimTransfer, and must call closeDownload.
func (s *Store) openDownload(ref record.Ref, size int64, leaves []leaf) (*download, error) {
	w, err := s.resume(ref, size)
	if err != nil {
		return nil, s.diskError(err)
	}
	n := groupsOf(size)
	d := &download{size: size, leaves: leaves, w: w, have: newBitmap(n), missing: n, extent: min(w.written, size)}
	buf := s.buffers.Get().(*[groupBytes]byte)
	defer s.buffers.Put(buf)
	// An interrupted download leaves holes in its file, so the hashes decide which chunks are there.
	for i := range d.extent / groupBytes {
		if w.readAt(buf[:], i*groupBytes) == nil && checkGroup(leaves, i, buf[:]) {
			d.have.set(i)
			d.missing--
		}
	}
	s.downloads.Store(ref, d)
	return d, nil
}

// closeDownload publishes a complete blob, or keeps the chunks of an incomplete one for a later transfer. No write may
// be in progress.
func (s *Store) closeDownload(d *download) (err error) {
	d.file.Lock()
	defer d.file.Unlock()
	w := d.w
	defer s.downloads.Delete(w.ref)
	defer w.discard()
	d.w, w.written = nil, d.extent
	if d.missing == 0 {
		err = w.publish(w.ref, d.leaves)
	}
	return s.diskError(err)
}

func (s *Store) downloadOf(ref record.Ref) *download {
	v, _ := s.downloads.Load(ref)
	d, _ := v.(*download)
	return d
}

func (d *download) snapshot() bitmap {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Clone(d.have)
}

func (d *download) complete() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.missing == 0
}

// write stores chunk i, which the caller has verified.
func (d *download) write(b []byte, i int64) error {
	if err := d.w.s.Space(int64(len(b))); err != nil {
		return err
	}
	if _, err := d.w.s.log.write(d.w.f, b, i*groupBytes); err != nil {
		return d.w.s.diskError(err)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.have.has(i) {
		d.have.set(i)
		d.missing--
		d.received++
		d.extent = max(d.extent, i*groupBytes+int64(len(b)))
	}
	return nil
}

// read fills b with chunk i. It returns false if the download has ended or lacks the chunk.
func (d *download) read(b []byte, i int64) bool {
	d.file.RLock()
	defer d.file.RUnlock()
	return d.w != nil && d.snapshot().has(i) && d.w.readAt(b, i*groupBytes) == nil
}
