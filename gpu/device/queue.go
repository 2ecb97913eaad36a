package device

import (
	"cmp"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"idlemesh/gpu/kernel"
)

// An asyncBackend is a Backend whose operations run in the order of their calls, and can outlast them. Its Write and
// Free need not wait for earlier work.
type asyncBackend interface {
	// Enqueue is like Launch, but returns once the commands are queued. The caller must call wait once, before Close.
	// That blocks until the commands have finished, and returns their device time, or zero if that is unknown.
	Enqueue(cmds []kernel.Command) (wait func() (time.Duration, error), err error)
	// ReadLater is like Read, but p is valid only after a later Sync, or a later Read of at least one byte.
	ReadLater(b kernel.Buffer, off uint64, p []byte) error
	// Sync waits for all operations.
	Sync() error
}

const (
	// maxQueued is the estimated device time of the work in flight above which Submit blocks. It bounds how long Close
	// and another session wait, and maxBatches does so if the estimate is wrong.
	maxQueued  = 50 * time.Millisecond
	maxBatches = 32
	// reapAfter is the age at which a batch is waited for although its session has not asked. Errors and hangs then
	// surface even if a run never reads a result.
	reapAfter = time.Second
)

// A batch is a command list, or part of one, that an asyncBackend has accepted.
type batch struct {
	owner    *share
	event    kernel.Event
	nominal  time.Duration  // see nominalTime
	timer    *atomic.Uint64 // also receives the device time; nil unless the session is profiled
	enqueued time.Time
	wait     func() (time.Duration, error)
}

// A queue tracks the batches in flight on a device. It has no goroutine: whoever needs a batch to be finished, or needs
// room for another, waits for the oldest.
type queue struct {
	backend  asyncBackend // nil if the device is synchronous
	retiring sync.Mutex   // held while the oldest batch is waited for

	mu          sync.Mutex
	batches     []batch
	lastRetired time.Time
	reaper      *time.Timer // nil unless it is running
	// These are exponentially decaying sums over the finished batches. Their ratio scales a nominal time to this device.
	measured, nominal time.Duration
}

// nominalTime returns the time that a mid-range GPU needs for commands of the given cost.
func nominalTime(cost kernel.Cost, commands int) time.Duration {
	const launch = 4 * time.Microsecond
	picos := kernel.Reference{FLOPS: 20e12, Bandwidth: 500e9}.Picoseconds(cost)
	return time.Duration(picos/1000) + time.Duration(commands)*launch
}

// exceedsLocked reports whether work of a nominal time may take this device longer than limit. Any work may, until a
// batch has been measured.
func (q *queue) exceedsLocked(nominal, limit time.Duration) bool {
	return q.nominal == 0 || float64(nominal)*float64(q.measured) > float64(limit)*float64(q.nominal)
}

// isShort reports whether a whole list is quick enough to be one batch.
func (q *queue) isShort(cost kernel.Cost, commands int) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return !q.exceedsLocked(nominalTime(cost, commands), maxQueued/2)
}

// isFullLocked reports whether the next batch must wait. One batch never fills the queue, so that the device has work
// while the host prepares the next.
func (q *queue) isFullLocked() bool {
	var sum time.Duration
	for i := range q.batches {
		sum += q.batches[i].nominal
	}
	return len(q.batches) >= maxBatches || len(q.batches) > 1 && q.exceedsLocked(sum, maxQueued)
}

// enqueue is like launch for an asyncBackend. While sessions compete for the device, it also waits for the batch,
// because the scheduler can choose the next session only when it knows what this one has used.
func (d *Device) enqueue(b batch, stop <-chan struct{}, cmds []kernel.Command) (begun bool, err error) {
	q := &d.queue
	if !d.scheduler.acquire(b.owner, stop) {
		return false, ErrClosed
	}
	defer d.scheduler.release(b.owner, 0)
	d.retire(q.isFullLocked)
	if isClosed(stop) {
		return false, ErrClosed
	}
	done := d.watch()
	b.wait, err = q.backend.Enqueue(cmds)
	done()
	if err != nil {
		return true, d.fault(err)
	}
	b.enqueued = time.Now()
	q.mu.Lock()
	q.batches = append(q.batches, b)
	if q.reaper == nil {
		q.reaper = time.AfterFunc(reapAfter, d.reap)
	}
	failed := b.owner.failed
	q.mu.Unlock()
	if d.scheduler.isContended(b.owner) {
		return true, d.await(b.owner, allEvents)
	}
	return true, failed
}

// allEvents is later than any event.
const allEvents = kernel.Event(math.MaxUint64)

// await waits for a session's batches up to the given event, and returns the first error of any of its batches.
func (d *Device) await(s *share, last kernel.Event) error {
	q := &d.queue
	d.retire(func() bool {
		return slices.ContainsFunc(q.batches, func(b batch) bool { return b.owner == s && b.event <= last })
	})
	q.mu.Lock()
	defer q.mu.Unlock()
	return s.failed
}

// retire waits for the oldest batch for as long as there is one and the condition holds. It calls the condition with
// queue.mu held.
func (d *Device) retire(condition func() bool) {
	q := &d.queue
	oldest := func() (b batch, ok bool) {
		q.mu.Lock()
		defer q.mu.Unlock()
		if len(q.batches) == 0 || !condition() {
			return b, false
		}
		return q.batches[0], true
	}
	// The first test keeps a session whose work is done from waiting behind one whose work is not.
	for _, ok := oldest(); ok; _, ok = oldest() {
		q.retiring.Lock()
		if b, ok := oldest(); ok {
			d.finish(b)
		}
		q.retiring.Unlock()
	}
}

// finish waits for the oldest batch, and charges its time to its session.
func (d *Device) finish(b batch) {
	q, done := &d.queue, d.watch()
	busy, err := b.wait()
	done()
	err = d.fault(err)
	q.mu.Lock()
	defer q.mu.Unlock()
	if busy <= 0 {
		busy = min(time.Since(b.enqueued), time.Since(q.lastRetired))
	}
	d.scheduler.charge(b.owner, busy)
	b.owner.busy.Add(uint64(busy))
	if b.timer != nil {
		b.timer.Add(uint64(busy))
	}
	b.owner.failed = cmp.Or(b.owner.failed, err)
	q.batches, q.lastRetired = slices.Delete(q.batches, 0, 1), time.Now()
	q.measured, q.nominal = q.measured*3/4+busy, q.nominal*3/4+b.nominal
}

func (d *Device) reap() {
	q := &d.queue
	d.retire(func() bool { return time.Since(q.batches[0].enqueued) >= reapAfter })
	q.mu.Lock()
	defer q.mu.Unlock()
	q.reaper = nil
	if len(q.batches) > 0 {
		q.reaper = time.AfterFunc(reapAfter-time.Since(q.batches[0].enqueued), d.reap)
	}
}

// drain waits for the batches of all sessions.
func (d *Device) drain() {
	q := &d.queue
	d.retire(func() bool { return true })
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.reaper != nil && q.reaper.Stop() {
		q.reaper = nil
	}
}
