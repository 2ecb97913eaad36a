package account

import (
	"cmp"
	"slices"

	"idlemesh/ledger/record"
)

const (
	// BookAhead is how far in the future a reservation may end.
	BookAhead record.Millis = 30 * dayMillis
	// Abandoned is how long a reservation may remain unsettled after its time window has ended. After that, any party
	// may cancel the reservation.
	Abandoned record.Millis = dayMillis

	maxBookings = 32      // open reservations per node
	missCredit  = 100_000 // discount for each missed service-level objective, in ppm of the price
	cancelFee   = 100_000 // charged when the tenant cancels, in ppm of the price
)

// A booking is the stored state of a reservation.
type booking struct {
	Terms     record.Reservation `cbor:"1,keyasint"`
	Payer     ID                 `cbor:"2,keyasint"`
	Payee     ID                 `cbor:"3,keyasint"`
	Guarantor ID                 `cbor:"4,keyasint"`
	Ended     bool               `cbor:"5,keyasint,omitempty"`
}

func (b booking) effects(how Move) Effects {
	f := Effects{Parties: []Party{{b.Terms.Tenant, Payer}, {b.Terms.Gateway, Delegate}, {b.Terms.Node, Seller}}}
	f.move(how, b.Payer, b.Payee, b.Terms.Price)
	f.move(how, b.Guarantor, b.Payer, b.Terms.Guarantee)
	return f
}

// A ReservationBill is the final settlement of a reservation.
type ReservationBill struct {
	Paid      record.Amount `json:"paid_ucr"`         // paid by the tenant
	Forfeited record.Amount `json:"forfeited_ucr"`    // paid by the node to the tenant
	Missed    []string      `json:"missed,omitempty"` // names of the missed objectives
}

// BillReservation returns the bill for a reservation that ends at the given ledger time. The tenant pays for the time
// during which the device was available. Each missed service-level objective reduces the bill by 10 % of the
// reservation's price.
func BillReservation(r record.Reservation, measured *record.Objectives, at record.Millis) (b ReservationBill) {
	if measured == nil {
		if at < r.Window.From {
			b.Paid = share(r.Price, cancelFee)
		}
		return b
	}
	if measured.Availability < r.Promised.Availability {
		b.Missed, b.Forfeited = append(b.Missed, "availability"), r.Guarantee
	}
	if r.Promised.StartWithin > 0 && measured.StartWithin > r.Promised.StartWithin {
		b.Missed = append(b.Missed, "start-within")
	}
	if r.Promised.P95 > 0 && measured.P95 > r.Promised.P95 {
		b.Missed = append(b.Missed, "p95")
	}
	b.Paid = share(r.Price, measured.Availability-min(measured.Availability, missCredit*uint32(len(b.Missed))))
	return b
}

// book applies a device reservation. It freezes the tenant's payment and the collateral (guarantee) that the node
// offers.
//
// The collateral comes from the node's own earnings or spendable balance. It cannot come from the node's owner,
// because the node's key may not spend the owner's credits. It does not come from the node's bond either, because
// freezing part of the bond would shield that part from slashing.
func book(t entryContext, e record.Booking) (Effects, error) {
	r := e.Node.Value
	var was booking
	var calendar []record.Window
	if err := cmp.Or(checkBooking(t, e), t.Fact(Name{FactBooking, e.Node.Ref()}, &was),
		t.Fact(Name{FactCalendar, r.Node}, &calendar)); err != nil {
		return Effects{}, err
	}
	switch {
	case was.Terms.Price > 0:
		return Effects{}, rejectf(ErrDuplicate, "the reservation is already booked")
	case slices.ContainsFunc(calendar, r.Window.Overlaps):
		return Effects{}, rejectf(ErrDuplicate, "node %s is reserved in that window", r.Node.Short())
	case len(calendar) >= maxBookings:
		return Effects{}, rejectf(ErrEntry, "node %s has %d reservations already", r.Node.Short(), maxBookings)
	}
	tenant, errTenant := signer(t, r.Tenant, t.now)
	node, errNode := signer(t, r.Node, t.now)
	paid, errPayee := payee(t, node)
	earned, errEarned := t.Balance(ID{Provider, node})
	if err := cmp.Or(errTenant, errNode, errPayee, errEarned); err != nil {
		return Effects{}, err
	}
	if tenant == node {
		return Effects{}, rejectf(ErrEntry, "a node cannot reserve itself")
	}
	b := booking{
		Terms: r, Payer: ID{Tenant, tenant}, Payee: ID{Provider, paid},
		Guarantor: payingAccount(node, earned.Free() >= r.Guarantee),
	}
	f := b.effects(Reserve)
	f.setFact(FactBooking, e.Node.Ref(), b)
	f.setFact(FactCalendar, r.Node, append(calendar, r.Window))
	// Mark the tenant's signed request as used, so that the node cannot submit it again and charge the tenant for a
	// second booking.
	return f, f.useReference(t, record.TypeBooking, e.Tenant.Ref().String())
}

func checkBooking(t entryContext, e record.Booking) error {
	r := e.Node.Value
	_, gateway := t.Mesh().Gateway(t.by)
	switch {
	case r != e.Tenant.Value:
		return rejectf(ErrEntry, "node and tenant have signed different reservations")
	case e.Node.By() != r.Node || e.Tenant.By() != r.Tenant || t.by != r.Gateway || !gateway:
		return rejectf(ErrAuthor, "a reservation must be signed by its node and its tenant, and booked by its gateway")
	case r.Expires < t.now:
		return rejectf(ErrEntry, "the offer has expired")
	case r.Window.From < t.now-bidGrace || r.Window.Until <= max(r.Window.From, t.now) ||
		r.Window.Until > t.now+BookAhead:
		return rejectf(ErrEntry, "a reservation must lie within the next 30 days")
	case r.Price == 0 || !validObjectives(r.Promised):
		return rejectf(ErrEntry, "a reservation needs a price, and objectives that can be met")
	case r.Device.Simulated && !t.Mesh().Params.AllowSimulated:
		return rejectf(ErrEntry, "simulated devices may not earn in this mesh")
	case len(r.Device.Model) > maxText || len(r.Device.Backend) > maxText:
		return rejectf(ErrEntry, "model and backend are limited to %d bytes", maxText)
	}
	return nil
}

func validObjectives(o record.Objectives) bool {
	return o.Availability <= 1e6 && o.StartWithin >= 0 && o.P95 >= 0
}

// endBooking ends a reservation. It unfreezes the tenant's payment and the node's collateral, and then transfers the
// billed amounts.
func endBooking(t entryContext, e record.BookingEnd) (Effects, error) {
	var b booking
	var calendar []record.Window
	if err := t.Fact(Name{FactBooking, e.Reservation}, &b); err != nil {
		return Effects{}, err
	}
	if err := cmp.Or(b.mayEnd(t, e.Measured), t.Fact(Name{FactCalendar, b.Terms.Node}, &calendar)); err != nil {
		return Effects{}, err
	}
	bill := BillReservation(b.Terms, e.Measured, t.now)
	fee := share(bill.Paid, t.Mesh().Params.Fee)
	f := b.effects(Release)
	f.move(Post, b.Payer, b.Payee, bill.Paid-fee)
	f.move(Post, b.Payer, ID{Kind: Fees}, fee)
	f.move(Post, b.Guarantor, b.Payer, bill.Forfeited)
	b.Ended = true
	f.setFact(FactBooking, e.Reservation, b)
	f.setFact(FactCalendar, b.Terms.Node, slices.DeleteFunc(slices.Clone(calendar), b.Terms.Window.Overlaps))
	return f, nil
}

func (b booking) mayEnd(t entryContext, measured *record.Objectives) error {
	w := b.Terms.Window
	switch {
	case b.Terms.Price == 0:
		return rejectf(ErrUnknown, "no such reservation")
	case b.Ended:
		return rejectf(ErrDuplicate, "the reservation has ended")
	case measured == nil && (t.account == b.Payer.Owner && t.now < w.From || t.now >= w.Until+Abandoned):
		return nil
	case measured == nil:
		return rejectf(ErrAuthor, "only the tenant can cancel a reservation, and only before its window")
	case t.by != b.Terms.Gateway || !isGateway(t, t.by):
		return rejectf(ErrAuthor, "only the reservation's gateway can submit its measurement")
	case t.now < w.Until || !validObjectives(*measured):
		return rejectf(ErrEntry, "a measurement must be valid and cover the reservation's whole window")
	}
	return nil
}
