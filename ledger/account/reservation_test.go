package account_test

import (
	"crypto/ed25519"
	"testing"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
)

const bookedFrom, bookedUntil = now + day, now + 2*day

func booking(change func(*record.Reservation)) record.Entry {
	r := record.Reservation{Node: id(provider), Tenant: id(tenant), Gateway: id(gateway),
		Window: record.Window{From: bookedFrom, Until: bookedUntil},
		Price:  400, Guarantee: 100, Promised: record.Objectives{
			Availability: 990_000, StartWithin: 10_000, P95: 50,
		}, Expires: now}
	if change != nil {
		change(&r)
	}
	return record.Entry{
		Kind: record.TypeBooking, Booking: &record.Booking{Node: sign(provider, r), Tenant: sign(tenant, r)},
	}
}

func bookingEnd(measured *record.Objectives) record.Entry {
	return record.Entry{
		Kind: record.TypeBookingEnd, BookingEnd: &record.BookingEnd{
			Reservation: booking(nil).Booking.Node.Ref(), Measured: measured,
		},
	}
}

func TestReservationBill(t *testing.T) {
	for name, tc := range map[string]struct {
		at       record.Millis
		by       ed25519.PrivateKey
		measured *record.Objectives
		left     record.Amount // what remains of the tenant's 1,000
	}{
		"kept": {
			bookedUntil, gateway, &record.Objectives{Availability: 1e6, StartWithin: 10_000, P95: 50}, 600,
		},
		"brief outage": {bookedUntil, gateway, &record.Objectives{Availability: 990_000}, 604},
		"late and slow": {
			bookedUntil, gateway, &record.Objectives{Availability: 1e6, StartWithin: 10_001, P95: 51}, 680,
		},
		"half unavailable": {bookedUntil, gateway, &record.Objectives{Availability: 500_000}, 940},
		"never available":  {bookedUntil, gateway, &record.Objectives{}, 1100},
		"cancelled":        {bookedFrom - 1, tenant, nil, 960},
		"abandoned":        {bookedUntil + day, provider, nil, 1000},
	} {
		m := funded(t)
		runSteps(t, m, step{name, now, gateway, booking(nil), nil},
			step{name, tc.at, tc.by, bookingEnd(tc.measured), nil},
			step{name + " twice", tc.at, tc.by, bookingEnd(tc.measured), account.ErrDuplicate})
		left, others := m.free(account.Tenant, id(tenant)),
			m.free(account.Provider, id(provider))+m.free(account.Fees, [32]byte{})
		if left != tc.left || left+others != 1550 {
			t.Errorf("%s: the tenant has %d, want %d; node and mesh have %d, and the total should be 1550",
				name, left, tc.left, others)
		}
	}
}

func TestReservationRefused(t *testing.T) {
	type terms = *record.Reservation
	forged, kept := booking(nil), &record.Objectives{Availability: 1e6}
	forged.Booking.Node = booking(func(r terms) { r.Price++ }).Booking.Node
	runSteps(t, funded(t),
		step{"the two sides signed different terms", now, gateway, forged, account.ErrEntry},
		step{
			"tenant did not sign", now, gateway, booking(func(r terms) { r.Tenant = id(stranger) }), account.ErrAuthor,
		},
		step{"node did not sign", now, gateway, booking(func(r terms) { r.Node = id(stranger) }), account.ErrAuthor},
		step{"no gateway", now, stranger, booking(func(r terms) { r.Gateway = id(stranger) }), account.ErrAuthor},
		step{"expired", now + 1, gateway, booking(nil), account.ErrEntry},
		step{"too far ahead", now, gateway, booking(func(r terms) { r.Window.Until += 29 * day }), account.ErrEntry},
		step{"tenant cannot pay the price", now, gateway, booking(func(r terms) { r.Price = 1001 }), errOverdraft},
		step{
			"node cannot cover the guarantee", now, gateway, booking(func(r terms) { r.Guarantee = 501 }), errOverdraft,
		},
		step{"unknown", now, tenant, bookingEnd(nil), account.ErrUnknown},
		step{"booked", now, gateway, booking(nil), nil},
		step{"overlap", now, gateway, booking(func(r terms) { r.Window.From = bookedUntil - 1 }), account.ErrDuplicate},
		step{
			"adjacent window", now, gateway, booking(func(r terms) {
				r.Window = record.Window{From: bookedUntil, Until: bookedUntil + 1}
			}), nil,
		},
		step{"the node cancels", now, provider, bookingEnd(nil), account.ErrAuthor},
		step{"cancelled too late", bookedFrom, tenant, bookingEnd(nil), account.ErrAuthor},
		step{"measured early", bookedUntil - 1, gateway, bookingEnd(kept), account.ErrEntry},
		step{"measured by the node", bookedUntil, provider, bookingEnd(kept), account.ErrAuthor},
		step{"cancelled", now, tenant, bookingEnd(nil), nil},
		step{"booked again", now, gateway, booking(nil), account.ErrDuplicate},
		step{"the window is free", now, gateway, booking(func(r terms) { r.Price-- }), nil},
	)
}

func TestOwners(t *testing.T) {
	var o account.Owners
	o.Apply(id(tenant), now, record.Entry{
		Kind: record.TypeOwn, Own: &record.Own{Node: new(sign(provider, record.Owned{Owner: id(tenant)}))},
	})
	o.Apply(id(tenant), now, register(tenant, recovery))
	if want := accountID(tenant, recovery); o.Of(id(provider)) != want || o.Account(id(tenant)) != want {
		t.Errorf("owner %s of an account %s, want %s", o.Of(id(provider)), o.Account(id(tenant)), want)
	}
	o.Apply(id(tenant), now, record.Entry{Kind: record.TypeOwn, Own: &record.Own{Let: id(provider)}})
	if o.Of(id(provider)) != (record.NodeID{}) {
		t.Error("a released node still has an owner")
	}
}
