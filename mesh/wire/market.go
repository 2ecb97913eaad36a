package wire

import (
	"context"

	"idlemesh/ledger/record"
)

// An AuctionsRequest asks a gateway for its auction records about one job or, if the Job field is zero, about one
// node.
type AuctionsRequest struct {
	Job    record.Ref    `cbor:"1,keyasint,omitzero"`
	Node   record.NodeID `cbor:"2,keyasint,omitzero"`
	Window record.Window `cbor:"3,keyasint"` // if the window's Until field is zero, the window ends now
}

// An AuctionRecord carries a signed auction.Record.
type AuctionRecord struct {
	Record record.Raw `cbor:"1,keyasint"`
}

// A ReleaseRequest tells a provider which of its bids have lost.
type ReleaseRequest struct {
	Bids []record.Ref `cbor:"1,keyasint"`
}

// A TierOutlook estimates a job's price, wait and completion probability in one tier.
type TierOutlook struct {
	Tier   record.Tier   `cbor:"1,keyasint" json:"tier"`
	Fit    uint32        `cbor:"2,keyasint" json:"fit"`
	Low    record.Amount `cbor:"3,keyasint" json:"low_ucr_per_gpu_hour"`
	High   record.Amount `cbor:"4,keyasint" json:"high_ucr_per_gpu_hour"`
	Wait   record.Millis `cbor:"5,keyasint" json:"wait_ms"`    // -1 if unknown
	Chance uint32        `cbor:"6,keyasint" json:"chance_ppm"` // probability that a task finishes on its first node
}

// A VacancyRequest asks which nodes the caller could reserve.
type VacancyRequest struct {
	Needs  record.Needs  `cbor:"1,keyasint"`
	Window record.Window `cbor:"2,keyasint"`
}

// A TenderRequest asks one node for its reservation terms.
type TenderRequest struct {
	Tenant record.NodeID `cbor:"1,keyasint"`
	Window record.Window `cbor:"2,keyasint"`
}

// A Vacancy holds a node's reservation terms, or the reason why it offers none. The first tenant to book the terms
// gets the window.
type Vacancy struct {
	Node  record.NodeID                      `cbor:"1,keyasint"`
	Terms *record.Signed[record.Reservation] `cbor:"2,keyasint,omitempty"`
	Why   string                             `cbor:"3,keyasint,omitempty"`
}

// An AttendRequest is a health check for a reservation. The node confirms that it knows the reservation. During the
// reserved window, it also confirms that the device is available to the tenant.
type AttendRequest struct {
	Reservation record.Ref `cbor:"1,keyasint"`
}

// Booked is a reservation recorded in the log.
type Booked struct {
	record.Signed[record.Reservation]
	End   *record.BookingEnd // nil while the reservation is open
	Ended record.Millis
}

// Bookings reads the reservations that q selects, oldest first.
func Bookings(ctx context.Context, k *Keepers, q QueryRequest) (list []Booked, _ error) {
	place := map[record.Ref]int{}
	for _, q.Kind = range []record.EntryType{record.TypeBooking, record.TypeBookingEnd} {
		for row, err := range AskStream(ctx, k, Query, q) {
			if err != nil {
				return nil, err
			}
			e, err := row.Open(q.Kind)
			if err != nil {
				return nil, err
			}
			if b := e.Value.Booking; b != nil {
				place[b.Node.Ref()], list = len(list), append(list, Booked{Signed: b.Node})
			} else if i, known := place[e.Value.BookingEnd.Reservation]; known {
				list[i].End, list[i].Ended = e.Value.BookingEnd, row.Time
			}
		}
	}
	return list, nil
}
