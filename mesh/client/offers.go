package client

import (
	"context"
	"iter"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// Offers lists the nodes that a Quote is based on, best first. The list is empty if the gateway lacks the RPC.
func (c *Client) Offers(ctx context.Context, r Request) ([]wire.NodeOffer, error) {
	ids, q, err := c.quoteRequest(ctx, r)
	if err != nil {
		return nil, err
	}
	return collect(wire.StreamAny(ctx, c.picker, ids, wire.DeviceOffers, q))
}

// Outlook estimates the price, the waiting time and the probability of success in each tier.
func (c *Client) Outlook(ctx context.Context, r Request) ([]wire.TierOutlook, error) {
	ids, q, err := c.quoteRequest(ctx, r)
	if err != nil {
		return nil, err
	}
	return collect(wire.StreamAny(ctx, c.picker, ids, wire.Outlook, q))
}

// collect gathers all replies of a stream. It returns an empty list if the peer lacks the role that serves the RPC.
func collect[R any](replies iter.Seq2[R, error]) ([]R, error) {
	list := []R{}
	for r, err := range replies {
		if wire.Is(err, wire.Invalid) {
			break
		}
		if err != nil {
			return nil, err
		}
		list = append(list, r)
	}
	return list, nil
}

// Auctions returns a gateway's auction records, oldest first. Each is a signed auction.Record.
func (c *Client) Auctions(
	ctx context.Context, gateway record.NodeID, q wire.AuctionsRequest,
) ([]wire.AuctionRecord, error) {
	return collect(wire.Stream(ctx, c.endpoint, gateway, wire.Auctions, q))
}

// Vacancies returns the reservation terms that matching nodes offer for the window w.
func (c *Client) Vacancies(ctx context.Context, needs record.Needs, w record.Window) ([]wire.Vacancy, error) {
	gateway := c.Gateway()
	list, err := collect(wire.Stream(ctx, c.endpoint, gateway, wire.Vacancies,
		wire.VacancyRequest{Needs: needs, Window: w}))
	for i, v := range list {
		if t := v.Terms; t != nil && (t.Value.Window != w || t.Value.Tenant != c.ID() ||
			t.Value.Gateway != gateway || t.Value.Node != v.Node || t.By() != v.Node) {
			list[i] = wire.Vacancy{Node: v.Node, Why: "offered terms that do not match the request"}
		}
	}
	return list, err
}

// Reserve books the terms of a vacancy and puts their price in escrow. It is idempotent.
func (c *Client) Reserve(ctx context.Context, terms record.Signed[record.Reservation]) error {
	mine, err := record.Sign(c.key, terms.Value)
	if err == nil {
		_, err = wire.Call(ctx, c.endpoint, terms.Value.Gateway, wire.Book, record.Booking{Node: terms, Tenant: mine})
	}
	return err
}

// CancelReservation cancels a reservation before its window starts, for a fee of a tenth of its price.
func (c *Client) CancelReservation(ctx context.Context, ref record.Ref) error {
	_, err := c.Append(ctx, record.Entry{
		Kind: record.TypeBookingEnd, Idem: ref, BookingEnd: &record.BookingEnd{Reservation: ref},
	})
	return err
}

// Reservations lists the reservations that match q, oldest first.
func (c *Client) Reservations(ctx context.Context, q wire.QueryRequest) ([]wire.Booked, error) {
	return wire.Bookings(ctx, c.keepers, q)
}
