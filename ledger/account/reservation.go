package account

import (
	"cmp"
	"slices"

	"idlemesh/ledger/record"
)

const (
	// BookAhead is how far from now a reservation may end.
	BookAhead record.Millis = 30 * dayMillis
	// Abandoned is how long after its window anybody may cancel a reservation.
	Abandoned record.Millis = dayMillis

	maxBookings = 32      // of one node at a time
	missCredit  = 100_000 // ppm of the price, for each objective that was missed
	cancelFee   = 100_000 // ppm of the price
)

// A booking is what the rules remember of a reservation.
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

// A ReservationBill is what a reservation came to.
type ReservationBill struct {
	Paid      record.Amount `json:"paid_ucr"`         // by the tenant
	Forfeited record.Amount `json:"forfeited_ucr"`    // by the node, to the tenant
	Missed    []string      `json:"missed,omitempty"` // objectives
}

// BillReservation returns what a reservation comes to that ends at that ledger time. The tenant pays for the
// time in which the device was available, less a tenth of the price for each missed objective.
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

// book holds a reservation's price and guarantee. The guarantee comes from the node's own
// accounts: its key may not spend its owner's, and a bond that is held could not be slashed.
func book(t origin, e record.Booking) (Effects, error) {
	r := e.Node.Value
	var was booking
	var calendar []record.Window
	if err := cmp.Or(bookable(t, e), t.Fact(Name{FactBooking, e.Node.Ref()}, &was), t.Fact(Name{FactCalendar, r.Node}, &calendar)); err != nil {
		return Effects{}, err
	}
	switch {
	case was.Terms.Price > 0:
		return Effects{}, refuse(ErrOnce, "the reservation has been booked")
	case slices.ContainsFunc(calendar, r.Window.Overlaps):
		return Effects{}, refuse(ErrOnce, "node %s is reserved in that window", r.Node.Short())
	case len(calendar) >= maxBookings:
		return Effects{}, refuse(ErrEntry, "node %s has %d reservations already", r.Node.Short(), maxBookings)
	}
	tenant, errTenant := signer(t, r.Tenant, t.now)
	node, errNode := signer(t, r.Node, t.now)
	paid, errPayee := payee(t, node)
	earned, errEarned := t.Balance(ID{Provider, node})
	if err := cmp.Or(errTenant, errNode, errPayee, errEarned); err != nil {
		return Effects{}, err
	}
	if tenant == node {
		return Effects{}, refuse(ErrEntry, "a node does not reserve itself")
	}
	b := booking{Terms: r, Payer: ID{Tenant, tenant}, Payee: ID{Provider, paid}, Guarantor: payingAccount(node, earned.Free() >= r.Guarantee)}
	f := b.effects(Reserve)
	f.remember(FactBooking, e.Node.Ref(), b)
	f.remember(FactCalendar, r.Node, append(calendar, r.Window))
	return f, f.once(t, record.TypeBooking, e.Tenant.Ref().String()) // the node could sign the same terms again
}

func bookable(t origin, e record.Booking) error {
	r := e.Node.Value
	_, gateway := t.Mesh().Gateway(t.by)
	switch {
	case r != e.Tenant.Value:
		return refuse(ErrEntry, "node and tenant have signed different reservations")
	case e.Node.By() != r.Node || e.Tenant.By() != r.Tenant || t.by != r.Gateway || !gateway:
		return refuse(ErrAuthor, "a reservation is signed by its node and its tenant, and booked by its gateway")
	case r.Expires < t.now:
		return refuse(ErrEntry, "the offer has expired")
	case r.Window.From < t.now-bidGrace || r.Window.Until <= max(r.Window.From, t.now) || r.Window.Until > t.now+BookAhead:
		return refuse(ErrEntry, "a reservation lies within the next 30 days")
	case r.Price == 0 || !plausible(r.Promised):
		return refuse(ErrEntry, "a reservation needs a price, and objectives that can be met")
	case r.Device.Simulated && !t.Mesh().Params.AllowSimulated:
		return refuse(ErrEntry, "simulated devices may not earn in this mesh")
	case len(r.Device.Model) > maxText || len(r.Device.Backend) > maxText:
		return refuse(ErrEntry, "model and backend have at most %d bytes", maxText)
	}
	return nil
}

func plausible(o record.Objectives) bool {
	return o.Availability <= 1e6 && o.StartWithin >= 0 && o.P95 >= 0
}

// endBooking releases what a reservation holds and pays its bill.
func endBooking(t origin, e record.BookingEnd) (Effects, error) {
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
	f.remember(FactBooking, e.Reservation, b)
	f.remember(FactCalendar, b.Terms.Node, slices.DeleteFunc(slices.Clone(calendar), b.Terms.Window.Overlaps))
	return f, nil
}

func (b booking) mayEnd(t origin, measured *record.Objectives) error {
	w := b.Terms.Window
	switch {
	case b.Terms.Price == 0:
		return refuse(ErrUnknown, "no such reservation")
	case b.Ended:
		return refuse(ErrOnce, "the reservation has ended")
	case measured == nil && (t.who == b.Payer.Owner && t.now < w.From || t.now >= w.Until+Abandoned):
		return nil
	case measured == nil:
		return refuse(ErrAuthor, "a reservation is cancelled by its tenant, before its window")
	case t.by != b.Terms.Gateway:
		return refuse(ErrAuthor, "a reservation is measured by its gateway")
	case t.now < w.Until || !plausible(*measured):
		return refuse(ErrEntry, "a reservation is measured over its whole window")
	}
	return nil
}
