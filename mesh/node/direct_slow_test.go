//go:build slow

package node_test

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/mesh/meshtest"
)

// Whichever direction of the path fails, and whether a call is on its way, queued, running or answered at that
// moment, it is answered and the task receives it once.
//
// Slow: it simulates a whole mesh.
func TestCallsRunOnceWhenThePathDies(t *testing.T) {
	for _, lost := range []string{"requests", "responses", "both"} {
		t.Run(lost, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := oneService(t, 700*time.Millisecond)
				s.awaitPath("direct")
				const callers, each = 8, 4
				before, counts := s.call(nil), make([]uint64, callers*each)
				var wg sync.WaitGroup
				for i := range callers {
					wg.Go(func() {
						for k := range each {
							counts[i*each+k] = s.call(fmt.Append(nil, i, k)) - before
						}
					})
				}
				time.Sleep(time.Second)
				s.m.Filter(func(p meshtest.Packet) bool {
					response := p.From.String() == s.m.Sellers[0].Addr().String()
					return touches(p, s.m.Gate) || lost == "requests" && response || lost == "responses" && !response
				})
				wg.Wait()
				slices.Sort(counts)
				for i, n := range append(counts, s.call(nil)-before) {
					if n != uint64(i+1) {
						t.Fatalf("the task numbered the calls %v", counts)
					}
				}
				s.awaitPath("relay")
			})
		})
	}
}
