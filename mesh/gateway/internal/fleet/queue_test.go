package fleet

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/envtest"
	"idlemesh/mesh/gateway/internal/follower"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/market"
)

func TestQueueIsOrderedByTierAndThenByAge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		p := f.provider(100_000)
		dropped, older, newer, silver := f.oneTask(), f.oneTask(), f.oneTask(), f.demand(f.tenant, record.Silver, 1)
		for _, d := range []Demand{dropped, newer, older, silver} {
			f.Place(d)
		}
		f.Drop(dropped.Job.Ref())
		for i, d := range []Demand{silver, older, newer} {
			rounds := f.due()
			if len(rounds) != 1 || rounds[0].Tasks[0].Job != d.Job.Ref() {
				t.Fatalf("turn %d has %d rounds, or one for the wrong job", i, len(rounds))
			}
			if len(f.decide(d, rounds)) != 1 || len(f.due()) != 0 {
				t.Fatalf("turn %d has not taken the only slot", i)
			}
			f.Release(d.Tasks[0])
			envtest.Must(t, p.advertise())
		}
	})
}

func TestTenantsShareTheFreeSlots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		p := f.newBidder(100_000)
		p.advert.Slots, p.advert.Free = 4, 4
		envtest.Must(t, p.advertise())
		late := envtest.NewKey(t)
		for _, tenant := range []identity.Key{f.tenant, f.tenant, f.tenant, late} {
			f.Place(f.demand(tenant, record.Bronze, 10))
		}
		slots := map[record.NodeID]int{}
		for _, r := range f.due() {
			slots[r.Tasks[0].Tenant] += len(r.Tasks)
		}
		if slots[f.tenant.ID()] != 2 || slots[late.ID()] != 2 {
			t.Errorf("got %v, want two slots for each tenant, however many jobs it has", slots)
		}
	})
}

// begin writes an award's lease.
func (f *fixture) begin(a Award) follower.Entry {
	e := f.apply(f.env.ID, record.Entry{Kind: record.TypeLease, Lease: new(envtest.Sign(f.t, f.env.Key, a.Lease))})
	f.LeaseBegan(e)
	return e
}

func TestLeaseHoldsItsSlotAndLeavesItsRunTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		p, d := f.provider(100_000), f.oneTask()
		begin := f.begin(f.award(d, p))
		f.Place(f.oneTask())
		time.Sleep(20 * time.Second)
		if len(f.due()) != 0 || f.listed()[0].Offer.Leases != 1 {
			t.Fatal("a leased slot counts as free")
		}
		outcome := record.Outcome{Job: d.Job.Ref(), Module: d.Body.Module.Ref, Device: p.advert.Device, End: record.Exited}
		settle := record.Settle{Receipt: envtest.Sign(t, p.Key, record.Receipt{Lease: begin.Lease.Ref(), Outcome: outcome})}
		end := f.apply(f.env.ID, record.Entry{Kind: record.TypeSettle, Settle: &settle})
		f.LeaseEnded(f.tenant.ID(), begin, end)
		if len(f.due()) != 1 {
			t.Error("the slot of a settled lease is not auctioned again")
		}

		for _, s := range []*fixture{f, f.restored()} {
			own, _ := s.Forecast(f.tenant.ID(), d.Body)
			other, _ := s.Forecast(record.NodeID{1}, d.Body)
			if own.Took != end.Time-begin.Time || other.Took != 0 {
				t.Errorf("the forecast is %d ms for the tenant and %d ms for another", own.Took, other.Took)
			}
		}
	})
}

// restored returns a new fixture with a checkpoint of this one.
func (f *fixture) restored() *fixture {
	tables, ok := f.Pack()
	if !ok {
		f.t.Fatal("the service has no checkpoint")
	}
	for rows := range tables.Leases {
		tables.Badges = append(tables.Badges, rows...)
	}
	next := newFixture(f.t)
	envtest.Must(f.t, next.Unpack(tables, f.count, func() {}))
	return next
}

func TestLostLeaseCountsAgainstItsProvider(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		p := f.provider(100_000)
		begin := f.begin(f.award(f.oneTask(), p))
		cut := f.apply(f.env.ID, record.Entry{Kind: record.TypeCut, Cut: &record.Cut{Lease: begin.Lease.Ref()}})
		f.LeaseEnded(f.tenant.ID(), begin, cut)
		want := f.book.Candidate(f.env.Now(), p.ID()).Standing
		if want.Bad == 0 || want.Good != 0 {
			t.Errorf("the reputation is %+v, want only a failure", want)
		}
		p.f = f.restored()
		envtest.Must(t, p.advertise())
		if got := p.f.book.Candidate(f.env.Now(), p.ID()).Standing; got != want {
			t.Errorf("the reputation is %+v after a checkpoint, want %+v", got, want)
		}
	})
}

func TestOnlyASavedRunIsPreemptedBeforeItsWindowCloses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		p := f.newBidder(100_000)
		p.advert.Windows[0].Until = f.env.Now() + closingNotice + 1
		envtest.Must(t, p.advertise())
		runs := []market.Run{
			{Lease: record.Ref{1}, Node: p.ID(), Most: 1, Saved: true},
			{Lease: record.Ref{2}, Node: p.ID(), Most: 1},
			{Lease: record.Ref{3}, Node: p.ID(), Most: 1, Saved: true, Preempted: 1},
			{Lease: record.Ref{4}, Node: p.ID(), Most: 1, Saved: true, Leaving: true},
		}
		for i := range runs {
			runs[i].Devices = record.FirstDevice
		}
		if got := f.Preempt(runs); len(got) != 0 {
			t.Errorf("got %v before the period of notice", got)
		}
		time.Sleep(time.Millisecond)
		want := []Notice{{Lease: record.Ref{1}, Period: closingNotice - closingMargin}}
		if got := f.Preempt(runs); !slices.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	})
}
