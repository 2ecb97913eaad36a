package blob

import (
	"fmt"
	"time"
)

// evictAfter is how long a blob without a pin must have lain unused to give way on a full disk.
// Younger ones may be uploads whose job is still to come, or inputs of a task that runs.
const evictAfter = time.Hour

// Space returns ErrFull unless the disk takes n bytes more beside Config.Reserve. Blobs that
// are only cached make room. The log is told when the disk fills, and when it has room again.
func (s *Store) Space(n int64) error {
	if s.dir == "" {
		return nil
	}
	for {
		free, err := FreeSpace(s.dir)
		if err != nil || free >= uint64(n+s.cfg.Reserve) { // where it is unknown, writing will tell
			if wanted := s.wanted.Load(); wanted > 0 && free >= uint64(wanted) && s.wanted.CompareAndSwap(wanted, 0) {
				s.cfg.Log.Info("the disk has room for blobs again")
			}
			return nil
		}
		if s.dropStale(n + s.cfg.Reserve - int64(free)) {
			continue
		}
		err = fmt.Errorf("%w: the disk is full: %d MB are free in %s, %d MB are needed", ErrFull, free/1e6, s.dir, (n+s.cfg.Reserve)/1e6+1)
		if before := s.wanted.Swap(n + s.cfg.Reserve); before == 0 || n+s.cfg.Reserve < before {
			s.cfg.Log.Warn("new data is refused until there is room", "err", err)
		}
		return err
	}
}

// dropStale drops stale blobs of n bytes in all, or none where there are not so many.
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
