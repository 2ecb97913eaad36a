package blob

import (
	"context"
	"errors"
	"fmt"
	"io"

	"idlemesh/ledger/record"
)

// errHashMismatch is returned when the bytes from a peer do not match the blob's hash.
var errHashMismatch = errors.New("data from the peer does not match the blob's hash")

// claimTransfer claims the exclusive right to receive a blob and returns a function that releases it. If another
// transfer is in progress, it waits for that one to end and returns a nil function.
func (s *Store) claimTransfer(ctx context.Context, ref record.Ref) (end func(), err error) {
	end, busy := s.tryClaimTransfer(ref)
	if end != nil {
		return end, nil
	}
	select {
	case <-busy:
		return nil, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// tryClaimTransfer claims the exclusive right to receive a blob, and returns a function that releases it. If another
// transfer is in progress, it returns only a channel that is closed when that transfer ends.
func (s *Store) tryClaimTransfer(ref record.Ref) (end func(), busy <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if busy := s.inflight[ref]; busy != nil {
		return nil, busy
	}
	done := make(chan struct{})
	s.inflight[ref] = done
	return func() {
		s.mu.Lock()
		delete(s.inflight, ref)
		s.mu.Unlock()
		close(done)
	}, nil
}

// send writes all of a blob's leaf hashes, followed by its data starting at the group index "from".
func send(w io.Writer, r *Reader, from int64, progress func(int64)) error {
	if r.size > groupBytes {
		if err := sendLeaves(w, r.tree()); err != nil {
			return err
		}
	}
	// Use a small buffer, because a slow peer can block this loop for a long time.
	buf := make([]byte, min(r.size, 64<<10))
	for off := from * groupBytes; off < r.size; {
		n, err := r.ReadAt(buf, off)
		if err != nil && err != io.EOF {
			return err
		}
		if _, err := w.Write(buf[:n]); err != nil {
			return err
		}
		off += int64(n)
		progress(off)
	}
	return nil
}

// sendLeaves writes the leaf hashes. It writes nothing for a blob with a single group, because that leaf hash equals
// the blob's hash.
func sendLeaves(w io.Writer, leaves []leaf) (err error) {
	if len(leaves) > 1 {
		_, err = w.Write(flatten(leaves))
	}
	return err
}

func flatten(leaves []leaf) []byte {
	b := make([]byte, 0, len(leaves)*len(leaf{}))
	for _, l := range leaves {
		b = append(b, l[:]...)
	}
	return b
}

// tree returns the blob's leaf hashes, computing them if the blob is in memory.
func (r *Reader) tree() []leaf {
	if r.f != nil {
		return r.leaves
	}
	var t tree
	for b := r.mem; len(b) > 0; b = b[min(len(b), groupBytes):] {
		t.add(b[:min(len(b), groupBytes)])
	}
	_, leaves := t.sum()
	return leaves
}

// receiveLeaves reads the leaf hashes written by send and verifies them against ref.
func receiveLeaves(c io.Reader, ref record.Ref, size int64) ([]leaf, error) {
	n := groupsOf(size)
	if n == 1 {
		return []leaf{leaf(ref)}, nil
	}
	var leaves []leaf // grow as data arrives; do not trust the announced size
	var buf [128]leaf
	for int64(len(leaves)) < n {
		part := buf[:min(int64(len(buf)), n-int64(len(leaves)))]
		for i := range part {
			if _, err := io.ReadFull(c, part[i][:]); err != nil {
				return nil, err
			}
		}
		leaves = append(leaves, part...)
	}
	if root(leaves) != ref {
		return nil, errHashMismatch
	}
	return leaves, nil
}

// receiveLarge reads a large blob as send has written it. If it succeeds, the caller must call publish, which syncs the
// blob to disk and adds it to the store.
func (s *Store) receiveLarge(c io.Reader, o offer, progress func(int64)) (publish func() error, err error) {
	leaves, err := receiveLeaves(c, o.Ref, o.Size)
	if err != nil {
		return nil, err
	}
	d, err := s.resume(o.Ref, o.Size)
	if err != nil {
		return nil, s.diskError(err)
	}
	defer func() {
		if err != nil {
			d.discard()
		}
	}()
	if err := s.trim(d, leaves); err != nil {
		return nil, err // The next attempt resumes after the last valid group.
	}
	if d.written/groupBytes != o.From {
		return nil, errors.New("the partial blob was deleted; try again")
	}
	progress(d.written)
	if err := s.receiveGroups(c, d, leaves, o.Size, progress); err != nil {
		return nil, s.diskError(err)
	}
	return func() error {
		defer d.discard()
		return s.diskError(d.publish(o.Ref, leaves))
	}, nil
}

// receiveGroups reads and verifies the groups that d still lacks.
func (s *Store) receiveGroups(c io.Reader, d *blobWriter, leaves []leaf, size int64, progress func(int64)) error {
	return s.runPipeline(pipeline{
		first: func(_ int64, b []byte) error {
			_, err := io.ReadFull(c, b)
			return err
		},
		work: func(i int64, b []byte) error {
			if !checkGroup(leaves, i, b) {
				return errHashMismatch
			}
			return nil
		},
		last: func(_ int64, b []byte) error {
			err := d.write(b)
			progress(d.written)
			return err
		},
	}, size, d.written/groupBytes)
}

// receiveSmall reads and verifies a blob of at most maxSmallBlob bytes.
func receiveSmall(c io.Reader, ref record.Ref, size int64) ([]byte, error) {
	b := make([]byte, size)
	if _, err := io.ReadFull(c, b); err != nil {
		return nil, err
	}
	if Sum(b) != ref {
		return nil, errHashMismatch
	}
	return b, nil
}

// trim verifies the data already in d. At the first corrupt group it truncates d and returns an error.
func (s *Store) trim(d *blobWriter, leaves []leaf) error {
	buf := s.buffers.Get().(*[groupBytes]byte)
	defer s.buffers.Put(buf)
	for i := range d.written / groupBytes {
		if err := d.readAt(buf[:], i*groupBytes); err != nil || i >= int64(len(leaves)) ||
			!checkGroup(leaves, i, buf[:]) {
			d.written = i * groupBytes
			return fmt.Errorf("chunk group %d of the partly downloaded blob is corrupt", i)
		}
	}
	return nil
}

func noProgress(int64) {}
