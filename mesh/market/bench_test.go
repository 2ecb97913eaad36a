package market

import (
	"testing"

	"idlemesh/ledger/record"
)

// BenchmarkAuction measures a complete auction of one task among a hundred nodes, as a gateway runs it.
func BenchmarkAuction(b *testing.B) {
	book := NewBook(record.DefaultParams(), 0)
	for i := range 100 {
		c := asking(i, record.Amount(100_000+i))
		if err := book.Advert(now, c.ID, c.Advert); err != nil {
			b.Fatal(err)
		}
		book.SetRTT(c.ID, 1)
	}
	for b.Loop() {
		book.Enqueue(now, task())
		for _, s := range book.Next(now) {
			var bids []Bid
			for _, id := range s.Ask {
				c := book.Candidate(now, id)
				bids = append(bids, bid(c, c.Advert.Ask))
			}
			res, err := book.Decide(now, s, bids, record.Ref{1})
			if err != nil || len(res.Awards) != 1 {
				b.Fatal(res, err)
			}
			book.Release(res.Awards[0].Task)
		}
	}
}

// BenchmarkNextWhileBusy measures a call of Next while a thousand jobs wait for a hundred busy nodes.
func BenchmarkNextWhileBusy(b *testing.B) {
	book := NewBook(record.DefaultParams(), 0)
	for i := range 100 {
		c := asking(i, 100_000)
		if err := book.Advert(now, c.ID, c.Advert); err != nil {
			b.Fatal(err)
		}
		book.SetRTT(c.ID, 1)
		book.holdSlot(&Task{Job: record.Ref{1}, Shard: uint32(i)}, c.ID, record.FirstDevice, now+slotHoldTimeout)
	}
	for i := range 1000 {
		t := task()
		t.Job = record.Ref{2, byte(i), byte(i >> 8)}
		book.Enqueue(now, t)
	}
	for b.Loop() {
		if steps := book.Next(now); len(steps) != 0 {
			b.Fatal(steps)
		}
	}
}
