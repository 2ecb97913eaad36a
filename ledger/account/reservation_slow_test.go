//go:build slow

package account_test

import (
	"slices"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
)

type modelBooking struct {
	ref                 record.Ref
	key                 int // index of the node's key
	tenant, node, payee record.NodeID
	price, guarantee    int64
	until               int64
	earned              bool // the guarantee came from earnings
}

// hold updates the reference model to freeze (sign = 1) or unfreeze (sign = -1) the tenant's payment and the node's
// collateral for a booking.
func (s *simulation) hold(b modelBooking, sign int64) {
	s.free[b.tenant] -= sign * b.price
	s.out[b.tenant] += sign * b.price
	s.due[b.payee] += sign * b.price
	s.balances(b.earned)[b.node] -= sign * b.guarantee
	s.out[b.node] += sign * b.guarantee
}

func (s *simulation) book() (bool, error) {
	by, node := s.key(), s.key()
	b := modelBooking{
		key: node, tenant: s.acct(by), node: s.acct(node), payee: s.payee(s.acct(node)), price: int64(s.n(40)),
		guarantee: int64(s.n(10)), until: s.now + int64(day/2),
	}
	r := record.Reservation{Node: id(simKeys[node]), Tenant: id(simKeys[by]), Gateway: id(simKeys[gatewayA]),
		Price: record.Amount(b.price), Guarantee: record.Amount(b.guarantee),
		Window:   record.Window{From: record.Millis(s.now), Until: record.Millis(b.until)},
		Promised: record.Objectives{Availability: 900_000}, Expires: record.Millis(s.now)}
	e := &record.Booking{Node: sign(simKeys[node], r), Tenant: sign(simKeys[by], r)}
	b.ref, b.earned = e.Node.Ref(), s.earned[b.node] >= b.guarantee
	want := s.acts(gatewayA) && s.acts(by) && s.acts(node) && b.tenant != b.node && b.price > 0 &&
		s.free[b.tenant] >= b.price && s.removed != gatewayA && !s.banned(b.tenant) && !s.banned(b.node) &&
		s.balances(b.earned)[b.node] >= b.guarantee && !slices.ContainsFunc(s.booked, func(x modelBooking) bool {
		return x.key == node && x.until > s.now
	})
	if want {
		s.hold(b, 1)
		s.touched[b.payee], s.booked = true, append(s.booked, b)
	}
	return s.post(gatewayA, want, record.Entry{Kind: record.TypeBooking, Booking: e})
}

func (s *simulation) endBooking() (bool, error) {
	if len(s.booked) == 0 {
		return false, account.ErrUnknown
	}
	b, tenths := s.booked[0], int64(7+s.n(4))
	e := &record.BookingEnd{Reservation: b.ref, Measured: &record.Objectives{Availability: uint32(tenths * 100_000)}}
	want := s.acts(gatewayA) && s.now >= b.until && s.removed != gatewayA
	if want {
		s.hold(b, -1)
		s.booked = s.booked[1:]
		if tenths < 9 {
			tenths--
			s.balances(b.earned)[b.node] -= b.guarantee
			s.free[b.tenant] += b.guarantee
		}
		paid := b.price * tenths / 10
		fee := paid * s.params.fee / 1e6
		s.free[b.tenant] -= paid
		s.fees += fee
		s.give(s.earned, b.payee, paid-fee)
	}
	return s.post(gatewayA, want, record.Entry{Kind: record.TypeBookingEnd, BookingEnd: e})
}
