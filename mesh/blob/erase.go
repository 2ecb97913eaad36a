package blob

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"idlemesh/ledger/record"
	"idlemesh/mesh/atomicfile"
)

// A recordAt locates the data of a small blob in a segment.
type recordAt struct {
	seg *segment
	off int64
}

// Erase durably deletes blobs, their pins and their interrupted transfers, and returns the number of bytes deleted. It
// overwrites a small blob with zeros, because its segment file stays. The caller must ensure that none of the blobs is
// being received.
func (s *Store) Erase(refs ...record.Ref) (bytes int64, err error) {
	s.compacting.Lock() // Compaction could otherwise copy a blob that is being erased.
	defer s.compacting.Unlock()
	var erased []*entry
	dirs := map[string]bool{}
	for _, ref := range refs {
		e, errRemove := s.unindex(ref)
		err = errors.Join(err, errRemove)
		if e == nil {
			continue
		}
		bytes += e.size
		if e.seg == nil && s.dir != "" {
			dirs[filepath.Dir(s.largePath(ref))] = true
		}
		erased = append(erased, e)
	}
	err = errors.Join(err, s.overwrite(erased), s.Err())
	for dir := range dirs {
		err = errors.Join(err, atomicfile.SyncDir(dir))
	}
	if err != nil {
		return bytes, fmt.Errorf("erase blobs: %w", err)
	}
	return bytes, nil
}

// overwrite durably zeroes the records of deleted small blobs. The caller must hold s.compacting.
func (s *Store) overwrite(deleted []*entry) (err error) {
	written := map[*segment]bool{}
	for _, e := range deleted {
		for _, at := range append(e.duplicates, recordAt{e.seg, e.off}) {
			if at.seg != nil && s.log.segment(at.seg.id) != nil {
				_, errWrite := s.log.write(at.seg.f, make([]byte, e.cost()), at.off-recHeaderSize)
				err, written[at.seg] = errors.Join(err, errWrite), true
			}
		}
	}
	for seg := range written {
		err = errors.Join(err, s.log.sync(seg.f))
	}
	return err
}

// unindex forgets a blob and removes its files. It returns the blob's entry, or nil if the store did not have it.
func (s *Store) unindex(ref record.Ref) (*entry, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if p := s.parts[ref]; p != nil {
		s.forgetPartLocked(ref, p)
	}
	e := s.entryLocked(ref)
	s.unpinLocked(ref)
	if e == nil {
		return nil, nil
	}
	if e.seg == nil && s.dir != "" {
		if err := s.unlink(s.largePath(ref)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
	}
	s.forgetLocked(e)
	return e, nil
}

// The segment method returns nil if compaction has deleted the segment, or the store is in memory.
func (j *journal) segment(id uint32) *segment {
	if j == nil {
		return nil
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.all[id]
}
