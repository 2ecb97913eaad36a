package node_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/provider/policy"
	"idlemesh/mesh/transport"
	"idlemesh/mesh/wire"
)

// A calledService is a running CountingService and its tenant's client.
type calledService struct {
	t   *testing.T
	m   *meshtest.Mesh
	c   *client.Client
	job record.Ref
}

func startService(t *testing.T, m *meshtest.Mesh, c *client.Client, pause time.Duration, shards uint32) calledService {
	t.Helper()
	job := submit(t, c, client.Request{
		Module: meshtest.CountingService(pause), Service: true, MaxPrice: meshtest.Price, Shards: shards, Retries: 3,
		Limits: record.Limits{Wall: 3_600_000},
	})
	until(t, c, job, wire.Leased)
	time.Sleep(time.Second)
	return calledService{t, m, c, job}
}

func oneService(t *testing.T, pause time.Duration) calledService {
	t.Helper()
	m := meshtest.New(t, seller(10, 0))
	return startService(t, m, m.FundedClient(), pause, 1)
}

// call returns how many requests the task has received, including this one.
func (s calledService) call(data []byte) uint64 {
	s.t.Helper()
	b, err := s.c.Call(s.t.Context(), s.job, data)
	if err != nil || len(b) < 8 || !bytes.Equal(b[8:], data) {
		s.t.Errorf("call returned %d bytes, %v", len(b), err)
		return 0
	}
	return binary.LittleEndian.Uint64(b)
}

// awaitPath calls the service until its calls take the named path, and returns that path.
func (s calledService) awaitPath(name string) wire.Peer {
	s.t.Helper()
	for range 100 {
		s.call(nil)
		if p := s.c.ServicePaths(s.job)[0]; p.Path == name {
			return p
		}
		time.Sleep(time.Second)
	}
	s.t.Fatalf("the paths are %+v, want %s", s.c.ServicePaths(s.job), name)
	return wire.Peer{}
}

func (s calledService) routes(e *transport.Endpoint) []wire.Route {
	s.t.Helper()
	rep, err := wire.Call(s.t.Context(), e, s.m.Gate.Key.ID(), wire.Routes, wire.RoutesRequest{Job: s.job})
	return orFatal(rep.Routes, err)(s.t)
}

func (s calledService) served() (n uint64) {
	for info, err := range s.c.Jobs(s.t.Context(), wire.JobsRequest{}) {
		must(s.t, err)
		n = info.Served.Calls
	}
	return n
}

func touches(p meshtest.Packet, n *meshtest.Node) bool {
	return p.From.String() == n.Addr().String() || p.To.String() == n.Addr().String()
}

// onlyThroughGateway drops the packets that are neither from nor to the gateway.
func onlyThroughGateway(m *meshtest.Mesh) {
	m.Filter(func(p meshtest.Packet) bool { return touches(p, m.Gate) })
}

func TestServiceCallsBypassTheGateway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := oneService(t, 0)
		if p := s.awaitPath("direct"); p.Node != s.m.Sellers[0].Key.ID() || p.RTT == 0 || p.Why == "" {
			t.Errorf("path = %+v", p)
		}
		var all, gateway atomic.Int64
		s.m.Filter(func(p meshtest.Packet) bool {
			all.Add(int64(len(p.Data)))
			if touches(p, s.m.Gate) {
				gateway.Add(int64(len(p.Data)))
			}
			return true
		})
		var calls uint64
		for range 300 {
			calls = s.call(make([]byte, 4000))
		}
		if gateway.Load()*50 > all.Load() {
			t.Errorf("the gateway saw %d of %d bytes, want under 2 %%", gateway.Load(), all.Load())
		}
		// The last report is sent when the client closes.
		must(t, s.c.Close())
		s.c = s.m.Client(s.m.Tenant)
		if s.served() != calls {
			t.Errorf("the job's statistics count %d calls, and the task got %d", s.served(), calls)
		}
	})
}

func TestSingleCallSetsUpNoPath(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := oneService(t, 0)
		s.m.Filter(func(p meshtest.Packet) bool {
			if !touches(p, s.m.Gate) {
				t.Errorf("packet from %v to %v", p.From, p.To)
			}
			return true
		})
		s.call(nil)
		time.Sleep(10 * time.Second)
	})
}

func TestRelayYieldsToDirectPath(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := oneService(t, 0)
		onlyThroughGateway(s.m)
		if p := s.awaitPath("relay"); !strings.Contains(p.Why, "hole punching failed") {
			t.Errorf("path = %+v", p)
		}
		s.call(make([]byte, 250<<10))
		s.m.Filter(nil)
		provider := s.m.Sellers[0]
		var paths []string
		for p, err := range s.m.Client(provider.Key, provider).Peers(t.Context(), provider.Key.ID()) {
			must(t, err)
			paths = append(paths, fmt.Sprint(p.Node == s.c.ID(), " ", p.Path))
		}
		slices.Sort(paths)
		if !slices.Equal(paths, []string{"false direct", "true relay"}) {
			t.Errorf("the provider's peers are %q", paths)
		}
		s.awaitPath("direct")
	})
}

func TestDirectCallsOutliveTheGateway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := oneService(t, 0)
		s.awaitPath("direct")
		s.m.Gate.Cut(true)
		for range 20 {
			s.call(nil)
			time.Sleep(time.Second)
		}
		s.m.Gate.Cut(false)
	})
}

func TestDirectCallsFollowTheLeases(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.New(t, seller(10, 0), seller(20, 0))
		s := startService(t, m, m.FundedClient(), 0, 1)
		first := s.awaitPath("direct").Node
		m.Seller(first).Stop()
		time.Sleep(time.Minute)
		if p := s.awaitPath("direct"); p.Node == first {
			t.Errorf("path = %+v, which leads to the stopped provider", p)
		}
		must(t, s.c.Cancel(t.Context(), s.job))
		until(t, s.c, s.job, wire.Ended)
		if _, err := s.c.Call(t.Context(), s.job, nil); !wire.Is(err, wire.NotFound) {
			t.Errorf("call to an ended service: %v", err)
		}
	})
}

func TestDirectCallsAreSpreadOverTasks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.New(t, seller(10, 0), seller(20, 0))
		s := startService(t, m, m.FundedClient(), 0, 3)
		s.awaitPath("direct")
		var counts []uint64
		for range 6 {
			counts = append(counts, s.call(nil))
		}
		want := []uint64{counts[0] + 1, counts[1] + 1, counts[2] + 1}
		if len(s.c.ServicePaths(s.job)) != 3 || !slices.Equal(counts[3:], want) {
			t.Errorf("paths %+v, counts %v", s.c.ServicePaths(s.job), counts)
		}
	})
}

func TestPromisedLatencyIsMeasuredByTheGateway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.New(t, seller(10, 0))
		c, n := m.FundedClient(), m.Sellers[0]
		n.Config.Policy.Reservations = policy.Reservations{
			Price: 3600 * record.Credit, Shortest: 60_000, Promised: record.Objectives{P95: 500},
		}
		n.Sell(n.Config.Policy)
		orFatal(c.Deposit(t.Context(), n.Key.ID(), 100*record.Credit, "guarantee"))(t)
		now := record.At(time.Now())
		w := record.Window{From: now + 1000, Until: now + 100_000}
		vacancies := orFatal(c.Vacancies(t.Context(), record.Needs{Node: n.Key.ID()}, w))(t)
		must(t, c.Reserve(t.Context(), *vacancies[0].Terms))
		time.Sleep(3 * time.Second)
		s := startService(t, m, c, 0, 1)
		for range 5 {
			s.call(nil)
			time.Sleep(time.Second)
		}
		if p := c.ServicePaths(s.job)[0]; p.Path != "gateway" || !strings.Contains(p.Why, "reservation") {
			t.Errorf("path = %+v", p)
		}
	})
}

func upgradeError[Q, R any](ctx context.Context, e *transport.Endpoint, to record.NodeID, v wire.RPC[Q, R], q Q) error {
	_, s, err := wire.Upgrade(ctx, e, to, v, q)
	if err == nil {
		s.Close()
	}
	return err
}

func callError[Q, R any](ctx context.Context, e *transport.Endpoint, to record.NodeID, v wire.RPC[Q, R], q Q) error {
	_, err := wire.Call(ctx, e, to, v, q)
	return err
}

func TestPathAuthorizationTable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, ctx := oneService(t, 0), t.Context()
		s.awaitPath("direct")
		tenant, stranger := s.m.Endpoint(s.m.Tenant), s.m.Endpoint(meshtest.NewKey(t))
		gate, r := s.m.Gate.Key.ID(), s.routes(tenant)[0]
		call := wire.InvokeRequest{Job: s.job, Lease: r.Lease, Seq: 1}
		introduce := wire.IntroduceRequest{Job: s.job, Lease: r.Lease}
		relay := wire.RelayRequest{Job: s.job, Lease: r.Lease}
		for _, e := range []*transport.Endpoint{tenant, stranger} {
			for name, tc := range map[string]struct {
				err       error
				forTenant bool
			}{
				"routes":    {callError(ctx, e, gate, wire.Routes, wire.RoutesRequest{Job: s.job}), true},
				"introduce": {callError(ctx, e, gate, wire.Introduce, introduce), true},
				"relay":     {upgradeError(ctx, e, gate, wire.Relay, relay), true},
				"forward":   {callError(ctx, e, gate, wire.Forward, call), true},
				"invoke":    {callError(ctx, e, r.Node, wire.Invoke, call), true},
				"punch":     {callError(ctx, e, r.Node, wire.Punch, wire.PunchRequest{Lease: r.Lease}), false},
				"accept":    {upgradeError(ctx, e, r.Node, wire.AcceptRelay, wire.Relayed{Lease: r.Lease}), false},
				"peers":     {callError(ctx, e, r.Node, wire.Peers, wire.PeersRequest{}), false},
			} {
				allowed := tc.forTenant && e == tenant
				if allowed && tc.err != nil || !allowed && !wire.Is(tc.err, wire.Denied) {
					t.Errorf("%s by tenant=%v: %v", name, e == tenant, tc.err)
				}
			}
		}
	})
}

func TestPathsNeedARunningLeaseOfTheService(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, ctx := oneService(t, 0), t.Context()
		e, gate := s.m.Endpoint(s.m.Tenant), s.m.Gate.Key.ID()
		lease := s.routes(e)[0].Lease
		refused := func(what string, job, lease record.Ref, code wire.Code) {
			for _, err := range []error{
				callError(ctx, e, gate, wire.Introduce, wire.IntroduceRequest{Job: job, Lease: lease}),
				upgradeError(ctx, e, gate, wire.Relay, wire.RelayRequest{Job: job, Lease: lease}),
			} {
				if !wire.Is(err, code) {
					t.Errorf("%s: %v", what, err)
				}
			}
		}
		refused("unknown lease", s.job, record.Ref{1}, wire.NotFound)
		batch := submit(t, s.c, steps(60))
		until(t, s.c, batch, wire.Leased)
		refused("not a service", batch, lease, wire.Invalid)
		for _, q := range []wire.RoutesRequest{
			{Calls: 1}, {Samples: []uint32{1}}, {Calls: 100, Samples: make([]uint32, wire.MaxSamples+1)},
		} {
			q.Job = s.job
			if !wire.Is(callError(ctx, e, gate, wire.Routes, q), wire.Invalid) {
				t.Errorf("the report %+v was accepted", q)
			}
		}
		_, relay, err := wire.Upgrade(ctx, e, gate, wire.Relay, wire.RelayRequest{Job: s.job, Lease: lease})
		must(t, err)
		link := orFatal(e.DialRelay(ctx, s.m.Sellers[0].Key.ID(), transport.Relay{Stream: relay}))(t)
		must(t, s.c.Cancel(ctx, s.job))
		until(t, s.c, s.job, wire.Ended)
		refused("ended lease", s.job, lease, wire.NotFound)
		select {
		case <-link.Done():
		case <-time.After(time.Minute):
			t.Error("the relay outlived its lease")
		}
	})
}

// The third parties in this test are unused addresses on the simulated network.
func TestPunchPacketsAreBoundedPerLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := oneService(t, 0)
		e := s.m.Endpoint(s.m.Tenant)
		q := wire.IntroduceRequest{Job: s.job, Lease: s.routes(e)[0].Lease}
		var sent atomic.Int64
		s.m.Filter(func(p meshtest.Packet) bool {
			if p.To.(*net.UDPAddr).IP[0] != 10 {
				sent.Add(int64(len(p.Data)))
			}
			return true
		})
		refusals := 0
		for i := range 200 {
			q.Addrs = nil
			for k := range 20 {
				q.Addrs = append(q.Addrs, fmt.Sprintf("192.0.2.%d:%d", i+1, 2000+k))
			}
			if wire.Is(callError(t.Context(), e, s.m.Gate.Key.ID(), wire.Introduce, q), wire.Unavailable) {
				refusals++
			}
			time.Sleep(time.Duration(i/150) * time.Second)
		}
		if sent.Load() != 16*3*17 || refusals == 0 {
			t.Errorf("third parties got %d bytes, and %d introductions were refused", sent.Load(), refusals)
		}
	})
}

func TestRelaysAreBoundedPerLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, ctx := oneService(t, 0), t.Context()
		e := s.m.Endpoint(s.m.Tenant)
		r := s.routes(e)[0]
		var err error
		open := 0
		for ; open < 100; open++ {
			time.Sleep(time.Second)
			_, relay, refusal := wire.Upgrade(ctx, e, s.m.Gate.Key.ID(), wire.Relay,
				wire.RelayRequest{Job: s.job, Lease: r.Lease})
			if err = refusal; err != nil {
				break
			}
			orFatal(e.DialRelay(ctx, r.Node, transport.Relay{Stream: relay}))(t)
		}
		if open != 16 || !wire.Is(err, wire.Unavailable) {
			t.Errorf("%d relays opened, then: %v", open, err)
		}
	})
}
