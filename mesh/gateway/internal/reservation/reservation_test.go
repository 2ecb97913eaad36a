package reservation

import (
	"context"
	"os"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/envtest"
	"idlemesh/mesh/gateway/internal/follower"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/wire"
)

const window = 20 * time.Second

// A fixture is a supervised service with one tenant, and one node that offers every window.
type fixture struct {
	*Service
	t      *testing.T
	mesh   *envtest.Mesh
	tenant identity.Key
	node   envtest.Peer

	sold, unlisted, busy atomic.Bool // what the node has done with its window, its advert and its device
}

func (f *fixture) RunsOn(_, _ record.NodeID) bool { return f.busy.Load() }

func newFixture(t *testing.T) *fixture {
	f := &fixture{t: t, tenant: envtest.NewKey(t)}
	f.mesh = envtest.New(t, envtest.Config{Dir: t.TempDir(), Apply: func(e follower.Entry) { f.Apply(e) }})
	f.Service = New(f.mesh.Env, f, func(record.NodeID, record.Device) bool { return !f.unlisted.Load() })
	f.node = f.mesh.AddPeer()
	envtest.Answer(f.node, wire.Attend, func(wire.AttendRequest) (wire.Ack, error) { return wire.Ack{}, nil })
	envtest.Answer(f.node, wire.Tender, func(wire.TenderRequest) (wire.Vacancy, error) {
		if f.sold.Load() {
			return wire.Vacancy{Why: "is busy"}, nil
		}
		terms, err := record.Sign(f.node.Key, f.terms())
		return wire.Vacancy{Terms: &terms}, err
	})
	return f
}

// terms returns a reservation whose window opens now.
func (f *fixture) terms() record.Reservation {
	now := f.env.Now()
	return record.Reservation{
		Node: f.node.ID(), Tenant: f.tenant.ID(), Gateway: f.env.ID,
		Window: record.Window{From: now, Until: now + record.Span(window)}, Promised: record.Objectives{StartWithin: 5000},
	}
}

func (f *fixture) book(r record.Reservation) error {
	b := record.Booking{Node: envtest.Sign(f.t, f.node.Key, r), Tenant: envtest.Sign(f.t, f.tenant, r)}
	_, err := f.reserve(f.t.Context(), wire.Caller{ID: f.tenant.ID()}, b)
	return err
}

// supervise calls Supervise each second for a time, and returns the last entry if it ends a booking.
func (f *fixture) supervise(d time.Duration) *record.BookingEnd {
	for range d / time.Second {
		f.Supervise()
		time.Sleep(time.Second)
	}
	synctest.Wait()
	log := f.mesh.Log()
	return log[len(log)-1].Value.BookingEnd
}

func TestBookingNeedsAFreeWindowUnlessItIsRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		envtest.Must(t, f.book(f.terms()))
		f.sold.Store(true)
		envtest.Must(t, f.book(f.terms()))
		time.Sleep(window)
		envtest.WantRefusal(t, "a window that the node has sold", f.book(f.terms()), wire.NoMatch)
		f.sold.Store(false)
		f.mesh.Disconnect(f.node.ID())
		envtest.WantRefusal(t, "a silent node", f.book(f.terms()), wire.NoMatch)
		if n := len(f.mesh.Log()); n != 1 {
			t.Errorf("the ledger has %d bookings, want 1", n)
		}
	})
}

func TestConsecutiveWindowsOfOneTenantCountAsOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		own, other := f.tenant.ID(), record.NodeID{1}
		for from, tenant := range map[record.Millis]record.NodeID{10: own, 20: own, 30: other, 50: other} {
			r := f.terms()
			r.Tenant = tenant
			r.Window = record.Window{From: from, Until: from + 10}
			envtest.Must(t, f.book(r))
		}
		for now, want := range map[record.Millis]record.Millis{9: 0, 10: 30, 29: 30, 30: 40, 40: 0, 55: 60} {
			if got := f.HeldUntil(f.node.ID(), now); got != want {
				t.Errorf("at %d the node is held until %d, want %d", now, got, want)
			}
			if got := f.HeldBy(own, now); slices.Contains(got, f.node.ID()) != (want == 30) {
				t.Errorf("at %d the first tenant holds %v", now, got)
			}
		}
		if f.HeldUntil(other, 15) != 0 {
			t.Error("a node without a reservation is held")
		}
	})
}

func TestServiceLevelsAreMeasured(t *testing.T) {
	demand := func(f *fixture) { f.MarkDemand(f.tenant.ID(), []record.NodeID{f.node.ID()}, f.env.Now()) }
	perfect, half := record.Objectives{Availability: 1e6}, record.Objectives{Availability: 500_000}
	for name, c := range map[string]struct {
		event func(*fixture) // happens in each second of the window's second half
		want  record.Objectives
	}{
		"an idle node":          {func(*fixture) {}, perfect},
		"a silent node":         {func(f *fixture) { f.mesh.Disconnect(f.node.ID()) }, half},
		"a withdrawn device":    {func(f *fixture) { f.unlisted.Store(true) }, half},
		"a task that must wait": {demand, record.Objectives{Availability: 750_000, StartWithin: 10_000}},
		"a task that waits behind the tenant's own": {func(f *fixture) {
			f.busy.Store(true)
			demand(f)
		}, perfect},
		"short tasks between the probes": {func(f *fixture) {
			lease := envtest.Sign(f.t, f.env.Key, record.Lease{Bid: envtest.Sign(f.t, f.node.Key, record.Bid{})})
			f.Apply(follower.Entry{Lease: &lease, Time: f.env.Now()})
			demand(f)
		}, perfect},
		"another tenant's task": {func(f *fixture) {
			f.MarkDemand(record.NodeID{1}, []record.NodeID{f.node.ID()}, f.env.Now())
		}, perfect},
		"calls to this node and another": {func(f *fixture) {
			f.RecordLatency(f.node.ID(), 8*time.Millisecond)
			f.RecordLatency(record.NodeID{1}, time.Second)
		}, record.Objectives{Availability: 1e6, P95: 8}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFixture(t)
				envtest.Must(t, f.book(f.terms()))
				end := f.supervise(window / 2)
				for range window / 2 / time.Second {
					c.event(f)
					end = f.supervise(time.Second)
				}
				if end == nil || end.Measured == nil || len(f.list()) != 0 {
					t.Fatalf("the reservation has not ended with a measurement: %+v", end)
				}
				if *end.Measured != c.want {
					t.Errorf("measured %+v, want %+v", *end.Measured, c.want)
				}
			})
		})
	}
}

func TestDowntimeSurvivesARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		envtest.Must(t, f.book(f.terms()))
		f.unlisted.Store(true)
		ctx, cancel := context.WithTimeout(t.Context(), window/4+time.Millisecond)
		defer cancel()
		f.measure(ctx, f.list()[0])

		f.Service = New(f.env, f, f.advertises)
		f.Apply(follower.Entry{Entry: f.mesh.Log()[0].Value})
		if end := f.supervise(window); end == nil || end.Measured.Availability != 750_000 {
			t.Errorf("ended with %+v, want only the downtime from before the restart", end)
		}
		if files, _ := os.ReadDir(f.env.Dir); len(files) != 0 {
			t.Errorf("the ended reservation has left %v", files)
		}
	})
}

func TestAnotherGatewaysReservationIsCancelledOnlyOnceAbandoned(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		r := f.terms()
		r.Gateway = record.NodeID{1}
		envtest.Must(t, f.book(r))
		if f.supervise(2*window) != nil {
			t.Fatal("the gateway has ended a reservation that another measures")
		}
		time.Sleep(account.Abandoned.Duration())
		if end := f.supervise(time.Second); end == nil || end.Measured != nil {
			t.Errorf("got %+v, want a cancellation", end)
		}
	})
}

func TestLatencyIsPromisedOnlyInTheWindow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		for _, p95 := range []record.Millis{50, 0} {
			r := f.terms()
			r.Promised.P95 = p95
			envtest.Must(t, f.book(r))
			if f.PromisesLatency(f.node.ID()) != (p95 > 0) || f.PromisesLatency(record.NodeID{1}) {
				t.Errorf("wrong promise for an objective of %d ms", p95)
			}
			time.Sleep(window)
		}
	})
}
