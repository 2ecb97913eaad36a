package node_test

import (
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/transport"
	"idlemesh/mesh/wire"
)

// userAt is the position of every client in a lineMesh.
const userAt = 100

// A lineMesh is a mesh whose nodes lie on a line. A round trip takes 2 ms plus a millisecond for each unit of distance.
type lineMesh struct {
	*meshtest.Mesh
	c *client.Client
}

// newLineMesh starts gateways at 0, 20, 40 and so on, and a provider at each position. Asks rise with the position.
func newLineMesh(t *testing.T, l meshtest.Layout, positions ...int) lineMesh {
	m := meshtest.NewLayout(t, l)
	var placed sync.Map
	at := func(a net.Addr) int {
		if x, ok := placed.Load(a.String()); ok {
			return x.(int)
		}
		return userAt
	}
	m.Latency(func(p meshtest.Packet) time.Duration {
		return time.Millisecond + (time.Duration(at(p.From)-at(p.To)) * time.Millisecond / 2).Abs()
	})
	// The nodes restart once they are placed, because their connections would remember the earlier round trips.
	for i, n := range m.Members() {
		placed.Store(n.Addr().String(), 20*i)
		n.Stop()
	}
	for _, x := range positions {
		n := seller(100+record.Amount(x)/10, 0)
		n.Key, n.Config.Provider = meshtest.NewKey(t), true
		m.Add(n)
		placed.Store(n.Addr().String(), x)
		n.Stop()
		m.Sellers = append(m.Sellers, n)
	}
	for _, n := range slices.Concat(m.Members(), m.Sellers) {
		n.Start()
	}
	c := m.FundedClient()
	time.Sleep(20 * time.Second)
	return lineMesh{m, c}
}

var (
	oneGateway    = meshtest.Layout{Keepers: 1, Gateways: 1}
	threeGateways = meshtest.Layout{Keepers: 3, Gateways: 3}
)

func TestMaxRTTRefusalNamesTheNearest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newLineMesh(t, oneGateway, 10, 90)
		refusal := func(change func(*client.Request)) string {
			r := steps(1)
			r.Needs.MaxRTT = 5
			change(&r)
			_, _, err := m.c.NearMe(t.Context(), r)
			if !wire.Is(err, wire.NoMatch) {
				t.Fatalf("NearMe = %v", err)
			}
			return err.Error()
		}
		want := m.Sellers[1].Key.ID().Short() + ", measured 12 ms"
		if got := refusal(func(*client.Request) {}); !strings.HasSuffix(got, want) {
			t.Errorf("with a direct path: %s", got)
		}
		abacus := func(r *client.Request) { r.Needs.Model = "abacus" }
		if got := refusal(abacus); !strings.Contains(got, "not of model") {
			t.Errorf("without a match: %s", got)
		}
		// Through the gateway, the provider that is near the gateway is the nearer one.
		onlyThroughGateway(m.Mesh)
		want = m.Sellers[0].Key.ID().Short() + ", measured 114 ms through the gateway, because no direct path"
		if got := refusal(func(*client.Request) {}); !strings.Contains(got, want) {
			t.Errorf("without a direct path: %s", got)
		}
	})
}

func TestNearMeRefusesInvalidRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newLineMesh(t, oneGateway)
		if _, _, err := m.c.NearMe(t.Context(), client.Request{Pool: true}); !wire.Is(err, wire.Invalid) {
			t.Errorf("with a pool: %v", err)
		}
		for name, nearby := range map[string]record.Nearby{
			"too long": {Nodes: make([]record.NodeRTT, record.MaxNearby+1)},
			"negative": {Nodes: []record.NodeRTT{{RTT: -1}}},
		} {
			r := steps(1)
			r.Nearby = &nearby
			_, quoted := m.c.Quote(t.Context(), r)
			if _, err := m.c.Submit(t.Context(), r); !wire.Is(err, wire.Invalid) || !wire.Is(quoted, wire.Invalid) {
				t.Errorf("%s: Submit = %v, Quote = %v", name, err, quoted)
			}
		}
		e := m.Endpoint(m.Tenant)
		for _, q := range []wire.NearestRequest{
			{Gateways: make([]wire.Sample, wire.MaxLandmarks+1)}, {Avoid: make([]record.NodeID, 1025)},
		} {
			if _, err := wire.Call(t.Context(), e, m.Gate.Key.ID(), wire.Nearest, q); !wire.Is(err, wire.Invalid) {
				t.Errorf("an oversized request: %v", err)
			}
		}
	})
}

func (m lineMesh) introducePing(t *testing.T, e *transport.Endpoint) (wire.PingRoute, error) {
	return wire.Call(t.Context(), e, m.Gate.Key.ID(), wire.IntroducePing,
		wire.IntroducePingRequest{Node: m.Sellers[0].Key.ID()})
}

func TestPingsNeedAnIntroduction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newLineMesh(t, oneGateway, 90)
		tenant, stranger, provider := m.Endpoint(m.Tenant), m.Endpoint(meshtest.NewKey(t)), m.Sellers[0].Key.ID()
		answered := func(e *transport.Endpoint) (n int) {
			for range 2 * wire.PingsEach {
				if _, err := wire.MeasureRTT(t.Context(), e, provider); err == nil {
					n++
				}
			}
			return n
		}
		if _, err := m.introducePing(t, stranger); !wire.Is(err, wire.Funds) || answered(tenant) > 0 {
			t.Errorf("a stranger's introduction gave %v, or a ping was answered without one", err)
		}
		var punches atomic.Int32
		m.Filter(func(p meshtest.Packet) bool {
			if len(p.Data) == 17 && p.To.String() == tenant.Addr().String() {
				punches.Add(1)
			}
			return true
		})
		orFatal(m.introducePing(t, tenant))(t)
		time.Sleep(time.Second)
		if s, n := answered(stranger), answered(tenant); s > 0 || n != wire.PingsEach || punches.Load() != 3 {
			t.Errorf("the stranger got %d answers, and the tenant %d and %d punch packets", s, n, punches.Load())
		}
		orFatal(m.introducePing(t, tenant))(t)
		time.Sleep(11 * time.Second)
		if answered(tenant) > 0 {
			t.Error("an introduction does not expire")
		}
		_, allowed := wire.Call(t.Context(), tenant, provider, wire.AllowPing, wire.AllowPingRequest{Tenant: m.c.ID()})
		_, listed := wire.Call(t.Context(), tenant, m.Gate.Key.ID(), wire.RTTSamples, wire.SamplesRequest{})
		if !wire.Is(allowed, wire.Denied) || !wire.Is(listed, wire.Denied) {
			t.Errorf("a tenant's calls of the gateways' RPCs gave %v and %v", allowed, listed)
		}
		policy := m.Sellers[0].Config.Policy
		policy.Tenants = []record.NodeID{stranger.ID()}
		m.Sellers[0].Sell(policy)
		if route := orFatal(m.introducePing(t, tenant))(t); len(route.Addrs) > 0 || answered(tenant) > 0 {
			t.Errorf("a tenant whom the provider does not serve got %+v", route)
		}
	})
}

func TestPingsAreRateLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newLineMesh(t, oneGateway, 10)
		e := m.Endpoint(m.Tenant)
		var byGateway, byProvider atomic.Int32
		var wg sync.WaitGroup
		for range 200 {
			wg.Go(func() {
				if route, err := m.introducePing(t, e); wire.Is(err, wire.Unavailable) {
					byGateway.Add(1)
				} else if len(route.Addrs) == 0 {
					byProvider.Add(1)
				}
			})
		}
		wg.Wait()
		if byGateway.Load() < 40 || byProvider.Load() < 20 {
			t.Errorf("the gateway refused %d and the provider %d", byGateway.Load(), byProvider.Load())
		}
	})
}
