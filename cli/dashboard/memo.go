package dashboard

import (
	"context"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"idlemesh/ledger/record"
)

// A memo keeps a figure that takes much of the ledger to compute, so that no page waits for it.
type memo[T any] struct {
	done, total atomic.Uint64
	stale       atomic.Bool // for a reason that is not in the ledger

	mu      sync.Mutex
	last    reading[T]
	err     error
	size    uint64 // of the ledger when it began
	took    time.Duration
	running chan struct{}
}

// A reading is what a memo has.
type reading[T any] struct {
	Value       *T // nil before the first is ready
	At          record.Millis
	Busy        bool
	Done, Total uint64
}

func (m *memo[T]) progress(done, total uint64) {
	m.done.Store(done)
	m.total.Store(total)
}

// get computes anew what may have changed, waits a while for that, and returns the newest there is.
func (m *memo[T]) get(d *Dashboard, r *http.Request, patience time.Duration, compute func(context.Context) (T, error)) (reading[T], error) {
	if running := m.refresh(d, r, compute); running != nil {
		select {
		case <-running:
		case <-time.After(patience):
		case <-r.Context().Done():
		}
	}
	return m.peek()
}

func (m *memo[T]) refresh(d *Dashboard, r *http.Request, compute func(context.Context) (T, error)) <-chan struct{} {
	size := d.ledgerSize(r.Context())
	m.mu.Lock()
	defer m.mu.Unlock()
	age := time.Since(m.last.At.Time())
	changed := size != m.size || m.err != nil
	due := age > refreshBackoff*m.took && (changed || age > max(fastRefresh, 4*refreshBackoff*m.took))
	if m.running != nil || !m.stale.Swap(false) && !due && (!changed || live(r)) {
		return m.running
	}
	m.progress(0, 0)
	select {
	case d.work <- func(ctx context.Context) { m.run(ctx, compute) }:
		m.size, m.running = size, make(chan struct{})
	case <-r.Context().Done():
	}
	return m.running
}

func (m *memo[T]) run(ctx context.Context, compute func(context.Context) (T, error)) {
	start := time.Now()
	v, err := compute(ctx)
	m.mu.Lock()
	defer m.mu.Unlock()
	close(m.running)
	m.last, m.err, m.took, m.running = reading[T]{Value: &v, At: record.At(start)}, err, time.Since(start), nil
}

func (m *memo[T]) peek() (reading[T], error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	v := m.last
	v.Busy, v.Done, v.Total = m.running != nil, m.done.Load(), m.total.Load()
	return v, m.err
}
