package sandbox

import (
	"context"
	"slices"
	"sync"
)

// slots is a semaphore for runs that is fair between tenants. A released slot goes to the waiting tenant with the
// fewest active runs; ties go to the tenant whose last run started earliest. A tenant that submits thousands of runs
// therefore delays only itself.
type slots struct {
	mu      sync.Mutex
	free    int // zero while any run is waiting
	begun   uint64
	tenants map[string]*tenantQueue
}

// A tenantQueue tracks one tenant's active and waiting runs.
type tenantQueue struct {
	runs    int
	last    uint64          // value of slots.begun when the tenant's last run started
	waiting []chan struct{} // each channel is closed when its run gets a slot
}

// acquire waits for a slot and reports whether it got one before ctx was cancelled. The caller returns the slot with
// release.
func (s *slots) acquire(ctx context.Context, tenant string) bool {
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
		s.releaseLocked(tenant)
	}
	return false
}

func (s *slots) beginLocked(t *tenantQueue) {
	s.begun++
	t.runs, t.last = t.runs+1, s.begun
}

func (s *slots) release(tenant string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.releaseLocked(tenant)
}

func (s *slots) releaseLocked(tenant string) {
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
