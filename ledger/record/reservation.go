package record

// A Reservation books a node's device for one tenant, for a time window and at a fixed price. The tenant's tasks run
// on that device at no further charge. The tenant and the node each sign a copy, and the hash of the node's copy is
// the reservation's ID.
type Reservation struct {
	Node    NodeID `cbor:"1,keyasint" json:"node"`
	Tenant  NodeID `cbor:"2,keyasint" json:"tenant"`
	Gateway NodeID `cbor:"3,keyasint" json:"gateway"` // gateway that measures the service level
	Device  Device `cbor:"4,keyasint" json:"device"`
	Window  Window `cbor:"5,keyasint" json:"window"`
	Price   Amount `cbor:"6,keyasint" json:"price_ucr"` // price of the whole window
	// Guarantee is the penalty that the node pays the tenant if the availability objective is missed.
	Guarantee Amount     `cbor:"7,keyasint" json:"guarantee_ucr"`
	Promised  Objectives `cbor:"8,keyasint" json:"promised"`
	Expires   Millis     `cbor:"9,keyasint" json:"-"` // deadline for booking the offer
}

// Type implements Record.
func (Reservation) Type() Type { return "idlemesh/reservation" }

// Objectives holds service-level objectives, either as promised or as measured. A zero field promises nothing.
type Objectives struct {
	// Availability is the fraction of the window in which the device is available, in ppm.
	Availability uint32 `cbor:"1,keyasint" json:"availability_ppm"`
	// StartWithin is the time that a task takes to start, provided that the tenant has no other task on the node.
	StartWithin Millis `cbor:"2,keyasint" json:"start_within_ms"`
	// P95 is the 95th-percentile latency of calls to the tenant's services on the node.
	P95 Millis `cbor:"3,keyasint" json:"p95_ms"`
}

// A Booking entry contains a reservation that both the tenant and the node have signed. It freezes the tenant's
// payment and the node's collateral (Guarantee).
type Booking struct {
	Node   Signed[Reservation] `cbor:"1,keyasint"`
	Tenant Signed[Reservation] `cbor:"2,keyasint"`
}

// A BookingEnd settles a reservation. If Measured is nil, it cancels the reservation instead. The tenant may cancel
// before the window starts. Any party may cancel a day after the window ends, if the gateway has not settled the
// reservation by then.
type BookingEnd struct {
	Reservation Ref         `cbor:"1,keyasint"`
	Measured    *Objectives `cbor:"2,keyasint,omitempty"`
}

// ReservationID returns the display form of a reservation's Ref: "r-" and its first 8 characters.
func (r Ref) ReservationID() string { return "r-" + r.String()[:8] }

// Has reports whether the given time is within the window.
func (w Window) Has(at Millis) bool { return w.From <= at && at < w.Until }

// Overlaps reports whether the two windows intersect.
func (w Window) Overlaps(v Window) bool { return w.From < v.Until && v.From < w.Until }
