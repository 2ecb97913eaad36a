package sandbox

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
)

// TestSlotsAreShared lets one tenant wait for ten thousand runs, and others come later.
func TestSlotsAreShared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := slots{free: 2, tenants: map[string]*tenantQueue{}}
		began := make(chan string, 2)
		ctx, cancel := context.WithCancel(t.Context())
		wait := func(tenant string, runs int) {
			for range runs {
				go func() {
					if s.take(ctx, tenant) {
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
			s.give(done)
			order = append(order, <-began)
		}
		if got, want := fmt.Sprint(order[:2], order[4:]), "[alice alice] [alice bob alice alice]"; got != want || order[2] == order[3] {
			t.Errorf("they began as %s, want %s after bob and carol", order, want)
		}
		cancel()
		synctest.Wait()
		s.give("alice")
		s.give("alice")
		if s.free != 2 || len(s.tenants) != 0 {
			t.Errorf("%d are free and %d tenants known when all have ended", s.free, len(s.tenants))
		}
	})
}
