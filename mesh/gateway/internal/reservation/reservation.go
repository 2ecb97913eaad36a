// Package reservation books nodes for tenants, and measures whether a booked node keeps its promises.
//
// A Service is safe for concurrent use. It makes no call under its lock, so a caller may hold any other.
package reservation

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/gateway/internal/follower"
	"idlemesh/mesh/market"
	"idlemesh/mesh/wire"
)

// Jobs is what the service needs from the job supervisor.
type Jobs interface {
	// RunsOn reports whether a tenant has a lease on a node.
	RunsOn(tenant, node record.NodeID) bool
}

// A Service tracks the reservations that are open in the ledger.
type Service struct {
	env        *env.Env
	jobs       Jobs
	advertises func(record.NodeID, record.Device) bool

	mu  sync.Mutex
	all map[record.Ref]*booking
}

// New returns a service without reservations. The function reports whether a node still offers a device.
func New(e *env.Env, jobs Jobs, advertises func(record.NodeID, record.Device) bool) *Service {
	return &Service{env: e, jobs: jobs, advertises: advertises, all: map[record.Ref]*booking{}}
}

// Register registers the RPC that books a node.
func (s *Service) Register(m *wire.Mux) { wire.Handle(m, wire.Book, s.reserve) }

type booking struct {
	record.Reservation
	ref        record.Ref
	supervised atomic.Bool // a goroutine is supervising the reservation
	ended      atomic.Bool

	// The service's lock guards the following fields.
	meter      market.Meter
	lastDemand record.Millis // last time a task that the node could run was waiting
	lastLease  record.Millis // last time the node started a lease
}

// Apply updates the service with the next ledger entry.
func (s *Service) Apply(e follower.Entry) {
	if e.Lease != nil {
		s.forEachActive(e.Time, func(b *booking) {
			if b.Node == e.Lease.Value.Bid.By() {
				b.lastLease = e.Time
			}
		})
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if e.Booking != nil {
		s.all[e.Booking.Node.Ref()] = &booking{Reservation: e.Booking.Node.Value, ref: e.Booking.Node.Ref()}
	}
	if end := e.BookingEnd; end != nil && s.all[end.Reservation] != nil {
		s.all[end.Reservation].ended.Store(true)
		delete(s.all, end.Reservation)
	}
}

func (s *Service) list() []*booking {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Values(s.all))
}

// forEachActive calls f, with the lock held, for each reservation that is active at the given time.
func (s *Service) forEachActive(now record.Millis, f func(*booking)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, b := range s.all {
		if b.Window.Has(now) {
			f(b)
		}
	}
}

// HeldBy returns the nodes that a tenant has reserved for the given time.
func (s *Service) HeldBy(tenant record.NodeID, now record.Millis) (nodes []record.NodeID) {
	s.forEachActive(now, func(b *booking) {
		if b.Tenant == tenant {
			nodes = append(nodes, b.Node)
		}
	})
	return nodes
}

// HeldUntil returns when the current tenant's reservation of a node ends, or zero if the node is not reserved.
func (s *Service) HeldUntil(node record.NodeID, now record.Millis) (until record.Millis) {
	var tenant record.NodeID
	for at := now; at != until; now = until { // consecutive reservations of the same tenant count as one
		at = until
		s.forEachActive(now, func(b *booking) {
			if b.Node == node && (until == 0 || b.Tenant == tenant) {
				tenant, until = b.Tenant, b.Window.Until
			}
		})
	}
	return until
}

// MarkDemand records that a tenant has waiting tasks that these nodes could run.
func (s *Service) MarkDemand(tenant record.NodeID, nodes []record.NodeID, now record.Millis) {
	s.forEachActive(now, func(b *booking) {
		if b.Tenant == tenant && slices.Contains(nodes, b.Node) {
			b.lastDemand = now
		}
	})
}

// RecordLatency counts the duration of a service call towards the reservations of its node.
func (s *Service) RecordLatency(node record.NodeID, took time.Duration) {
	s.forEachActive(s.env.Now(), func(b *booking) {
		if b.Node == node {
			b.meter.Call(record.Span(took))
		}
	})
}

// PromisesLatency reports whether a node has an active reservation with a latency objective.
func (s *Service) PromisesLatency(node record.NodeID) (does bool) {
	s.forEachActive(s.env.Now(), func(b *booking) { does = does || b.Node == node && b.Promised.P95 > 0 })
	return does
}

// reserve writes a reservation to the ledger. It first checks that the time window is still free, because the
// node may have accepted a long task since it made its offer.
func (s *Service) reserve(ctx context.Context, _ wire.Caller, b record.Booking) (wire.Ack, error) {
	if err := s.env.AwaitReady(ctx); err != nil {
		return wire.Ack{}, err
	}
	if !slices.ContainsFunc(s.list(), func(x *booking) bool { return x.ref == b.Node.Ref() }) {
		short, cancel := context.WithTimeout(ctx, env.ProbeTimeout)
		defer cancel()
		v, err := wire.Call(short, s.env.Open, b.Node.By(), wire.Tender,
			wire.TenderRequest{Tenant: b.Tenant.By(), Window: b.Node.Value.Window})
		if err != nil || v.Terms == nil {
			return wire.Ack{}, &wire.Error{
				Code: wire.NoMatch, Text: fmt.Sprintf("book: the node %.200s", cmp.Or(v.Why, "does not answer")),
				Next: "ask for offers again",
			}
		}
	}
	_, err := s.env.Ledger.Append(ctx, record.Entry{
		Kind: record.TypeBooking, Idem: follower.Idem("book", b.Tenant.Ref()), Booking: &b,
	})
	if err == nil {
		s.probe(ctx, b.Node.By(), b.Node.Ref()) // makes the node load the reservation and stop selling the window
	}
	return wire.Ack{}, err
}
