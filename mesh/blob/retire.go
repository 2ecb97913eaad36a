package blob

import (
	"time"

	"idlemesh/ledger/record"
)

// retireGrace is how long a retired blob stays after its last use, so that a reader that has just learnt its hash still
// finds it.
const retireGrace = 2 * time.Minute

// Retire marks blobs that nothing will need again, so that they do not linger until the store is full. They are the
// first to be evicted, and Sweep soon deletes them, unless they are pinned, held or have just been opened. The marks
// are lost when the store is closed.
func (s *Store) Retire(refs ...record.Ref) { s.RetireAfter(0, refs...) }

// RetireAfter marks blobs for deletion by Sweep once they have been kept for the time for which they may still be
// needed. With a time of zero it equals Retire, which also makes them the first to be evicted.
func (s *Store) RetireAfter(needed time.Duration, refs ...record.Ref) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, ref := range refs {
		if e := s.blobs[ref]; e != nil {
			if needed == 0 {
				s.markStaleLocked(e)
			}
			s.retired[ref] = s.cfg.Now().Add(needed)
		}
	}
}

// Discard deletes blobs as soon as their last hold ends, unless they are pinned by then. It suits data that is replaced
// faster than Sweep runs, and whose users all call Hold. Pending discards are lost when the store is closed.
func (s *Store) Discard(refs ...record.Ref) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, ref := range refs {
		s.discards[ref] = true
		s.dropIfDiscardedLocked(ref)
	}
}

func (s *Store) dropIfDiscardedLocked(ref record.Ref) {
	if !s.discards[ref] || s.held[ref] > 0 {
		return
	}
	delete(s.discards, ref)
	if e := s.entryLocked(ref); e != nil && e.elem != nil {
		s.dropLocked(e)
	}
}

// Unretire says that a blob is needed again, if the store still has it.
func (s *Store) Unretire(ref record.Ref) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.retired, ref)
}

// dropRetired deletes the retired blobs that are no longer in use, and returns their entries.
func (s *Store) dropRetired() (dropped []*entry) {
	s.mu.Lock()
	defer s.mu.Unlock()
	unusedSince := s.cfg.Now().Add(-retireGrace)
	for ref, at := range s.retired {
		switch e := s.blobs[ref]; {
		case e == nil || e.elem == nil: // A pinned blob is deleted when its pin expires.
			delete(s.retired, ref)
		case s.held[ref] == 0 && at.Before(unusedSince) && e.used.Before(unusedSince):
			s.dropLocked(e)
			delete(s.retired, ref)
			dropped = append(dropped, e)
		}
	}
	return dropped
}
