package gateway

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/market"
)

// A bookingTable tracks the reservations that are open in the ledger.
type bookingTable struct {
	mu  sync.Mutex
	all map[record.Ref]*booking
}

type booking struct {
	record.Reservation
	ref        record.Ref
	supervised atomic.Bool // a goroutine is supervising the reservation
	ended      atomic.Bool

	// The table's mutex guards the following fields.
	meter      market.Meter
	lastDemand record.Millis // last time a task that the node could run was waiting
	lastLease  record.Millis // last time the node started a lease
}

func (t *bookingTable) apply(e entry) {
	if e.Lease != nil {
		t.forEachActive(e.time, func(b *booking) {
			if b.Node == e.Lease.Value.Bid.By() {
				b.lastLease = e.time
			}
		})
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if e.Booking != nil {
		if t.all == nil {
			t.all = map[record.Ref]*booking{}
		}
		t.all[e.Booking.Node.Ref()] = &booking{Reservation: e.Booking.Node.Value, ref: e.Booking.Node.Ref()}
	}
	if end := e.BookingEnd; end != nil && t.all[end.Reservation] != nil {
		t.all[end.Reservation].ended.Store(true)
		delete(t.all, end.Reservation)
	}
}

func (t *bookingTable) list() []*booking {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Collect(maps.Values(t.all))
}

// forEachActive calls f, with the lock held, for each reservation that is active at the given time.
func (t *bookingTable) forEachActive(now record.Millis, f func(*booking)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, b := range t.all {
		if b.Window.Has(now) {
			f(b)
		}
	}
}

func (t *bookingTable) heldBy(tenant record.NodeID, now record.Millis) (nodes []record.NodeID) {
	t.forEachActive(now, func(b *booking) {
		if b.Tenant == tenant {
			nodes = append(nodes, b.Node)
		}
	})
	return nodes
}

// heldUntil returns when the current tenant's reservation of a node ends, or zero if the node is not reserved.
func (t *bookingTable) heldUntil(node record.NodeID, now record.Millis) (until record.Millis) {
	var tenant record.NodeID
	for at := now; at != until; now = until { // consecutive reservations of the same tenant count as one
		at = until
		t.forEachActive(now, func(b *booking) {
			if b.Node == node && (until == 0 || b.Tenant == tenant) {
				tenant, until = b.Tenant, b.Window.Until
			}
		})
	}
	return until
}

// markDemand records that a tenant has waiting tasks that these nodes could run.
func (t *bookingTable) markDemand(tenant record.NodeID, nodes []record.NodeID, now record.Millis) {
	t.forEachActive(now, func(b *booking) {
		if b.Tenant == tenant && slices.Contains(nodes, b.Node) {
			b.lastDemand = now
		}
	})
}

// recordLatency records the latency of a service call on a reserved node.
func (t *bookingTable) recordLatency(node record.NodeID, took time.Duration, now record.Millis) {
	t.forEachActive(now, func(b *booking) {
		if b.Node == node {
			b.meter.Call(record.Span(took))
		}
	})
}
