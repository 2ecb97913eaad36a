package provider

import (
	"maps"
	"slices"
	"sync"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/provider/internal/journal"
)

// A leaseTable holds the running leases and the recently ended ones. It is safe for concurrent use. Its lock may be
// taken under the provider's, and a lease's lock under it.
//
// Leases are added only under the provider's lock, so whoever holds that lock sees every lease that has a slot.
type leaseTable struct {
	mu    sync.Mutex
	all   map[record.Ref]*lease
	ended []record.Ref // ended leases, oldest first
	// This map holds the leases that were loaded from the journal after a restart. Each stays here until a gateway
	// asks to resume it.
	recovered map[record.Ref]journal.Entry
}

// find returns a lease, or nil.
func (t *leaseTable) find(ref record.Ref) *lease {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.all[ref]
}

// findRecovered returns the journal's entry for a lease that has not been resumed.
func (t *leaseTable) findRecovered(ref record.Ref) (journal.Entry, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	n, known := t.recovered[ref]
	return n, known
}

// list returns the running and the ended leases, in no order.
func (t *leaseTable) list() []*lease {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Collect(maps.Values(t.all))
}

// running returns the leases that have not ended, in no order.
func (t *leaseTable) running() (list []*lease) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, l := range t.all {
		if !l.ended() {
			list = append(list, l)
		}
	}
	return list
}

// add registers a lease. A resumed lease replaces its recovered entry.
func (t *leaseTable) add(l *lease) {
	ref := l.signed.Ref()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.all[ref] = l
	delete(t.recovered, ref)
}

// retire records that a lease has ended, and drops the oldest one if more than maxEnded have.
func (t *leaseTable) retire(l *lease) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.ended = append(t.ended, l.signed.Ref())
	t.dropOldMetricsLocked()
	if len(t.ended) > maxEnded {
		delete(t.all, t.ended[0])
		t.ended = t.ended[1:]
	}
}

// expire drops ended leases and recovered journal entries that have expired.
func (t *leaseTable) expire(now record.Millis) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for ref, l := range t.all {
		if l.ended() && l.expiry() < now {
			delete(t.all, ref)
		}
	}
	for ref, n := range t.recovered {
		if n.At+undeliveredTTL < now {
			delete(t.recovered, ref)
		}
	}
}

// isOutputFor reports whether a blob is an output of a lease to which peer is a party.
func (t *leaseTable) isOutputFor(peer record.NodeID, ref record.Ref) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, n := range t.recovered {
		if isParty(peer, n.Job, n.Lease) && n.Receipt != nil &&
			(n.Receipt.Outputs == ref || slices.Contains(n.Outputs, ref)) {
			return true
		}
	}
	for _, l := range t.all {
		if !isParty(peer, l.job, l.signed) {
			continue
		}
		l.mu.Lock()
		mine := slices.Contains(l.result.outputs, ref)
		l.mu.Unlock()
		if mine {
			return true
		}
	}
	return false
}

// usesData reports whether a running task belongs to a job or reads one of some blobs.
func (t *leaseTable) usesData(job record.Ref, blobs []record.Ref) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, l := range t.all {
		inputs := l.inputSizes()
		isInput := func(ref record.Ref) bool { return inputs[ref] > 0 }
		if !l.ended() && (l.signed.Value.Job == job || slices.ContainsFunc(blobs, isInput)) {
			return true
		}
	}
	return false
}

// hasListeners reports whether any lease has a listener.
func (t *leaseTable) hasListeners() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, l := range t.all {
		l.mu.Lock()
		n := len(l.feed.subscribers)
		l.mu.Unlock()
		if n > 0 {
			return true
		}
	}
	return false
}

// awaitListeners waits up to a second for all listeners to disconnect.
func (t *leaseTable) awaitListeners() {
	for range 50 {
		if !t.hasListeners() {
			return
		}
		time.Sleep(20 * time.Millisecond)
	}
}
