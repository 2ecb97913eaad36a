package storage

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/identity"
)

const (
	maxPendingCopies  = 10_000
	maxParallelCopies = 8
	// firstCopyDelay lets the tenant send a new job to its standby first, which makes the copy unnecessary.
	firstCopyDelay = 50 * time.Millisecond
	maxCopyDelay   = time.Minute
)

// A copyQueue tracks the data that this gateway should hold but has yet to fetch. The ledger names all such data, so
// the queue needs no persistence, and a gateway that was down repairs its copies when it replays the log.
type copyQueue struct {
	slots chan struct{} // semaphore for running copies

	mu      sync.Mutex
	limit   int                       // maximum number of pending copies
	pending map[record.Ref]record.Ref // the job of each copy
	// The deferred map holds the jobs with a copy that could not be queued. The value is false while the job's copies
	// are being queued again.
	deferred map[record.Ref]bool
}

func newCopyQueue() *copyQueue {
	return &copyQueue{slots: make(chan struct{}, maxParallelCopies), limit: maxPendingCopies,
		pending: map[record.Ref]record.Ref{}, deferred: map[record.Ref]bool{}}
}

// add reports whether the key was added. It defers the job if the queue is full or the copy cannot run now.
func (q *copyQueue) add(key, job record.Ref, runnable bool) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if _, known := q.pending[key]; known {
		return false
	}
	if !runnable || len(q.pending) >= q.limit {
		q.deferred[job] = true
		return false
	}
	q.pending[key] = job
	return true
}

// jobs returns the jobs that have a pending or deferred copy.
func (q *copyQueue) jobs() []record.Ref {
	q.mu.Lock()
	defer q.mu.Unlock()
	return slices.AppendSeq(slices.Collect(maps.Values(q.pending)), maps.Keys(q.deferred))
}

func (q *copyQueue) remove(key record.Ref) {
	q.mu.Lock()
	defer q.mu.Unlock()
	delete(q.pending, key)
}

// takeDeferred returns a deferred job if the queue has space. The caller must then call finishDeferred.
func (q *copyQueue) takeDeferred() (job record.Ref, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.pending) <= q.limit/2 {
		for job := range q.deferred {
			q.deferred[job] = false
			return job, true
		}
	}
	return job, false
}

// finishDeferred forgets a job from takeDeferred, unless one of its copies has been deferred again.
func (q *copyQueue) finishDeferred(job record.Ref) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if !q.deferred[job] {
		delete(q.deferred, job)
	}
}

// Copying lists the jobs whose data is still being copied to this gateway.
func (s *Service) Copying() []record.Ref { return s.copies.jobs() }

// resumeDeferredCopies queues the copies of deferred jobs again, for as long as there is space.
func (s *Service) resumeDeferredCopies(ctx context.Context) {
	for s.env.IsMember(s.env.ID) {
		job, ok := s.copies.takeDeferred()
		if !ok || s.jobs.RestoreData(ctx, job) != nil { // After an error, the job stays deferred.
			return
		}
		s.copies.finishDeferred(job)
	}
}

// copyLater runs a copy of one of the job's blobs in the background. It retries with exponential backoff until the copy
// succeeds or the blob's retention ends.
func (s *Service) copyLater(job, key record.Ref, until record.Millis, run func(context.Context) error) {
	if until < s.env.Now() || !s.copies.add(key, job, s.env.IsMember(s.env.ID)) {
		return
	}
	s.env.Work.Go(func(ctx context.Context) {
		defer func() {
			if ctx.Err() == nil { // The checkpoint that a stopping gateway writes must still list the copy.
				s.copies.remove(key)
			}
		}()
		pauses := delay.Backoff(firstCopyDelay, maxCopyDelay)
		for wait := pauses.NextBackOff(); delay.Sleep(ctx, wait) && s.env.Now() <= until; wait = pauses.NextBackOff() {
			s.copies.slots <- struct{}{}
			err := s.unlessErased(ctx, job, run)
			<-s.copies.slots
			// Nothing is encrypted for a gateway while it is not a member, so it cannot hold the data of that time.
			if err == nil || errors.Is(err, identity.ErrSealed) {
				return
			}
			if wait < maxCopyDelay && 2*wait >= maxCopyDelay {
				s.env.Log.Warn("cannot copy a job's data to this gateway; will retry", "job", job.JobID(), "err", err)
			}
		}
	})
}
