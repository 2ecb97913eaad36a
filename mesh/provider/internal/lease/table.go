package lease

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/provider/internal/journal"
)

// maxEnded is the number of ended leases that a Table keeps.
const maxEnded = 4096

// A Table holds the running leases and the recently ended ones. It is safe for concurrent use. Its lock may be
// taken under the provider's, and a lease's lock under it.
//
// Leases are added only under the provider's lock, so whoever holds that lock sees every lease that has a slot.
type Table struct {
	mu  sync.Mutex
	all map[record.Ref]*Lease
	// renewable holds the leases of durable services, which Find can also look up by their current signed lease.
	renewable map[record.Ref]*Lease
	ended     []record.Ref // ended leases, oldest first
	// This map holds the leases that were loaded from the journal after a restart. Each stays here until a gateway
	// asks to resume it.
	recovered map[record.Ref]journal.Entry
	// started is the time of the first call of Expire. A recovered interim receipt ages only from then, because no
	// gateway could fetch it while the node was off.
	started record.Millis
}

// NewTable returns a table without leases, which knows the entries that the journal held at the start.
func NewTable(recovered map[record.Ref]journal.Entry) *Table {
	return &Table{all: map[record.Ref]*Lease{}, renewable: map[record.Ref]*Lease{}, recovered: recovered}
}

// Find returns the run whose first or current signed lease has the given hash, or nil.
func (t *Table) Find(ref record.Ref) *Lease {
	t.mu.Lock()
	defer t.mu.Unlock()
	if l := t.all[ref]; l != nil {
		return l
	}
	for _, l := range t.renewable {
		if l.Current().Ref() == ref {
			return l
		}
	}
	return nil
}

// FindRecovered returns the journal's entry for a lease that has not been resumed.
func (t *Table) FindRecovered(ref record.Ref) (journal.Entry, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	n, known := t.recovered[ref]
	return n, known
}

// List returns the running and the ended leases, in no order.
func (t *Table) List() []*Lease {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Collect(maps.Values(t.all))
}

// Running returns the leases that have not ended, in no order.
func (t *Table) Running() (list []*Lease) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, l := range t.all {
		if !l.Ended() {
			list = append(list, l)
		}
	}
	return list
}

// Add registers a lease. A resumed lease replaces its recovered entry.
func (t *Table) Add(l *Lease) {
	ref := l.Signed.Ref()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.all[ref] = l
	if l.Job.Value.IsDurable() {
		t.renewable[ref] = l
	}
	delete(t.recovered, ref)
}

// Retire records that a lease has ended, and drops the oldest one if more than maxEnded have.
func (t *Table) Retire(l *Lease) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.ended = append(t.ended, l.Signed.Ref())
	t.dropOldMetricsLocked()
	if len(t.ended) > maxEnded {
		delete(t.all, t.ended[0])
		delete(t.renewable, t.ended[0])
		t.ended = t.ended[1:]
	}
}

// Expire drops ended leases and recovered journal entries that have expired.
func (t *Table) Expire(now record.Millis) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for ref, l := range t.all {
		if l.Ended() && l.Expiry() < now {
			delete(t.all, ref)
			delete(t.renewable, ref)
		}
	}
	t.started = cmp.Or(t.started, now)
	for ref, n := range t.recovered {
		since := n.At
		if n.Receipt != nil && n.Receipt.Interim() {
			since = max(since, t.started)
		}
		if since+UndeliveredTTL < now {
			delete(t.recovered, ref)
		}
	}
}

// IsOutputFor reports whether a blob is an output of a lease to which peer is a party.
func (t *Table) IsOutputFor(peer record.NodeID, ref record.Ref) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, n := range t.recovered {
		if IsParty(peer, n.Job, n.Lease) && n.Receipt != nil &&
			(n.Receipt.Outputs == ref || slices.Contains(n.Outputs, ref)) {
			return true
		}
	}
	for _, l := range t.all {
		if l.IsParty(peer) && slices.Contains(l.Outputs(), ref) {
			return true
		}
	}
	return false
}

// UsesData reports whether a running task belongs to a job or reads one of some blobs.
func (t *Table) UsesData(job record.Ref, blobs []record.Ref) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, l := range t.all {
		inputs := l.Inputs()
		isInput := func(ref record.Ref) bool { return inputs[ref] > 0 }
		if !l.Ended() && (l.Signed.Value.Job == job || slices.ContainsFunc(blobs, isInput)) {
			return true
		}
	}
	return false
}

// hasListeners reports whether any lease has a listener.
func (t *Table) hasListeners() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, l := range t.all {
		if l.HasListeners() {
			return true
		}
	}
	return false
}

// AwaitListeners waits up to a second for all listeners to disconnect.
func (t *Table) AwaitListeners() {
	for range 50 {
		if !t.hasListeners() {
			return
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// shutdownNotice is how long a node that is shutting down waits for tasks to save a snapshot.
const shutdownNotice = 5 * time.Second

// SnapshotAll gives notice to step modules and to modules that have written a checkpoint, and waits up to
// shutdownNotice for them to save their state and exit. It skips tasks whose gateway runs on this node, because that
// gateway is stopping too.
func (t *Table) SnapshotAll(self record.NodeID) {
	t.mu.Lock()
	var saving []*Lease
	for _, l := range t.all {
		l.mu.Lock()
		if (l.savable.Load() || l.feed.saved != nil) && !l.Ended() && l.supervisor.ID != self {
			saving = append(saving, l)
		}
		l.mu.Unlock()
	}
	t.mu.Unlock()
	for _, l := range saving {
		select {
		case l.preemption <- shutdownNotice:
		default: // a notice is already pending
		}
	}
	late := time.After(shutdownNotice)
	for _, l := range saving {
		select {
		case <-l.finish:
		case <-late:
			return
		}
	}
}
