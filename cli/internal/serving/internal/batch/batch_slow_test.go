//go:build slow

package batch

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// Slow: Its batches must be large enough to reach the limit.
func TestBatchesOfOneKeyShareALimitOnMemory(t *testing.T) {
	var started atomic.Int64
	withFixture(t, func(r Request) error { started.Add(int64(len(r.Body))); return nil }, func(f *fixture) {
		padding := fmt.Sprintf(`"m","input":%q`, strings.Repeat("x", 3<<20))
		input := must(f.upload(strings.ReplaceAll(lines(4), `"m"`, padding)))
		for range 3 {
			must(f.Create(Batch{Owner: f.key.ID, Endpoint: "/u", Input: input.ID, Keep: Retention}))
		}
		synctest.Wait()
		if started.Load() > maxRunningBytes {
			t.Errorf("%d MiB of requests run at once", started.Load()>>20)
		}
		time.Sleep(time.Minute)
		for _, b := range f.Batches(f.key.ID) {
			if b.Completed != 4 {
				t.Errorf("%+v", b)
			}
		}
	})
}
