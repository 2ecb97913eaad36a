package wire

import (
	"context"

	"idlemesh/ledger/record"
)

// An AuctionsRequest asks for what a gateway has recorded of a job, or else of a node.
type AuctionsRequest struct {
	Job    record.Ref    `cbor:"1,keyasint,omitzero"`
	Node   record.NodeID `cbor:"2,keyasint,omitzero"`
	Window record.Window `cbor:"3,keyasint"` // an Until of zero means now
}

// An AuctionRecord brings a signed auction.Record.
type AuctionRecord struct {
	Record record.Raw `cbor:"1,keyasint"`
}

// A ReleaseRequest tells a provider which of its bids have lost.
type ReleaseRequest struct {
	Bids []record.Ref `cbor:"1,keyasint"`
}

// A TierOutlook is an estimate of how a job would fare in one tier.
type TierOutlook struct {
	Tier   record.Tier   `cbor:"1,keyasint" json:"tier"`
	Fit    uint32        `cbor:"2,keyasint" json:"fit"`
	Low    record.Amount `cbor:"3,keyasint" json:"low_ucr_per_gpu_hour"`
	High   record.Amount `cbor:"4,keyasint" json:"high_ucr_per_gpu_hour"`
	Wait   record.Millis `cbor:"5,keyasint" json:"wait_ms"`    // -1 is unknown
	Chance uint32        `cbor:"6,keyasint" json:"chance_ppm"` // that a task ends on its first node
}

// A VacancyRequest asks which nodes the caller could reserve.
type VacancyRequest struct {
	Needs  record.Needs  `cbor:"1,keyasint"`
	Window record.Window `cbor:"2,keyasint"`
}

// A TenderRequest asks one node for its terms.
type TenderRequest struct {
	Tenant record.NodeID `cbor:"1,keyasint"`
	Window record.Window `cbor:"2,keyasint"`
}

// A Vacancy is a node's terms, or why it has none. The first to book them has the window.
type Vacancy struct {
	Node  record.NodeID                      `cbor:"1,keyasint"`
	Terms *record.Signed[record.Reservation] `cbor:"2,keyasint,omitempty"`
	Why   string                             `cbor:"3,keyasint,omitempty"`
}

// An AttendRequest asks a node whether it keeps a reservation: that it knows of it and, within
// the window, that the device is there for the tenant.
type AttendRequest struct {
	Reservation record.Ref `cbor:"1,keyasint"`
}

// Booked is a reservation that stands in the log.
type Booked struct {
	record.Signed[record.Reservation]
	End   *record.BookingEnd // nil while it is open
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
