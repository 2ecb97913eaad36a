package sandbox

import (
	"context"
	"slices"
	"sync"
)

// slots are how many more runs may begin. One that is given back goes to the tenant who has
// fewest, and among these to whose last run began first: who starts ten thousand runs waits for
// them itself.
type slots struct {
	mu      sync.Mutex
	free    int // zero while anybody waits
	begun   uint64
	tenants map[string]*tenantQueue
}

// A tenantQueue has one tenant's runs.
type tenantQueue struct {
	runs    int
	last    uint64          // by slots.begun
	waiting []chan struct{} // each closed when its turn comes
}

// take waits for a slot, until give, and reports whether there was one before ctx ended.
func (s *slots) take(ctx context.Context, tenant string) bool {
	s.mu.Lock()
	t := s.tenants[tenant]
	if t == nil {
		t = &tenantQueue{}
		s.tenants[tenant] = t
	}
	if s.free > 0 {
		s.free--
		s.beginLocked(t)
		s.mu.Unlock()
		return true
	}
	ready := make(chan struct{})
	t.waiting = append(t.waiting, ready)
	s.mu.Unlock()
	select {
	case <-ready:
		return true
	case <-ctx.Done():
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if i := slices.Index(t.waiting, ready); i >= 0 {
		t.waiting = slices.Delete(t.waiting, i, i+1)
		s.forgetLocked(tenant)
	} else {
		s.giveLocked(tenant)
	}
	return false
}

func (s *slots) beginLocked(t *tenantQueue) {
	s.begun++
	t.runs, t.last = t.runs+1, s.begun
}

func (s *slots) give(tenant string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.giveLocked(tenant)
}

func (s *slots) giveLocked(tenant string) {
	s.tenants[tenant].runs--
	var next *tenantQueue
	for _, t := range s.tenants {
		if len(t.waiting) > 0 && (next == nil || t.runs < next.runs || t.runs == next.runs && t.last < next.last) {
			next = t
		}
	}
	if next == nil {
		s.free++
	} else {
		close(next.waiting[0])
		next.waiting = next.waiting[1:]
		s.beginLocked(next)
	}
	s.forgetLocked(tenant)
}

func (s *slots) forgetLocked(tenant string) {
	if t := s.tenants[tenant]; t.runs == 0 && len(t.waiting) == 0 {
		delete(s.tenants, tenant)
	}
}
