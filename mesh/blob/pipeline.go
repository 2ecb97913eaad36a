package blob

import (
	"cmp"
	"runtime"
	"sync"
	"sync/atomic"
)

// maxWorkers limits how many groups of one blob are in memory at once.
const maxWorkers = 8

// A step processes group i of a blob, whose bytes are in b.
type step func(i int64, b []byte) error

// A pipeline processes a blob in 1 MiB groups, in up to three steps. The first and last steps see the groups one at a
// time and in order. The middle step runs in parallel on all cores.
type pipeline struct{ first, work, last step }

// runPipeline passes a blob of the given size through pipeline p in 1 MiB groups, starting at the given group index.
// If a group fails, the pipeline's last step has run for exactly the groups before it.
func (s *Store) runPipeline(p pipeline, size, from int64) error {
	n := groupsOf(size)
	var (
		taking  = make(chan struct{}, 1) // mutex held during p.first, which may block on a peer
		next    = from
		before  = make(chan error, 1) // delivers the combined result of all groups started so far
		failed  atomic.Bool
		workers sync.WaitGroup
	)
	before <- nil
	do := func(err error, f step, i int64, b []byte) error {
		if err == nil && f != nil {
			if err = f(i, b); err != nil {
				failed.Store(true)
			}
		}
		return err
	}
	for range min(n-from, int64(runtime.GOMAXPROCS(0)), maxWorkers) {
		workers.Go(func() {
			buf := s.buffers.Get().(*[groupBytes]byte)
			defer s.buffers.Put(buf)
			for taking <- struct{}{}; next < n && !failed.Load(); taking <- struct{}{} {
				i, earlier, done := next, before, make(chan error, 1)
				next, before = next+1, done
				b := buf[:groupSize(size, i)]
				err := do(nil, p.first, i, b)
				<-taking
				err = do(err, p.work, i, b)
				done <- do(cmp.Or(<-earlier, err), p.last, i, b)
			}
			<-taking
		})
	}
	workers.Wait()
	return <-before
}
