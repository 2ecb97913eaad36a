package fleet

import (
	"strings"
	"testing"
	"testing/synctest"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/envtest"
	"idlemesh/mesh/wire"
)

func TestQuoteCountsTheNodesThatFit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.provider(100_000)
		large := f.newBidder(200_000)
		large.advert.Device.VRAM = 24 << 30
		envtest.Must(t, large.advertise())
		for vram, want := range map[uint64]uint32{8 << 30: 2, 16 << 30: 1, 32 << 30: 0} {
			terms := f.terms()
			terms.Needs.VRAM = vram
			got := f.quote(f.tenant.ID(), terms)
			if got.Auction.Nodes != 2 || got.Auction.Fit != want || (got.Err != nil) != (want == 0) {
				t.Errorf("%d GiB: got %+v, want %d of 2 nodes", vram>>30, got, want)
			}
			if got.Err != nil && !strings.Contains(got.Err.Next, "--min-vram") {
				t.Errorf("the refusal suggests %q", got.Err.Next)
			}
		}
	})
}

func TestQuoteBoundsThePriceAndListsFewOffers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		cheapest := f.provider(100_000)
		for i := range record.Amount(maxOffers) {
			f.provider(200_000 + 1000*i)
		}
		quote := f.quote(f.tenant.ID(), f.terms())
		offers := envtest.Collect(t, f.quotes.listOffers, f.tenant.ID(), wire.QuoteRequest{Terms: f.terms()})
		if quote.Auction.Fit != maxOffers+1 || len(offers) != maxOffers || offers[0].Node != cheapest.ID() {
			t.Errorf("%d nodes fit and %d are listed, or the cheapest is not first", quote.Auction.Fit, len(offers))
		}
		if rate := f.award(f.oneTask(), cheapest).Lease.Rate; rate < quote.Low || rate > quote.High {
			t.Errorf("the rate %d was quoted as %d to %d", rate, quote.Low, quote.High)
		}
	})
}

func TestPriceDependsOnTheTier(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.provider(100_000)
		tiers := envtest.Collect(t, f.quotes.outlook, f.tenant.ID(), wire.QuoteRequest{Terms: f.terms()})
		if len(tiers) != 3 || tiers[0].Low >= tiers[1].Low {
			t.Errorf("the outlook is %+v", tiers)
		}
	})
}

func TestNumberOfGPUsIsLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		gpus := func(n uint32) record.Job { return record.Job{Needs: record.Needs{GPUs: n}} }
		f := newFixture(t)
		envtest.Must(t, f.CheckNeeds(gpus(record.MaxDevices), nil))
		envtest.WantRefusal(t, "too many GPUs", f.CheckNeeds(gpus(record.MaxDevices+1), nil), wire.Invalid)
	})
}

func TestPreflightRefusesOnlyWhatNoProviderWouldEverTake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		p := f.provider(100_000)
		f.begin(f.award(f.oneTask(), p)) // A busy provider still counts.
		envtest.Answer(p.Peer, wire.TaskMemory, func(wire.Ack) (wire.TaskMemoryReply, error) {
			return wire.TaskMemoryReply{Bytes: 100}, nil
		})
		envtest.Answer(p.Peer, wire.Fits, func(q wire.FitRequest) (wire.Ack, error) {
			if q.Limits.Output > 100 {
				return wire.Ack{}, wire.Refuse(wire.Denied, "too little disk")
			}
			return wire.Ack{}, nil
		})
		expect := func(cause string, limits record.Limits) {
			t.Helper()
			terms := f.terms()
			terms.Limits = limits
			terms.Needs.VRAM = limits.VRAM
			got, err := f.Preflight(t.Context(), f.tenant.ID(), wire.PreflightRequest{Quote: wire.QuoteRequest{Terms: terms}})
			if err != nil || (got == nil) != (cause == "") || got != nil && !strings.Contains(got.Text+got.Next, cause) {
				t.Errorf("%+v: got %v, %v; want the cause %q", limits, got, err, cause)
			}
		}
		expect("", record.Limits{Memory: 100, Output: 100})
		expect("--task-memory", record.Limits{Memory: 101})
		expect("too little disk", record.Limits{Output: 101})
		expect("--min-vram", record.Limits{VRAM: 32 << 30})
		f.mesh.Disconnect(p.ID())
		expect("", record.Limits{Memory: 101, Output: 101})
	})
}
