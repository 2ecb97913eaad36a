package node_test

import (
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

// startAdder starts a durable service that adds on its device, and makes one call a second.
func startAdder(t *testing.T, cheat meshtest.Cheat, r client.Request, calls int) *durableService {
	return startAdderOn(t, cpuSeller(0, cheat), r, calls, time.Second)
}

func startAdderOn(
	t *testing.T, provider *meshtest.Node, r client.Request, calls int, pause time.Duration,
) *durableService {
	provider.Config.Workers.Device = "cpu"
	m := meshtest.New(t, provider)
	p, _ := meshtest.Adder(0, 1)
	p.Durable = true
	r.Module, r.MaxPrice, r.MaxTotal = p.Wasm(), meshtest.Price, meshtest.Price
	s := &durableService{t: t, m: m, c: m.FundedClient()}
	s.job = submit(t, s.c, r)
	for range calls {
		if _, err := s.c.Call(t.Context(), s.job, nil); err != nil {
			t.Log(err)
			break
		}
		s.calls++
		time.Sleep(pause)
	}
	return s
}

func TestWrongCallEndsItsServiceAndIsRefunded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startAdder(t, meshtest.WrongAt(40), client.Request{}, 100)
		if s.calls < 40 || s.calls > 60 {
			t.Errorf("the service has answered %d calls; its 40th is wrong", s.calls)
		}
		until(t, s.c, s.job, wire.Ended)
		time.Sleep(time.Minute)
		var failed []client.CheckReport
		for _, v := range orFatal(s.c.Checks(t.Context(), s.job))(t).Verdicts {
			if v.Result != record.CheckPassed {
				failed = append(failed, v)
			}
		}
		if len(failed) != 1 || failed[0].Result != record.CheckFailed || failed[0].Attempt != 3 || failed[0].Call == nil {
			t.Errorf("want the third lease to fail at a signed kernel call, got %+v", failed)
		}
		if info := s.info(); !wire.Is(info.Err, wire.Unverified) {
			t.Errorf("the job has ended with %v", info.Err)
		}
	})
}

// Each lease ends before its first heartbeat, so the gateway cannot wait for one to stop the run.
func TestRefutedServiceEndsHoweverShortItsLeasesAre(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const calls = 100
		provider := cpuSeller(0, meshtest.WrongAt(2))
		provider.Config.SaveEvery = 400 * time.Millisecond
		s := startAdderOn(t, provider, client.Request{}, calls, 100*time.Millisecond)
		if s.calls == calls {
			t.Errorf("the service has answered all %d calls; its second is wrong", calls)
		}
	})
}

func TestVerifiedServicePassesEveryLease(t *testing.T) {
	for name, r := range map[string]client.Request{
		"verify":       {Verify: true},
		"no retention": {Verify: true, NoRetention: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r.Limits.Wall = 200_000
				s := startAdder(t, meshtest.Call.Honest, r, 190)
				until(t, s.c, s.job, wire.Ended)
				verdicts := orFatal(s.c.Checks(t.Context(), s.job))(t).Verdicts
				if info := s.info(); info.Err != nil || info.Reason != record.Finished || len(verdicts) <= record.ProbationChecks {
					t.Errorf("the job has ended as %v after %d verdicts: %v", info.Reason, len(verdicts), info.Err)
				}
			})
		})
	}
}
