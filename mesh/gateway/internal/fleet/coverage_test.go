package fleet

import (
	"testing"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/envtest"
	"idlemesh/mesh/wire"
)

func TestCoverageCountsProvidersThatHaveAChecker(t *testing.T) {
	for name, tc := range map[string]struct {
		change             func(f *fixture, first, second *bidder)
		isDistrusted       bool
		providers, covered int
	}{
		"two owners": {func(*fixture, *bidder, *bidder) {}, false, 2, 2},
		"distrusted": {func(*fixture, *bidder, *bidder) {}, true, 2, 1},
		"busy":       {func(_ *fixture, _, p *bidder) { p.advert.Free = 0 }, false, 2, 2},
		"too dear":   {func(_ *fixture, _, p *bidder) { p.advert.Ask = 100 * record.Credit }, false, 1, 1},
		"too small":  {func(_ *fixture, _, p *bidder) { p.advert.Device.VRAM = 1 << 30 }, false, 1, 0},
		"suspended":  {func(f *fixture, _, p *bidder) { f.Suspend(p.ID(), f.env.Now()+1000_000) }, false, 2, 1},
		"one owner": {func(f *fixture, p, q *bidder) {
			f.own(record.NodeID{1}, p)
			f.own(record.NodeID{1}, q)
		}, false, 2, 0},
		"one owner in a team": {func(f *fixture, p, q *bidder) {
			f.env.MeshFile.Params.Team = true
			f.own(record.NodeID{1}, p)
			f.own(record.NodeID{1}, q)
		}, false, 2, 2},
		"no room for the inputs": {func(_ *fixture, _, p *bidder) {
			envtest.Answer(p.Peer, wire.Fits, func(wire.FitRequest) (wire.Ack, error) {
				return wire.Ack{}, wire.Refuse(wire.Denied, "disk")
			})
		}, false, 2, 1},
	} {
		f := newFixture(t)
		first, second := f.provider(1), f.newBidder(1)
		tc.change(f, first, second)
		envtest.Must(t, second.advertise())
		q := wire.PreflightRequest{Quote: wire.QuoteRequest{Terms: f.terms()}}
		q.Quote.Terms.Needs.VRAM = 6 << 30
		got, err := f.Coverage(t.Context(), q, func(id record.NodeID) bool { return id == first.ID() || !tc.isDistrusted })
		covered := 0
		for _, p := range got.Providers {
			if p.CheckerVRAM < p.VRAM {
				continue
			}
			covered++
			if len(f.Checkers(record.Signed[record.Job]{Value: q.Quote.Terms}, p.Node)) == 0 {
				t.Errorf("%s: the quote counts a checker that cannot be hired", name)
			}
		}
		if err != nil || len(got.Providers) != tc.providers || covered != tc.covered {
			t.Errorf("%s: got %+v, %v; want %d of %d", name, got, err, tc.covered, tc.providers)
		}
	}
}
