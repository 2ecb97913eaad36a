package market

import (
	"encoding/binary"
	"testing"

	"idlemesh/ledger/record"
)

// TestTenantsAreServedRoundRobin checks that a tenant with ten thousand queued jobs does not delay another tenant.
// The tenants alternate on a single slot and split several free slots evenly.
func TestTenantsAreServedRoundRobin(t *testing.T) {
	w, ids := newTestBook(t, 1)
	alice, bob := record.NodeID{1}, record.NodeID{2}
	jobs := uint32(0)
	submit := func(tenant record.NodeID, at record.Millis, shards int) {
		jobs++
		for _, x := range tasks(shards) {
			x.Tenant, x.Since = tenant, at
			binary.BigEndian.PutUint32(x.Job[:], jobs)
			w.Enqueue(now, x)
		}
	}
	for range 10_000 {
		submit(alice, now-5000, 1)
	}
	// The serve function calls Next once, completes the resulting tasks and returns the number of tasks per tenant.
	serve := func() (by map[record.NodeID]int) {
		by = map[record.NodeID]int{}
		for _, s := range w.Next(now) {
			for _, a := range w.decide(s, w.bids(s)).Awards {
				by[a.Task.Tenant]++
				l := w.lease(a)
				w.Observe(now, l)
				defer w.Observe(now, w.settle(l, record.Exited))
			}
		}
		return by
	}
	if by := serve(); by[alice] != 1 {
		t.Fatalf("served %v, want one task of alice, the only tenant", by)
	}
	submit(bob, now, 3)
	for i, want := range []record.NodeID{bob, alice, bob, alice, bob, alice, alice} {
		if by := serve(); by[want] != 1 || len(by) != 1 {
			t.Errorf("round %d served %v, want %v", i, by, want)
		}
	}
	a := w.Candidate(now, ids[0]).Advert
	a.Seq, a.Slots, a.Free = a.Seq+1, 11, 11
	w.advertise(now, ids[0], a)
	submit(bob, now, 100)
	if by := serve(); by[bob] < 5 || by[bob] > 6 || by[alice]+by[bob] != 11 {
		t.Errorf("11 slots were divided as %v, want an even split", by)
	}
}
