package blob

import (
	"fmt"
	"time"
)

// evictAfter is how long an unpinned blob must be unused before it may be evicted from a full disk. A blob used more
// recently may be the input of a running task, or of a job that is about to be submitted.
const evictAfter = time.Hour

// Space returns ErrFull unless the disk has n free bytes in addition to Config.Reserve. It evicts stale cached blobs
// if that frees enough. It logs when the disk becomes full and when space is available again. It also fails from a
// failed test write of CheckDisk until the next one succeeds.
func (s *Store) Space(n int64) error {
	if s.dir == "" {
		return nil
	}
	if failure := s.disk.failure.Load(); failure != nil {
		return *failure
	}
	return s.space(n)
}

func (s *Store) space(n int64) error {
	for {
		free, err := s.cfg.FreeSpace(s.dir)
		if err != nil || free >= uint64(n+s.cfg.Reserve) { // if free space is unknown, let the write itself fail
			if wanted := s.spaceNeeded.Load(); wanted > 0 && free >= uint64(wanted) &&
				s.spaceNeeded.CompareAndSwap(wanted, 0) {
				s.cfg.Log.Info("the disk has room for blobs again")
			}
			return nil
		}
		if s.dropStale(n + s.cfg.Reserve - int64(free)) {
			continue
		}
		err = fmt.Errorf("%w: the disk is full: %d MB are free in %s, %d MB are needed",
			ErrFull, free/1e6, s.dir, (n+s.cfg.Reserve)/1e6+1)
		if before := s.spaceNeeded.Load(); (before == 0 || n+s.cfg.Reserve < before) &&
			s.spaceNeeded.CompareAndSwap(before, n+s.cfg.Reserve) {
			s.cfg.Log.Warn("new data is refused until there is room", "err", err)
		}
		return err
	}
}

// dropStale evicts stale blobs totalling at least n bytes. If there are not enough, it evicts none and returns false.
func (s *Store) dropStale(n int64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	var list []*entry
	for at := s.lru.Back(); n > 0; at = at.Prev() {
		if at == nil || s.cfg.Now().Sub(at.Value.(*entry).used) < evictAfter {
			return false
		}
		if e := at.Value.(*entry); e.seg == nil {
			list, n = append(list, e), n-e.size
		}
	}
	for _, e := range list {
		s.dropLocked(e)
	}
	return len(list) > 0
}
