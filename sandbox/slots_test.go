package sandbox

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
)

// TestSlotsAreShared checks that tenants that arrive later get slots even though one tenant has ten thousand runs
// queued.
func TestSlotsAreShared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := slots{free: 2, tenants: map[string]*tenantQueue{}}
		began := make(chan string, 2)
		ctx, cancel := context.WithCancel(t.Context())
		wait := func(tenant string, runs int) {
			for range runs {
				go func() {
					if s.acquire(ctx, tenant) {
						began <- tenant
					}
				}()
			}
			synctest.Wait()
		}
		wait("alice", 10_000)
		wait("bob", 2)
		wait("carol", 1)
		order := []string{<-began, <-began}
		for _, done := range []string{"alice", "alice", "bob", "carol", "bob", "alice"} {
			s.release(done)
			order = append(order, <-began)
		}
		if got, want := fmt.Sprint(order[:2], order[4:]), "[alice alice] [alice bob alice alice]"; got != want ||
			order[2] == order[3] {
			t.Errorf("start order = %s, want %s around bob and carol", order, want)
		}
		cancel()
		synctest.Wait()
		s.release("alice")
		s.release("alice")
		if s.free != 2 || len(s.tenants) != 0 {
			t.Errorf("after all runs ended: %d free slots and %d tenants, want 2 and 0", s.free, len(s.tenants))
		}
	})
}
