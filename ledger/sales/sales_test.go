package sales

import (
	"crypto/ed25519"
	"testing"
	"time"

	"idlemesh/ledger/record"
)

func TestReader(t *testing.T) {
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	bid, _ := record.Sign(key, record.Bid{})
	var r Reader
	voucher := func(lease record.Ref, n record.Amount) record.Signed[record.Voucher] {
		return record.Signed[record.Voucher]{Value: record.Voucher{Lease: lease, Amount: n}}
	}
	// begin starts a lease and posts a voucher of 10 µcredits for it.
	begin := func(at record.Millis, rate record.Amount) record.Ref {
		l, err := record.Sign(key, record.Lease{Bid: bid, Rate: rate})
		if err != nil {
			t.Fatal(err)
		}
		r.Add(at, record.Entry{Lease: &l})
		r.Add(at, record.Entry{Voucher: new(voucher(l.Ref(), 10))})
		return l.Ref()
	}
	settle := func(lease record.Ref, end record.End) record.Entry {
		receipt := record.Receipt{Lease: lease, End: end}
		return record.Entry{
			Settle: &record.Settle{Receipt: record.Signed[record.Receipt]{Value: receipt}, Voucher: voucher(lease, 70)},
		}
	}
	a, b := begin(0, 400), begin(10, 100)
	r.Add(20, settle(b, record.NodeLost))
	r.Add(30, settle(a, record.Exited))
	r.Add(40, settle(record.Ref{1}, record.Exited))
	r.Add(60, record.Entry{Cut: &record.Cut{Lease: begin(50, 200)}})
	r.Add(80, record.Entry{Cut: &record.Cut{Lease: begin(70, 300), Preempted: true}})
	begin(90, 500)
	if got, want := Total(r.Sales),
		(Sum{Leases: 4, Lost: 2, Paid: 100, Busy: 50, Low: 200, Median: 400, High: 400}); got != want {
		t.Errorf("Total = %+v, want %+v", got, want)
	}
}

func TestHourOfWeek(t *testing.T) {
	sunday := time.Date(2026, 1, 4, 23, 0, 0, 0, time.UTC)
	if a, b := HourOfWeek(sunday), HourOfWeek(sunday.Add(time.Hour)); a != 167 || b != 0 {
		t.Errorf("got hours %d and %d, want 167 and 0", a, b)
	}
}

func TestAReservationIsASale(t *testing.T) {
	var r Reader
	b := record.Signed[record.Reservation]{
		Value: record.Reservation{
			Price: 800, Device: record.Device{Speed: 2000}, Window: record.Window{From: 3_600_000, Until: 10_800_000},
		},
	}
	r.Add(1, record.Entry{Booking: &record.Booking{Node: b}})
	r.Add(10_900_000, record.Entry{
		BookingEnd: &record.BookingEnd{Reservation: b.Ref(), Measured: &record.Objectives{Availability: 750_000}},
	})
	if s := Total(r.Sales); s.Paid != 600 || s.Busy != 7_200_000 || s.Median != 200 {
		t.Errorf("%+v", s)
	}
}
