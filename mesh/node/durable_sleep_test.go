package node_test

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

// untilAsleep covers the snapshot after a service's last call, and the wait that follows it.
const untilAsleep = wire.SleepAfter + 20*time.Second

func withUsualRent(p *record.Params) { p.Rent = record.ParamsAt(record.LatestLevel).Rent }

// startSleeper starts a service without retries, calls it, and waits until it sleeps.
func startSleeper(t *testing.T, layout meshtest.Layout, r client.Request) *durableService {
	layout.Params = withUsualRent
	m := meshtest.NewLayout(t, layout, seller(10, 0), seller(20, 0))
	s := &durableService{t: t, m: m, c: m.FundedClient()}
	r.Module, r.MaxPrice = meshtest.DurableCounter(1), meshtest.Price
	s.job = orFatal(s.c.Submit(t.Context(), r))(t).Job
	s.callFor(time.Second)
	time.Sleep(untilAsleep)
	if !s.info().IsAsleep() {
		t.Fatalf("the service is awake: %+v", s.info())
	}
	return s
}

func TestSleepCostsNoRentRetryOrTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit = 8 * time.Minute
		s := startSleeper(t, meshtest.Layout{Keepers: 1, Gateways: 1},
			client.Request{Limits: record.Limits{Wall: uint64(limit.Milliseconds())}})
		for range 2 {
			spent := s.info().Spent
			s.m.Gate.Crash()
			s.m.Gate.Restart()
			time.Sleep(limit)
			s.c = s.m.Client(s.m.Tenant)
			next, resumed, err := s.c.NextCall(t.Context(), s.job)
			if info := s.info(); !info.IsAsleep() || spent == 0 || info.Spent != spent || next != s.calls+1 || resumed {
				t.Fatalf("after spending %v: %+v, next call %d, resumed %v, %v", spent, info, next, resumed, err)
			}
			s.callFor(time.Second)
			time.Sleep(untilAsleep)
		}
		for task, err := range s.c.Tasks(t.Context(), s.job) {
			if err != nil || task.State != wire.Asleep || task.Attempt != 1 {
				t.Errorf("the task is %+v, %v", task, err)
			}
		}
		s.callFor(time.Second)
		time.Sleep(wire.SleepAfter)
		if info := s.info(); info.Reason != record.Finished || info.Err != nil {
			t.Errorf("after its time limit, the service is %+v", info)
		}
	})
}

func TestRentOfAServiceWithoutCallsPassesItsCheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.NewLayout(t, meshtest.Layout{Keepers: 1, Gateways: 1, Params: withUsualRent}, seller(10, 0))
		s := &durableService{t: t, m: m, c: m.FundedClient()}
		s.job = submit(t, s.c, client.Request{Module: meshtest.DurableCounter(1), MaxPrice: meshtest.Price})
		time.Sleep(time.Minute)
		if results, _ := s.end(); !slices.Equal(results, []record.CheckResult{record.CheckPassed, record.CheckPassed}) {
			t.Errorf("the checks have the results %v", results)
		}
	})
}

func TestSleepingServiceOutlivesItsGatewayAndItsProvider(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startSleeper(t, meshtest.Layout{Keepers: 1, Gateways: 2, Separate: true}, client.Request{})
		s.supervisor().Crash()
		s.m.Sellers[0].Crash()
		s.callFor(time.Second)
	})
}

func TestSleepEndsWithTheRetention(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startSleeper(t, meshtest.Layout{Keepers: 1, Gateways: 1}, client.Request{Retention: 5 * time.Minute})
		saved := orFatal(s.c.Checkpoints(t.Context(), s.info()))(t)
		if len(saved) != 1 || saved[0].Calls != s.calls {
			t.Errorf("the tenant can fetch %+v", saved)
		}
		time.Sleep(5 * time.Minute)
		if info := s.info(); info.Reason != record.Expired || !strings.Contains(info.Err.Text, "slept") {
			t.Errorf("the service is %+v", info)
		}
		if _, err := s.c.Call(t.Context(), s.job, nil); !wire.Is(err, wire.NotFound) {
			t.Errorf("a later call returns %v", err)
		}
	})
}

// damageBlob flips a bit of a small blob, which follows its hash in a segment of a node's store.
func damageBlob(t *testing.T, n *meshtest.Node, ref record.Ref) {
	t.Helper()
	const intoContents = 100
	for _, path := range orFatal(filepath.Glob(filepath.Join(n.Config.Dir, "blobs", "small", "*")))(t) {
		segment := orFatal(os.ReadFile(path))(t)
		if at := bytes.Index(segment, ref[:]); at >= 0 {
			segment[at+intoContents] ^= 1
			must(t, os.WriteFile(path, segment, 0o600))
			return
		}
	}
	t.Fatal("no segment has the blob")
}

func TestDamagedSnapshotEndsItsServiceAndBlamesNoProvider(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startSleeper(t, meshtest.Layout{Keepers: 1, Gateways: 1}, client.Request{})
		s.m.Sellers[0].Crash() // It has the snapshot too.
		state := orFatal(s.c.Checkpoints(t.Context(), s.info()))(t)[0].Blob
		damageBlob(t, s.supervisor(), state.Ref)
		if _, err := s.c.Call(t.Context(), s.job, nil); !wire.Is(err, wire.NotFound) {
			t.Errorf("the call returns %v", err)
		}
		if info := s.info(); info.Err == nil || !strings.Contains(info.Err.Text, "damaged on the disk of gateway") {
			t.Errorf("the service is %+v, with the error %v", info, info.Err)
		}
	})
}
