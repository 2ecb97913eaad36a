package node_test

import (
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

// withOffset restarts the nodes with a system clock that is off by the returned value.
func withOffset(start time.Duration, nodes ...*meshtest.Node) *atomic.Int64 {
	offset := new(atomic.Int64)
	offset.Store(int64(start))
	for _, n := range nodes {
		n.Stop()
	}
	for _, n := range nodes {
		n.Config.Now = func() time.Time { return time.Now().Add(time.Duration(offset.Load())) }
		n.Start()
	}
	return offset
}

func clockProblem(n *meshtest.Node) string {
	problems := n.Problems()
	if i := slices.IndexFunc(problems, func(p wire.Problem) bool { return p.Kind == wire.ProblemClock }); i >= 0 {
		return problems[i].Detail
	}
	return ""
}

// checkFinishes checks that a job finishes in its first attempt, with entries at the right time.
func checkFinishes(t *testing.T, c *client.Client, job record.Ref) {
	t.Helper()
	events := watchToEnd(t, c, job)
	if end := first(events, wire.Ended); end.Reason != record.Finished || first(events, wire.Settled).Attempt != 1 {
		t.Fatalf("the job ended with %v: %v; events: %+v", end.Reason, end.Err, events)
	}
	proof := orFatal(c.Prove(t.Context(), first(events, wire.Settled).Entry))(t)
	if at := orFatal(record.OpenLeaf(proof.Leaf))(t).Time; time.Since(at.Time()).Abs() > time.Minute {
		t.Errorf("the job was settled at %v, but it is %v", at.Time(), time.Now())
	}
}

func TestProviderWithAWrongClockSaysSoAndResumes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.New(t, seller(10, 0))
		offset, c := withOffset(time.Hour, m.Sellers[0]), m.FundedClient()
		time.Sleep(5 * time.Second)
		if m.Sellers[0].Health() == nil || !strings.Contains(clockProblem(m.Sellers[0]), "ahead") {
			t.Errorf("problems: %v", m.Sellers[0].Problems())
		}
		offset.Store(0)
		time.Sleep(15 * time.Second)
		checkFinishes(t, c, submit(t, c, steps(1)))
		if m.Sellers[0].Health() != nil {
			t.Error(m.Sellers[0].Health())
		}
	})
}

func TestProviderWithAWrongClockIsNotFree(t *testing.T) {
	for _, ahead := range []time.Duration{40 * time.Second, time.Hour, -time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			m := meshtest.New(t, seller(10, 0))
			withOffset(ahead, m.Sellers[0])
			c := m.FundedClient()
			time.Sleep(2 * time.Minute)
			for n, err := range c.Nodes(t.Context()) {
				t.Errorf("%v: the gateway lists %+v, %v", ahead, n.Offer, err)
			}
			owner := m.Client(m.Tenant, m.Sellers[0])
			if o := orFatal(owner.Status(t.Context(), m.Sellers[0].ID()))(t).Offer; o.State != "unavailable" {
				t.Errorf("%v: the node says %+v", ahead, o)
			}
		})
	}
}

func TestOnlyKeeperDoesNotRewindToAClockThatHasFallenBehind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.New(t)
		c := m.FundedClient()
		size := orFatal(c.Head(t.Context()))(t).Size
		withOffset(-365*24*time.Hour, m.Gate)
		time.Sleep(15 * time.Second)
		if p := clockProblem(m.Gate); !strings.Contains(p, "probably wrong") || orFatal(c.Head(t.Context()))(t).Size != size {
			t.Errorf("the ledger has grown, or the problem is %q", p)
		}
	})
}

func TestOnlyKeeperDoesNotRewindAgainstItsProviders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.New(t, seller(10, 0))
		c := m.FundedClient()
		size := orFatal(c.Head(t.Context()))(t).Size
		withOffset(-5*time.Hour, m.Gate)
		time.Sleep(time.Minute)
		if orFatal(c.Head(t.Context()))(t).Size != size || m.Gate.Health() == nil {
			t.Errorf("the ledger has grown, with the problems %v", m.Gate.Problems())
		}
	})
}

// TestNodeAcceptsTheTimeAfterASuspend stops a provider's clock for the time that it is away, as a suspend does with the
// monotonic clock.
func TestNodeAcceptsTheTimeAfterASuspend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.New(t, seller(10, 0))
		laptop := m.Sellers[0]
		laptop.Cut(true)
		offset, c := withOffset(-8*time.Hour, laptop), m.FundedClient()
		offset.Store(0)
		time.Sleep(40 * time.Second)
		if !strings.Contains(clockProblem(laptop), "has jumped") {
			t.Errorf("problems: %v", laptop.Problems())
		}
		laptop.Cut(false)
		time.Sleep(15 * time.Second)
		checkFinishes(t, c, submit(t, c, steps(1)))
		if len(laptop.Problems()) > 0 {
			t.Errorf("problems remain: %v", laptop.Problems())
		}
	})
}
