package blob

import (
	"errors"
	"fmt"
	"io"
	"time"

	"idlemesh/ledger/record"
)

// partialTTL is how long the data of an interrupted transfer is kept for resuming.
const partialTTL = 24 * time.Hour

// Sweep deletes blobs whose pins have expired unless they are held, retired blobs, and partial blobs older than a day.
// It also compacts segments to reclaim the space of deleted small blobs. Other blobs stay until they are evicted. Call
// Sweep about once a minute.
func (s *Store) Sweep(now record.Millis) error {
	s.compacting.Lock()
	defer s.compacting.Unlock()
	expired := append(s.expire(now), s.dropRetired()...)
	if s.log == nil {
		return nil
	}
	errs := []error{s.overwrite(expired)} // A quiet node may not compact their segment for months.
	for _, seg := range s.log.sealed() {
		s.mu.Lock()
		spare := seg.live <= (seg.size-int64(segHeaderSize))/2
		s.mu.Unlock()
		if spare {
			errs = append(errs, s.compact(seg))
			s.demote()
		}
	}
	s.demote()
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("sweep blobs: %w", s.diskError(err))
	}
	return nil
}

// The expire method returns the entries of the blobs that it has deleted.
func (s *Store) expire(now record.Millis) (expired []*entry) {
	for ref, p := range s.pins.All() {
		if p.until > now {
			continue
		}
		s.mu.Lock()
		if p, pinned := s.pins.Get(ref); pinned && p.until <= now {
			if e := s.entryLocked(ref); e != nil && !s.outlastsPinLocked(e) {
				s.dropLocked(e)
				expired = append(expired, e)
			}
			s.unpinLocked(ref)
		}
		s.mu.Unlock()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for ref, p := range s.parts {
		if s.inflight[ref] == nil && record.At(p.interruptedAt.Add(partialTTL)) <= now {
			s.forgetPartLocked(ref, p)
		}
	}
	return expired
}

// sealed returns the segments that are no longer written to and are fully indexed.
func (j *journal) sealed() []*segment {
	j.io.Lock()
	defer j.io.Unlock()
	j.mu.Lock()
	defer j.mu.Unlock()
	var list []*segment
	for _, seg := range j.all {
		if seg != j.active && seg.unindexed.Load() == 0 {
			list = append(list, seg)
		}
	}
	return list
}

// compact copies the live records of seg to the active segment and deletes seg.
func (s *Store) compact(seg *segment) error {
	var batch []movedRecord
	var n int64
	var failed error
	flush := func() {
		if failed == nil && len(batch) > 0 {
			failed = s.move(seg, batch)
		}
		batch, n = nil, 0
	}
	_, _, err := scan(io.NewSectionReader(seg.f, 0, seg.size), seg.size, func(r segRecord, off, size int64) {
		if m, ok := s.liveRecord(seg, r, off, size); ok && failed == nil {
			batch = append(batch, m)
			if n += m.size(); n >= groupBytes {
				flush()
			}
		}
	})
	flush()
	if err := errors.Join(err, failed, s.Err()); err != nil {
		return err
	}
	seg.inUse.Lock() // wait for readers of the segment to finish
	defer seg.inUse.Unlock()
	s.log.mu.Lock()
	delete(s.log.all, seg.id)
	s.log.mu.Unlock()
	err = seg.f.Close() // Windows cannot remove an open file.
	remove(seg.f.Name())
	return err
}

type movedRecord struct {
	segRecord
	e *entry
}

// liveRecord returns the part of a record (data, pin or both) that is still needed, and whether there is any.
func (s *Store) liveRecord(seg *segment, r segRecord, off, size int64) (movedRecord, bool) {
	s.mu.Lock()
	p, e := s.pinOf(r.ref), s.entryLocked(r.ref)
	s.mu.Unlock()
	if p.seg != seg.id || p.until != r.until {
		r.until = 0
	}
	if r.pin || e == nil || e.seg != seg || e.off != off {
		r.pin = true
		return movedRecord{r, nil}, r.until != 0
	}
	r.data = make([]byte, size)
	if _, err := seg.f.ReadAt(r.data, off); err != nil || Sum(r.data) != r.ref {
		_ = s.dropCorrupt(e, "found when its segment was compacted") // dropCorrupt logs the error
		return movedRecord{segRecord{ref: r.ref, until: r.until, pin: true}, nil}, r.until != 0
	}
	return movedRecord{r, e}, true
}

// move appends the records to the active segment and updates the index. It syncs them, because the originals may be
// deleted next.
func (s *Store) move(seg *segment, batch []movedRecord) error {
	recs := make([]segRecord, len(batch))
	for i, m := range batch {
		recs[i] = m.segRecord
	}
	b, at := s.log.append(recs, true)
	if b.err != nil {
		return b.err
	}
	s.mu.Lock()
	for i, m := range batch {
		if p := s.pinOf(m.ref); m.until != 0 && p.seg == seg.id && p.until == m.until {
			seg.live -= recHeaderSize
			b.seg.live += recHeaderSize
			s.pins.Set(m.ref, pin{p.until, b.seg.id})
		}
		if m.e != nil && s.blobs[m.ref] == m.e && m.e.seg == seg {
			seg.live -= m.e.cost()
			b.seg.live += m.e.cost()
			m.e.seg, m.e.off = b.seg, b.offs[at+i]
		}
	}
	s.mu.Unlock()
	b.seg.unindexed.Add(-int64(len(recs)))
	return nil
}
