package blob

import (
	"cmp"
	"maps"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/internal/diskmap"
)

// maxHot is the number of entries that a store keeps in memory without moving any to its coldIndex.
const maxHot = 1024

// A coldIndex holds the entries of small blobs that have not been used since the last Sweep. Every job leaves a few
// such blobs for days, so their entries would otherwise fill the memory. Store.mu guards it.
type coldIndex struct {
	entries       *diskmap.Map[record.Ref, coldEntry]
	unpinned      int       // entries that may be evicted
	unpinnedBytes int64     // their cost
	newest        time.Time // the last use of any of those
}

type coldEntry struct {
	seg, size       uint32
	off             int64
	pinned, checked bool
}

// Err returns an error once the disk has failed to return a part of the store's index. Blobs may then appear to be
// missing, and no segment is compacted, until the store is opened again.
func (s *Store) Err() error { return cmp.Or(s.pins.Err(), s.cold.entries.Err()) }

// entryLocked returns a blob's entry, or nil. It brings a cold entry back into memory.
func (s *Store) entryLocked(ref record.Ref) *entry {
	if e := s.blobs[ref]; e != nil {
		return e
	}
	c, ok := s.cold.entries.Delete(ref)
	if !ok {
		return nil
	}
	e := &entry{ref: ref, size: int64(c.size), seg: s.log.segment(c.seg), off: c.off, checked: c.checked}
	s.blobs[ref] = e
	if !c.pinned {
		s.cold.unpinned--
		s.cold.unpinnedBytes -= e.cost()
		e.used, e.elem = s.cold.newest, s.lru.PushBack(e)
	}
	return e
}

// isAt reports whether e, which may be nil, describes the same stored copy as other.
func (e *entry) isAt(other *entry) bool {
	return e == other || e != nil && e.seg != nil && e.seg == other.seg && e.off == other.off
}

// demote moves the entries of small blobs to the cold index, except the most recently used unpinned ones. It must not
// run during a compaction.
func (s *Store) demote() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.blobs) <= maxHot {
		return
	}
	for _, e := range s.blobs {
		if e.elem == nil {
			s.demoteLocked(e)
		}
	}
	for at, n := s.lru.Back(), s.lru.Len(); n > maxHot; n-- {
		e := at.Value.(*entry)
		at = at.Prev()
		s.demoteLocked(e)
	}
	s.blobs = maps.Collect(maps.All(s.blobs)) // A Go map never shrinks.
}

func (s *Store) demoteLocked(e *entry) {
	if e.seg == nil || len(e.duplicates) > 0 {
		return
	}
	s.cold.entries.Set(e.ref, coldEntry{e.seg.id, uint32(e.size), e.off, e.elem == nil, e.checked})
	delete(s.blobs, e.ref)
	if e.elem == nil {
		return
	}
	s.lru.Remove(e.elem)
	s.cold.unpinnedBytes += e.cost()
	s.cold.unpinned++
	if e.used.After(s.cold.newest) {
		s.cold.newest = e.used
	}
}

// evictColdLocked deletes unpinned cold blobs, unless a blob in memory was used less recently, and reports whether it
// did. Finding them takes a scan, so it frees a hundredth of the store if that is more than n bytes.
func (s *Store) evictColdLocked(n int64) bool {
	last := s.oldestLocked()
	if s.cold.unpinned == 0 || last != nil && last.Value.(*entry).used.Before(s.cold.newest) {
		return false
	}
	before := s.used
	for ref, c := range s.cold.entries.All() {
		if c.pinned || s.held[ref] > 0 {
			continue
		}
		if e := s.entryLocked(ref); e != nil {
			s.dropLocked(e)
		}
		if s.cold.unpinned == 0 || before-s.used >= max(n, s.cfg.Size/100) {
			break
		}
	}
	return s.used < before
}
