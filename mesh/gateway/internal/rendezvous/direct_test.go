package rendezvous

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/envtest"
	"idlemesh/mesh/wire"
)

func TestRoutesAreGivenOnlyIfCallsMayBypassTheGateway(t *testing.T) {
	for why, change := range map[string]func(*fixture){
		"":               func(*fixture) {},
		"no node":        func(f *fixture) { f.ended.Store(true) },
		"gateway's node": func(f *fixture) { f.leases = []wire.Route{{Node: f.env.ID}} },
		"reservation":    func(f *fixture) { f.promised = f.nodes[1].ID() },
	} {
		f := newFixture(t)
		change(f)
		got, err := f.routes(t.Context(), f.tenant, wire.RoutesRequest{Job: f.job, Calls: 3, Samples: []uint32{1}})
		if err != nil || !strings.Contains(got.Why, why) || (len(got.Routes) > 0) != (why == "") || f.calls != 3 {
			t.Errorf("got %+v, %v and %d calls; want the reason %q and 3 calls", got, err, f.calls, why)
		}
	}
}

func TestReportOfCallsMustMatchItsSamples(t *testing.T) {
	f := newFixture(t)
	for calls, samples := range map[uint32]int{0: 1, 1: 0, 1 << 20: wire.MaxSamples + 1} {
		_, err := f.routes(t.Context(), f.tenant, wire.RoutesRequest{Calls: calls, Samples: make([]uint32, samples)})
		envtest.WantRefusal(t, fmt.Sprintf("%d samples of %d calls", samples, calls), err, wire.Invalid)
	}
}

func TestPathsNeedARunningLeaseAndAreRateLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		lease, otherJob := f.leases[1].Lease, record.Ref{1}
		introduce := func(job, lease record.Ref) error {
			_, err := f.introduce(t.Context(), f.tenant, wire.IntroduceRequest{Job: job, Lease: lease})
			return err
		}
		envtest.WantRefusal(t, "an unknown lease", introduce(f.job, record.Ref{1}), wire.NotFound)
		envtest.WantRefusal(t, "another job's lease", introduce(otherJob, lease), wire.NotFound)
		err := f.relay(t.Context(), f.tenant, wire.RelayRequest{Job: otherJob, Lease: lease}, nil)
		envtest.WantRefusal(t, "a relay to another job's lease", err, wire.NotFound)
		for job, want := range map[record.Ref][]byte{f.job: {1}, otherJob: nil} {
			got, err := f.forwardCall(t.Context(), f.tenant, wire.InvokeRequest{Job: job, Lease: lease})
			if err != nil || !bytes.Equal(got.Data, want) {
				t.Errorf("a forwarded call returns %+v, %v; want %v", got, err, want)
			}
		}

		for range introductionBurst {
			envtest.Must(t, introduce(f.job, lease))
		}
		envtest.WantRefusal(t, "one introduction too many", introduce(f.job, lease), wire.Unavailable)
		time.Sleep(time.Second / introductionRate)
		envtest.Must(t, introduce(f.job, lease))
	})
}

func TestRelayEndsSoonAfterItsLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		wire.HandleUpgrade(f.nodes[0].Mux, wire.AcceptRelay,
			func(_ context.Context, _ wire.Caller, _ wire.Relayed, accept wire.Accept[wire.Ack]) error {
				s, err := accept(wire.Ack{})
				if err == nil {
					_, err = io.Copy(io.Discard, s)
				}
				return err
			})
		tenant, _ := net.Pipe()
		end := time.Now().Add(time.Minute + time.Millisecond)
		time.AfterFunc(time.Until(end), func() { f.ended.Store(true) })
		q := wire.RelayRequest{Job: f.job, Lease: f.leases[0].Lease}
		accept := func(wire.Relayed) (io.ReadWriteCloser, error) { return tenant, nil }
		envtest.Must(t, f.relay(t.Context(), f.tenant, q, accept))
		if late := time.Since(end); late < relayCheck || late > 2*relayCheck || f.relays != 0 {
			t.Errorf("the relay ended %v after its lease, and %d are still counted", late, f.relays)
		}
	})
}

func TestPingsNeedCreditsAndAreRateLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		envtest.Answer(f.nodes[0], wire.Ping, func(q wire.Echo) (wire.Echo, error) { return q, nil })
		envtest.Answer(f.nodes[0], wire.AllowPing, func(q wire.AllowPingRequest) (wire.Candidates, error) {
			if q.Tenant != f.tenant.ID {
				return wire.Candidates{}, wire.Refuse(wire.Denied, "not this tenant")
			}
			return wire.Candidates{}, nil
		})
		q, stranger := wire.IntroducePingRequest{Node: f.nodes[0].ID()}, wire.Caller{ID: record.NodeID{1}}
		for range pingBurst {
			if route, err := f.introducePing(t.Context(), f.tenant, q); err != nil || route.RTT == 0 {
				t.Fatalf("a tenant with a job gets %+v, %v", route, err)
			}
		}
		_, err := f.introducePing(t.Context(), f.tenant, q)
		envtest.WantRefusal(t, "one ping too many", err, wire.Unavailable)
		_, err = f.introducePing(t.Context(), stranger, q)
		envtest.WantRefusal(t, "no credits", err, wire.Funds)
		f.mesh.Fund(stranger.ID, stranger.ID, 1)
		if route, err := f.introducePing(t.Context(), stranger, q); err != nil || route.RTT != 0 || route.Why == "" {
			t.Errorf("a tenant that the provider does not serve gets %+v, %v", route, err)
		}
	})
}
