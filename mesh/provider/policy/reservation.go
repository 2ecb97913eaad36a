package policy

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"idlemesh/ledger/record"
)

// Reservations holds the terms on which a tenant can reserve the device for a time window.
type Reservations struct {
	Price record.Amount // price per device-hour; zero disables reservations
	// Promised holds the service-level objectives. Zero fields mean 0.99 availability, at most 10 s to start a task,
	// and no p95 latency target.
	Promised record.Objectives
	// Shortest is the minimum length of a reservation. It keeps many short reservations from fragmenting the time
	// that is for sale. Zero means 30 minutes.
	Shortest record.Millis
}

// Tender returns the terms on which a tenant can reserve the given window, or an error that says why it cannot. The
// terms include a guarantee of a quarter of the price, which the node pays to the tenant if it fails to honour the
// reservation.
func (p Policy) Tender(tenant record.NodeID, w record.Window) (r record.Reservation, _ error) {
	switch shortest := cmp.Or(p.Reservations.Shortest, 30*60_000); {
	case p.Reservations.Price == 0 || !slices.Contains(p.Sells(), record.Gold):
		return r, errors.New("takes no reservations")
	case len(p.Tenants) > 0 && !slices.Contains(p.Tenants, tenant):
		return r, errors.New("does not serve this tenant")
	case w.Until-w.From < shortest:
		return r, fmt.Errorf("takes only reservations of at least %v", shortest.Duration())
	case !slices.Equal(p.Open(w.From, w.Until), []record.Window{w}):
		return r, errors.New("is not for sale during the whole period")
	}
	r = record.Reservation{Tenant: tenant, Window: w, Promised: p.Reservations.Promised}
	r.Price = max(1, record.Amount(record.MulDiv(uint64(p.Reservations.Price), uint64(w.Until-w.From), 3_600_000)))
	r.Guarantee = r.Price / 4
	r.Promised.Availability, r.Promised.StartWithin = cmp.Or(r.Promised.Availability, 990_000),
		cmp.Or(r.Promised.StartWithin, 10_000)
	return r, nil
}

// NextReserved is like Policy.Next, but for a reserved device. It ignores the sale windows and the owner's own
// workload. The device is still reclaimed by an owner command, battery power or the temperature and power caps, and
// the time lost counts as downtime for the reservation.
func (p Policy) NextReserved(c DeviceState, s SensorReading) DeviceState {
	p.Windows, s.Processes, s.Load = nil, 0, 0
	s.Present &= Battery
	s.Host, s.Starved = HostMemory{}, 0
	return p.Next(c, s)
}

// Without removes one time interval from the given windows and returns what remains.
func Without(windows []record.Window, taken record.Window) (left []record.Window) {
	for _, w := range windows {
		for _, part := range [...]record.Window{
			{From: w.From, Until: min(w.Until, taken.From)}, {From: max(w.From, taken.Until), Until: w.Until},
		} {
			if part.From < part.Until {
				left = append(left, part)
			}
		}
	}
	return left[:min(len(left), maxOpen)]
}
