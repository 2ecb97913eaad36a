package rendezvous

import (
	"bytes"
	"context"
	"io"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/gateway/internal/envtest"
	"idlemesh/mesh/wire"
	"idlemesh/mesh/wire/pool"
)

// These are the first bytes of the messages of package pool.
const (
	failure      = 1
	restart      = 2
	inGeneration = 3
	allGather    = 5
)

// A fakeRank is a task of a pool whose calls the test makes.
type fakeRank struct {
	t              *testing.T
	replies, calls chan []byte
	unlink         func()
}

// rank starts a task on a provider, and runs link until the task's lease ends.
func (f *fixture) rank(p envtest.Peer, link func(context.Context)) fakeRank {
	ctx, cancel := context.WithCancel(f.t.Context())
	r := fakeRank{t: f.t, replies: make(chan []byte, 1), calls: make(chan []byte), unlink: cancel}
	envtest.Answer(p, wire.Serve, func(q wire.TaskRequest) (wire.ServiceReply, error) {
		r.replies <- q.Data
		select {
		case call := <-r.calls:
			return wire.ServiceReply{Data: call}, nil
		case <-ctx.Done():
			return wire.ServiceReply{}, ctx.Err()
		}
	})
	f.env.Work.Go(func(context.Context) { link(ctx) })
	return r
}

func (r fakeRank) gather(data string) { r.calls <- append([]byte{allGather, 0}, data...) }

// expect returns the rest of the next reply, which must start with the given bytes.
func (r fakeRank) expect(prefix ...byte) []byte {
	r.t.Helper()
	select {
	case reply := <-r.replies:
		if !bytes.HasPrefix(reply, prefix) {
			r.t.Fatalf("got the reply %q, want one that starts with %q", reply, prefix)
		}
		return reply[len(prefix):]
	case <-time.After(time.Minute):
		r.t.Fatalf("got no reply, want one that starts with %q", prefix)
		return nil
	}
}

func (f *fixture) link(p *Pool, rank int) fakeRank {
	return f.rank(f.nodes[rank], func(ctx context.Context) { f.Link(ctx, p, rank, f.leases[rank]) })
}

// linkElastic gives a rank a new lease on a new provider.
func (f *fixture) linkElastic(p *ElasticPool, rank int) fakeRank {
	node := f.mesh.AddPeer()
	task := Link{Lease: record.Ref(node.ID()), Node: node.ID()}
	defer synctest.Wait()
	return f.rank(node, func(ctx context.Context) { f.LinkElastic(ctx, p, rank, task) })
}

func TestGatewayRunsTheHubIfRankZeroCannot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		p := NewPool(f.job, 2, f.leases)
		a, b := f.link(p, 0), f.link(p, 1)
		a.expect(pool.Success(nil)...)
		b.expect(pool.Success(nil)...)
		b.gather("b")
		a.gather("a")
		a.expect(pool.Success([]byte("ab"))...)
		b.expect(pool.Success([]byte("ab"))...)

		a.gather("a")
		b.unlink()
		a.expect(failure)
	})
}

func TestCallsFailInAPoolThatWasLostInARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		newFixture(t).link(nil, 0).expect(failure)
	})
}

func TestHostedHubReachesItsRanksUntilItFallsSilent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		signals := make(chan []byte, 1)
		wire.HandleUpgrade(f.nodes[0].Mux, wire.HostPool,
			func(_ context.Context, _ wire.Caller, _ wire.HostPoolRequest, accept wire.Accept[wire.Ack]) error {
				s, err := accept(wire.Ack{})
				if err != nil {
					return err
				}
				all, err := io.ReadAll(s)
				signals <- all
				return err
			})
		p := NewPool(f.job, 2, f.leases)
		a, b := f.link(p, 0), f.link(p, 1)
		time.Sleep(env.ProviderTimeout / 2)
		if len(a.replies)+len(b.replies) != 0 {
			t.Fatal("the gateway serves the ranks of a hosted hub")
		}
		expectAccess := func(caller record.NodeID, lease record.Ref, want bool) {
			t.Helper()
			c := wire.Caller{ID: caller}
			_, introduced := f.introduceRank(t.Context(), c, wire.IntroduceRequest{Job: f.job, Lease: lease})
			_, forwarded := f.forwardToRank(t.Context(), c, wire.InvokeRequest{Job: f.job, Lease: lease})
			if (introduced == nil) != want || (forwarded == nil) != want {
				t.Errorf("the introduction returns %v and the call %v; want access: %v", introduced, forwarded, want)
			}
		}
		hub, lease := f.nodes[0].ID(), f.leases[1].Lease
		expectAccess(hub, lease, true)
		expectAccess(hub, record.Ref{1}, false)
		expectAccess(f.nodes[1].ID(), lease, false)
		expectAccess(f.tenant.ID, lease, false)

		b.unlink()
		a.expect(failure)
		if got := <-signals; !bytes.Equal(got, []byte{wire.PoolBegin, 1}) {
			t.Errorf("the hub was told %v, want the start and the end of rank 1", got)
		}
		expectAccess(hub, lease, false)
	})
}

func TestElasticPoolRepeatsACallWithAReplacement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, p := newFixture(t), NewElasticPool(2)
		a, lost := f.linkElastic(p, 0), f.linkElastic(p, 1)
		a.expect(restart)
		a.gather("void")
		b := f.linkElastic(p, 1)
		lost.unlink() // The old lease ends only after its replacement has joined.
		synctest.Wait()

		generation := a.expect(restart)
		b.expect(append([]byte{restart}, generation...)...)
		a.gather("a")
		b.gather("b")
		want := slices.Concat([]byte{inGeneration}, generation, pool.Success([]byte("ab")))
		a.expect(want...)
		b.expect(want...)
	})
}

func TestElasticPoolWaitsForAMissingRankButNotForAnEndedOne(t *testing.T) {
	for ended, want := range map[bool]time.Duration{false: replacementWait + restartEvery, true: 0} {
		synctest.Test(t, func(t *testing.T) {
			f, p, began := newFixture(t), NewElasticPool(2), time.Now()
			if ended {
				p.End(1)
			}
			a := f.linkElastic(p, 0)
			reply := a.expect()
			for ; reply[0] == restart && time.Since(began) <= want; reply = a.expect() {
				a.gather("a")
			}
			if reply[0] != inGeneration || reply[3] != failure || time.Since(began) != want {
				t.Errorf("got %q after %v, want a failure after %v", reply, time.Since(began), want)
			}
		})
	}
}
