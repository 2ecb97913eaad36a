package dashboard

import (
	"context"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"idlemesh/ledger/record"
)

// A memo caches a value that is expensive to compute from the ledger, and refreshes it in the background.
type memo[T any] struct {
	done, total atomic.Uint64
	stale       atomic.Bool // set when the value is outdated for a reason outside the ledger

	mu      sync.Mutex
	last    memoState[T]
	err     error
	size    uint64 // ledger size when the last computation began
	took    time.Duration
	running chan struct{}
}

// A memoState is a memo's latest value and the progress of its refresh.
type memoState[T any] struct {
	Value       *T // nil until the first computation finishes
	At          record.Millis
	Busy        bool
	Done, Total uint64
}

func (m *memo[T]) progress(done, total uint64) {
	m.done.Store(done)
	m.total.Store(total)
}

// get starts a refresh if one is due, waits up to timeout for it, and returns the latest value.
func (m *memo[T]) get(
	d *Dashboard, r *http.Request, timeout time.Duration, compute func(context.Context) (T, error),
) (memoState[T], error) {
	if running := m.refresh(d, r, compute); running != nil {
		select {
		case <-running:
		case <-time.After(timeout):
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
	m.last, m.err, m.took, m.running = memoState[T]{Value: &v, At: record.At(start)}, err, time.Since(start), nil
}

func (m *memo[T]) peek() (memoState[T], error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	v := m.last
	v.Busy, v.Done, v.Total = m.running != nil, m.done.Load(), m.total.Load()
	return v, m.err
}
