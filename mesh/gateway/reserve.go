package gateway

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/durable"
	"idlemesh/mesh/market"
	"idlemesh/mesh/wire"
)

const (
	maxTenders    = 64 // maximum number of nodes asked for terms per request
	probeInterval = time.Second
	probeTimeout  = 3 * time.Second // time a node has to respond
)

// vacancies asks the cheapest matching gold-tier nodes for their reservation terms.
func (g *Gateway) vacancies(
	ctx context.Context, c wire.Caller, q wire.VacancyRequest, send func(wire.Vacancy) error,
) error {
	if err := g.awaitOffers(ctx); err != nil {
		return err
	}
	var nodes []market.Candidate
	g.market.withBook(func(b *market.Book) {
		for id, o := range g.market.offers {
			if n := b.Candidate(g.now(), id); cmp.Or(q.Needs.Node, id) == id &&
				market.Meets(q.Needs, record.Gold, o.Advert, n.RTT, n.Standing.Reliability()) &&
				n.Trusted(q.Needs, record.Gold, b.Params()) {
				nodes = append(nodes, n)
			}
		}
	})
	slices.SortFunc(nodes, func(x, y market.Candidate) int { return cmp.Compare(x.Advert.Ask, y.Advert.Ask) })
	short, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	list := make([]wire.Vacancy, min(len(nodes), maxTenders))
	var wg sync.WaitGroup
	for i := range list {
		wg.Go(func() {
			v, err := wire.Call(short, g.cfg.Open, nodes[i].ID, wire.Tender,
				wire.TenderRequest{Tenant: c.ID, Window: q.Window})
			if err != nil || v.Terms != nil && v.Terms.Value.Device != nodes[i].Advert.Device {
				v = wire.Vacancy{Why: "offered no terms"}
			}
			list[i] = wire.Vacancy{Node: nodes[i].ID, Terms: v.Terms, Why: fmt.Sprintf("%.200s", v.Why)}
		})
	}
	wg.Wait()
	for _, v := range list {
		if err := send(v); err != nil {
			return err
		}
	}
	return nil
}

// The book method writes a reservation to the ledger. It first checks that the time window is still free, because the
// node may have accepted a long task since it made its offer.
func (g *Gateway) book(ctx context.Context, _ wire.Caller, b record.Booking) (wire.Ack, error) {
	if err := g.awaitReady(ctx); err != nil {
		return wire.Ack{}, err
	}
	if !slices.ContainsFunc(g.bookings.list(), func(x *booking) bool { return x.ref == b.Node.Ref() }) {
		short, cancel := context.WithTimeout(ctx, probeTimeout)
		defer cancel()
		v, err := wire.Call(short, g.cfg.Open, b.Node.By(), wire.Tender,
			wire.TenderRequest{Tenant: b.Tenant.By(), Window: b.Node.Value.Window})
		if err != nil || v.Terms == nil {
			return wire.Ack{}, &wire.Error{
				Code: wire.NoMatch, Text: fmt.Sprintf("book: the node %.200s", cmp.Or(v.Why, "does not answer")),
				Next: "ask for offers again",
			}
		}
	}
	_, err := g.log.append(ctx, record.Entry{Kind: record.TypeBooking, Idem: idem("book", b.Tenant.Ref()), Booking: &b})
	if err == nil {
		g.probe(ctx, b.Node.By(), b.Node.Ref()) // makes the node load the reservation and stop selling the window
	}
	return wire.Ack{}, err
}

func (g *Gateway) probe(ctx context.Context, node record.NodeID, ref record.Ref) bool {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	_, err := wire.Call(ctx, g.cfg.Open, node, wire.Attend, wire.AttendRequest{Reservation: ref})
	return err == nil
}

// superviseBookings starts measuring this gateway's reservations when their windows open, and ends them afterwards.
// It also cancels reservations that any gateway has abandoned.
func (g *Gateway) superviseBookings() {
	for _, b := range g.bookings.list() {
		abandoned := g.now() > b.Window.Until+account.Abandoned
		if (b.Gateway == g.log.self && g.now() >= b.Window.From || abandoned) && !b.supervised.Swap(true) {
			g.work.Go(func(ctx context.Context) {
				end := record.BookingEnd{Reservation: b.ref}
				if !abandoned {
					end.Measured = new(g.measure(ctx, b))
				}
				// Retry, because the ledger's clock may lag behind this node's.
				for on := ctx.Err() == nil; on && !b.ended.Load(); on = delay.Sleep(ctx, probeInterval) {
					_ = g.log.write(ctx, record.Entry{
						Kind: record.TypeBookingEnd, Idem: idem("end", b.ref), BookingEnd: &end,
					})
				}
				if b.ended.Load() {
					os.Remove(g.meterFile(b)) // the file may not exist
				}
			})
		}
	}
}

// The advertises method reports whether the reserved device has a valid advert. It always returns true just after the
// gateway starts, because adverts may not have arrived yet.
func (g *Gateway) advertises(r *booking) (does bool) {
	g.market.withBook(func(b *market.Book) { does = b.Advertises(g.now(), r.Node, r.Device) })
	return does || g.now() < g.market.graceUntil
}

func (g *Gateway) meterFile(b *booking) string { return g.cfg.path("reservation-" + b.ref.String()) }

// measure probes the reserved node every second until the window closes, and returns the service levels it observed.
// After a restart it resumes from the meter file, once providers have had time to reconnect.
func (g *Gateway) measure(ctx context.Context, b *booking) record.Objectives {
	t := &g.bookings
	kept, _ := os.ReadFile(g.meterFile(b))
	var was market.Meter
	if record.Decode(kept, &was) == nil {
		t.mu.Lock()
		b.meter = was
		t.mu.Unlock()
		delay.Sleep(ctx, reconnectWait)
	}
	for last := g.now(); last < b.Window.Until && !b.ended.Load() && delay.Sleep(ctx, probeInterval); {
		available := g.probe(ctx, b.Node, b.ref) && g.advertises(b) || ctx.Err() != nil
		now, idle := min(g.now(), b.Window.Until), !g.jobs.runsOn(b.Tenant, b.Node)
		t.mu.Lock()
		b.meter.Pass(min(now-last, record.Span(probeInterval+probeTimeout)), available,
			idle && b.lastDemand >= last && b.lastLease < last, b.Promised.StartWithin)
		state, err := record.Encode(b.meter)
		t.mu.Unlock()
		if last = now; g.cfg.Dir != "" && !slices.Equal(state, kept) {
			if kept, err = state, errors.Join(err, writeStateFile(g.meterFile(b), state)); err != nil {
				g.cfg.Log.Warn("cannot persist reservation measurements",
					"reservation", b.ref.ReservationID(), "err", err)
			}
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return b.meter.Measured(b.Window)
}

// writeStateFile atomically replaces a file under Config.Dir, creating its directory if needed.
func writeStateFile(path string, b []byte) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return durable.WriteFile(path, b)
}
