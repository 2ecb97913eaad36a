package provider

import (
	"context"
	"io"
	"net"
	"testing"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// fakeGateways answers each gateway's adverts with that gateway's interval.
type fakeGateways map[record.NodeID]record.Millis

func (g fakeGateways) Open(ctx context.Context, to record.NodeID, _ string) (io.ReadWriteCloser, error) {
	m := &wire.Mux{Roles: func(record.NodeID) wire.Role { return wire.Anyone }}
	wire.Handle(m, wire.AdvertiseFeatures,
		func(context.Context, wire.Caller, wire.FeatureAdvert) (wire.AdvertReply, error) {
			return wire.AdvertReply{Interval: g[to]}, nil
		})
	here, there := net.Pipe()
	go m.Serve(context.WithoutCancel(ctx), record.NodeID{}, there)
	return here, nil
}

func TestAdvertsAreRenewedAtTheShortestInterval(t *testing.T) {
	for _, c := range []struct{ first, second, want record.Millis }{
		{40_000, 30_000, 30_000},
		{40_000, 0, wire.MinAdvertInterval},
		{1, -1, wire.MinAdvertInterval},
		{1 << 40, 1 << 40, wire.MaxAdvertInterval},
	} {
		p := newTestProvider(t, 1)
		links := []*gatewayLink{{gateway: record.NodeID{1}}, {gateway: record.NodeID{2}}}
		p.cfg.Open = fakeGateways{links[0].gateway: c.first, links[1].gateway: c.second}
		for _, link := range links {
			if !p.advertiser.advertise(t.Context(), link) {
				t.Fatal("the gateway rejected the advert")
			}
		}
		p.advertiser.links = links
		interval, now := p.advertiser.renewAdverts(), p.now()
		if a, _ := p.adverts(links[0].gateway); interval != c.want || a[0].Expires < now+c.want+wire.AdvertGrace {
			t.Errorf("%+v: the interval is %d ms, and the advert lasts %d ms", c, interval, a[0].Expires-now)
		}
	}
}
