package advertiser

import (
	"context"
	"testing"

	"idlemesh/ledger/record"
	"idlemesh/mesh/provider/internal/env"
	"idlemesh/mesh/provider/internal/envtest"
	"idlemesh/mesh/provider/internal/uplink"
	"idlemesh/mesh/wire"
)

// A fakeSource has some devices, and remembers the interval of the last renewal.
type fakeSource struct {
	devices  int
	interval record.Millis
}

func (s *fakeSource) BeginRenewal(interval record.Millis)                          { s.interval = interval }
func (s *fakeSource) Features() record.Features                                    { return 0 }
func (s *fakeSource) ConfirmAdverts(record.NodeID, []record.Advert, record.Amount) {}
func (s *fakeSource) ForgetAsk(record.NodeID)                                      {}

func (s *fakeSource) Adverts(record.NodeID) ([]record.Advert, bool) {
	return make([]record.Advert, s.devices), true
}

// newAdvertiser returns an advertiser whose gateways reply to the advert of a single device.
func newAdvertiser(
	t *testing.T, s Source, answer func(gateway record.NodeID, q wire.FeatureAdvert) wire.AdvertReply,
) *Advertiser {
	gateways := envtest.Peer(func(m *wire.Mux, gateway record.NodeID) {
		wire.Handle(m, wire.AdvertiseFeatures,
			func(_ context.Context, _ wire.Caller, q wire.FeatureAdvert) (wire.AdvertReply, error) {
				return answer(gateway, q), nil
			})
	})
	e := envtest.New(t, func(c *env.Config) { c.Open = gateways })
	return New(e, s, uplink.New(e.ID, gateways))
}

func TestAdvertsAreRenewedAtTheShortestInterval(t *testing.T) {
	for _, c := range []struct{ first, second, want record.Millis }{
		{40_000, 30_000, 30_000},
		{40_000, 0, wire.MinAdvertInterval},
		{1, -1, wire.MinAdvertInterval},
		{1 << 40, 1 << 40, wire.MaxAdvertInterval},
	} {
		links := []*gatewayLink{{gateway: record.NodeID{1}}, {gateway: record.NodeID{2}}}
		intervals := map[record.NodeID]record.Millis{links[0].gateway: c.first, links[1].gateway: c.second}
		source := &fakeSource{devices: 1}
		a := newAdvertiser(t, source, func(gateway record.NodeID, _ wire.FeatureAdvert) wire.AdvertReply {
			return wire.AdvertReply{Interval: intervals[gateway]}
		})
		for _, link := range links {
			if !a.advertise(t.Context(), link) {
				t.Fatal("the gateway rejected the advert")
			}
		}
		a.links = links
		if interval := a.Renew(); interval != c.want || source.interval != c.want {
			t.Errorf("%+v: the interval is %d ms, and the adverts are made for %d ms", c, interval, source.interval)
		}
	}
}
