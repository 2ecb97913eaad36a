package node_test

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/provider/policy"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox/trace"
)

// exit closes the service's client, and gives it a new one.
func (s *durableService) exit() {
	s.t.Helper()
	must(s.t, s.c.Close())
	s.c = s.m.Client(s.m.Tenant)
}

// savedCalls returns the number of calls in the service's settled snapshot.
func (s *durableService) savedCalls() uint64 {
	s.t.Helper()
	for _, c := range orFatal(s.c.Checkpoints(s.t.Context(), s.info()))(s.t) {
		return c.Calls
	}
	return 0
}

// wantRefusal requires a call to fail for a reason that its caller must accept.
func (s *durableService) wantRefusal(why string) {
	s.t.Helper()
	_, err := s.c.Call(s.t.Context(), s.job, nil)
	if e, ok := errors.AsType[*client.OrderError](err); !ok || !e.NeedsAcceptance || !strings.Contains(e.Why, why) {
		s.t.Fatalf("got %v, want a refusal with %q", err, why)
	}
}

func TestGatewayRepeatsTheCallsOfCallersThatHaveExited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startDurable(t, seller(10, 0), seller(20, 0))
		for range 3 {
			s.callFor(time.Second)
			s.exit()
		}
		s.m.Gate.Crash()
		s.m.Sellers[0].Crash()
		s.m.Gate.Restart()
		time.Sleep(2 * time.Minute)
		s.exit()
		if saved := s.savedCalls(); saved != s.calls {
			t.Errorf("without a new call, the snapshot has %d of %d calls", saved, s.calls)
		}
		s.callFor(time.Second)
	})
}

func TestStandbyRepeatsTheCallsOfACallerThatHasExited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.NewLayout(t, meshtest.Layout{Keepers: 1, Gateways: 2, Separate: true}, seller(10, 0), seller(20, 0))
		s := &durableService{t: t, m: m, c: m.FundedClient()}
		s.job = orFatal(s.c.Submit(t.Context(),
			client.Request{Module: meshtest.DurableCounter(1), MaxPrice: meshtest.Price, Retries: 3}))(t).Job
		s.callFor(2 * time.Second)
		supervisor := s.supervisor()
		s.exit()
		supervisor.Crash()
		m.Sellers[0].Crash()
		s.callFor(time.Second)
	})
}

func TestConnectedCallerBuildsOnTheCallsOfOneThatHasExited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startDurable(t, seller(10, 0), seller(20, 0))
		s.callFor(time.Second)
		s.exit()
		s.callFor(2 * time.Second)
		s.m.Sellers[0].Crash()
		s.callFor(time.Second)
	})
}

func TestNewCallerContinuesAfterALossThatAnIdleCallerHasRepaired(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startDurable(t, seller(10, 0), seller(20, 0))
		s.callFor(time.Second)
		s.m.Sellers[0].Crash()
		s.c = s.m.Client(s.m.Tenant)
		s.callFor(time.Second)
	})
}

func TestCallsFailUntilTheLossOfProviderAndCallerIsAccepted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startDurable(t, seller(10, 0), seller(20, 0))
		s.callFor(time.Second)
		s.exit()
		// This caller makes one call, and is never heard of again.
		q := wire.OrderedCall{Job: s.job, Number: 11, First: 11, Oldest: 11, Session: 1, Data: trace.Enclose(nil)}
		orFatal(wire.Call(t.Context(), s.m.Endpoint(s.m.Tenant), s.m.Gate.Key.ID(), wire.CallInOrder, q))(t)
		s.m.Sellers[0].Crash()
		s.wantRefusal("may have lost calls")
		s.m.Gate.Crash()
		s.m.Gate.Restart()
		time.Sleep(untilAsleep + time.Minute)
		s.exit()
		s.wantRefusal("may have lost calls")
		must(t, s.c.AcceptLoss(t.Context(), s.job))
		s.callFor(time.Second)
		s.exit()
		s.callFor(time.Second)
	})
}

func TestPlannedStopTakesALastSnapshot(t *testing.T) {
	for name, stop := range map[string]func(*durableService){
		"shutdown": func(s *durableService) { s.m.Sellers[0].Stop() },
		"drain": func(s *durableService) {
			n := s.m.Sellers[0]
			orFatal(s.m.Client(n.Key, n).Wish(s.t.Context(), n.Key.ID(), uint8(policy.Drain)))(s.t)
			time.Sleep(2 * time.Second)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := startDurable(t, seller(10, 0), seller(20, 0))
				s.callFor(time.Second)
				stop(s)
				time.Sleep(time.Second)
				if saved := s.savedCalls(); saved != s.calls || !s.info().IsAsleep() {
					t.Errorf("the snapshot has %d of %d calls, and the service is %+v", saved, s.calls, s.info())
				}
				s.callFor(time.Second)
			})
		})
	}
}

func TestNodeWithAllRolesTakesALastSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.NewLayout(t, meshtest.Layout{Keepers: 1, Gateways: 1, Configure: func(n *meshtest.Node) {
			n.Config.Provider, n.Config.Policy = true, seller(10, 0).Config.Policy
		}})
		s := &durableService{t: t, m: m, c: m.FundedClient()}
		s.job = submit(t, s.c, client.Request{Module: meshtest.DurableCounter(1), MaxPrice: meshtest.Price})
		s.callFor(time.Second)
		m.Gate.Stop()
		m.Gate.Start()
		for e, err := range s.m.Client(m.Tenant).Entries(t.Context(), wire.QueryRequest{Job: s.job, Kind: record.TypeCut}) {
			t.Fatalf("a lease is cut: %+v, %v", e.Value.Cut, err)
		}
		time.Sleep(time.Minute)
		if saved := s.savedCalls(); saved != s.calls || !s.info().IsAsleep() {
			t.Errorf("the snapshot has %d of %d calls, and the service is %+v", saved, s.calls, s.info())
		}
		s.callFor(time.Second)
	})
}

func TestProviderWithAFullDiskGivesItsServiceUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startDurable(t, seller(10, 0), seller(20, 0))
		s.m.Sellers[0].FillDisk(true)
		fill(s)
		time.Sleep(time.Minute)
		if saved := s.savedCalls(); saved != s.calls {
			t.Errorf("the snapshot has %d of %d calls", saved, s.calls)
		}
	})
}

func TestServiceThatCannotBeSavedSaysSo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startDurable(t, seller(10, 0))
		s.m.Gate.FillDisk(true)
		fill(s)
		time.Sleep(20 * time.Second)
		s.exit()
		s.wantRefusal("cannot be saved")
		s.m.Gate.FillDisk(false)
		time.Sleep(20 * time.Second)
		s.callFor(time.Second)
	})
}

// fill gives a service a state that does not fit in a segment of the blob store.
func fill(s *durableService) {
	s.t.Helper()
	request := make([]byte, 100<<10)
	rand.Read(request)
	s.calls++
	if got := binary.LittleEndian.Uint64(orFatal(s.c.Call(s.t.Context(), s.job, request))(s.t)); got != s.calls {
		s.t.Fatalf("call %d has the reply of call %d", s.calls, got)
	}
}
