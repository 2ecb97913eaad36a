//go:build slow

package node_test

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

// Slow: It runs and recomputes a million kernel calls.
func TestVerifyLocatesOneFlippedBitInAMillionCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const flipped = 618_034
		cheat, honest := cpuSeller(1, meshtest.FlipBit(flipped)), cpuSeller(2, nil)
		m := checkedMesh(t, 3, 1, cheat, honest)
		c := m.FundedClient()
		before := balanceOf(t, c, c.ID()).Free
		r, right := adding(250, 4000, 0)
		r.Verify, r.Retries = true, 0
		events, printed, checks := outcomeOf(t, c, submit(t, c, r))
		if len(checks) != 2 || printed != right || first(events, wire.Rejected).Node != cheat.Key.ID() {
			t.Fatalf("printed %.4x after the checks %+v", printed, checks)
		}
		bad, good := checks[0], checks[1]
		t.Logf("call %d of 1,000,000 was located in %d rounds", bad.Fault, bad.Rounds)
		if bad.Result != record.CheckFailed || bad.Fault != flipped || bad.Rounds > 22 || bad.Call == nil ||
			bad.Refund != first(events, wire.Settled).Price || good.Result != record.CheckPassed {
			t.Errorf("checks: %+v", checks)
		}
		earned := balanceOf(t, c, honest.Key.ID())
		price := (before - balanceOf(t, c, c.ID()).Free) / 2
		if got := earned.Earned + earned.Held; got < price*96/100 || got > price || earned.Held != price/2 {
			t.Errorf("the tenant paid twice %v, and the honest provider has %+v", price, earned)
		}
		// The provider appeals by itself, and the keepers recompute the one call.
		ruling := awaitRuling(t, c, bad.Lease, 3*time.Minute).Value
		if b := balanceOf(t, c, cheat.Key.ID()); ruling.Ruling.Verdict != record.Upheld || len(ruling.Approvals) != 2 ||
			b.Earned+b.Held != 0 {
			t.Errorf("ruling %v by %d keepers; the provider has %+v", ruling.Ruling.Verdict, len(ruling.Approvals), b)
		}
		m.Verify()
	})
}

// A provider that has passed its probation is only sampled. Once it is caught, its earlier wrong results are refunded
// too, and it loses its holdback.
//
// Slow: It needs 60 jobs before the provider's results are merely sampled.
func TestFindingRechecksRetainedResults(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var cheating atomic.Bool
		cheat := cpuSeller(1, meshtest.FlipBit(7).When(func(meshtest.Call) bool { return cheating.Load() }))
		m := checkedMesh(t, 1, 1, cheat, cpuSeller(2, nil))
		c := m.FundedClient()
		r, right := adding(2, 1000, 0)
		checked := 0
		for i := range 60 {
			_, _, checks := outcomeOf(t, c, submit(t, c, r))
			checked += len(checks)
			if i < record.ProbationChecks && len(checks) != 1 {
				t.Fatalf("job %d of a newcomer had %d checks", i, len(checks))
			}
			time.Sleep(3 * time.Second)
		}
		if checked > 40 {
			t.Errorf("%d of 60 jobs were checked", checked)
		}
		cheating.Store(true)
		var wrong []record.Ref
		for caught := false; !caught; {
			job := submit(t, c, r)
			_, printed, checks := outcomeOf(t, c, job)
			if caught = len(checks) > 0; caught != (printed == right) {
				t.Fatalf("printed %.4x after %d checks", printed, len(checks))
			} else if !caught {
				wrong = append(wrong, job)
			}
		}
		t.Logf("caught after %d wrong results", len(wrong)+1)
		time.Sleep(time.Minute)
		for _, job := range wrong {
			info := jobInfo(t, c, job)
			checks := orFatal(c.Checks(t.Context(), job))(t).Verdicts
			if len(checks) != 1 || checks[0].Refund != info.Spent || info.Err == nil || info.Err.Code != wire.Unverified {
				t.Errorf("a wrong result has the checks %+v and the error %v", checks, info.Err)
			}
		}
		if b := balanceOf(t, c, cheat.Key.ID()); b.Held != 0 {
			t.Errorf("the provider keeps a holdback of %v", b.Held)
		}
		m.Verify()
	})
}

// Slow: Its tasks must be too large for the gateway to check itself.
func TestProvidersCheckLargeTasks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var faulty atomic.Bool
		checked := cpuSeller(1, nil)
		checker := cpuSeller(2, meshtest.FlipBit(5).When(func(meshtest.Call) bool { return faulty.Load() }))
		m := checkedMesh(t, 1, 1, checked, checker)
		c := m.FundedClient()
		passProbation(t, c, checked)
		passProbation(t, c, checker)
		r, _ := adding(125, 4000, 0)
		r.Verify = true
		for _, want := range []struct {
			faulty, paid bool
		}{{false, true}, {true, false}, {false, false}} { // A checker that was wrong once is not asked again.
			faulty.Store(want.faulty)
			before := balanceOf(t, c, checker.Key.ID()).Earned
			events, _, checks := outcomeOf(t, c, submit(t, c, r))
			got := balanceOf(t, c, checker.Key.ID()).Earned - before
			if len(checks) != 1 || checks[0].Result != record.CheckPassed ||
				(checks[0].Checker == checker.Key.ID()) != want.paid ||
				(got == first(events, wire.Settled).Price) != want.paid {
				t.Errorf("%+v: the checker earned %v for %+v, work %v",
					want, got, checks, first(events, wire.Settled).Receipt.Value.Usage.Work)
			}
		}
		m.Verify()
	})
}

// The gateway cannot recompute the task, so it runs only the kernel call on which the provider and its checker differ.
//
// Slow: Each case runs and recomputes half a million kernel calls.
func TestGatewayRefereesBetweenProviderAndChecker(t *testing.T) {
	for name, providerCheats := range map[string]bool{"the provider cheats": true, "the checker lies": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var armed atomic.Bool
				cheat := meshtest.FlipBit(1234).When(func(meshtest.Call) bool { return armed.Load() })
				checked, checker := cpuSeller(1, nil), cpuSeller(2, cheat)
				if providerCheats {
					checked, checker = cpuSeller(1, cheat), cpuSeller(2, nil)
				}
				m := checkedMesh(t, 1, 1, checked, checker)
				m.Gate.Stop()
				m.Gate.Config.CheckMemory = 1 << 10 // This holds one call's operands, but not the task's buffer.
				m.Gate.Start()
				c := m.FundedClient()
				time.Sleep(30 * time.Second)
				passProbation(t, c, checked)
				passProbation(t, c, checker)
				armed.Store(true)
				p, _ := meshtest.Adder(125, 4000)
				p.Data = append(p.Data, make([]float32, 1000)...)
				job := submit(t, c, client.Request{Module: p.Wasm(), MaxPrice: meshtest.Price, Verify: true})
				if !providerCheats { // The check waits for a third provider.
					until(t, c, job, wire.Settled)
					time.Sleep(10 * time.Second)
					checker = cpuSeller(2, nil)
					checker.Key, checker.Config.Provider = meshtest.NewKey(t), true
					checker.Config.Workers.Device = "cpu"
					m.Add(checker)
					time.Sleep(time.Second)
					passProbation(t, c, checker)
				}
				switch got := firstVerdict(t, c, job, 5*time.Minute); {
				case got.Provider != checked.Key.ID():
					t.Errorf("the task ran on the checker")
				case providerCheats &&
					(got.Result != record.CheckFailed || got.Fault != 1234 || got.Checker != checker.Key.ID()):
					t.Errorf("%+v", got)
				case providerCheats && awaitRuling(t, c, got.Lease, 3*time.Minute).Value.Ruling.Verdict != record.Upheld:
					t.Error("the finding was not upheld")
				case !providerCheats && (got.Result != record.CheckPassed || got.Checker != checker.Key.ID()):
					t.Errorf("%+v", got)
				}
				m.Verify()
			})
		})
	}
}

// A gateway whose own CPU is faulty accuses an honest provider. The other keepers dismiss the finding.
//
// Slow: it simulates a whole mesh.
func TestAppealDismissesAFalseFinding(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		honest := cpuSeller(1, nil)
		m := checkedMesh(t, 3, 1, honest)
		m.Gate.Tamper(meshtest.FlipBit(5).Start)
		c := m.FundedClient()
		orFatal(c.Deposit(t.Context(), m.Gate.Key.ID(), record.Credit, "gateway"))(t)
		r, _ := adding(1, 1000, 0)
		job := submit(t, c, r)
		price := first(until(t, c, job, wire.Rejected), wire.Settled).Price
		must(t, c.Cancel(t.Context(), job))
		finding := orFatal(c.Checks(t.Context(), job))(t).Verdicts[0]
		if v := awaitRuling(t, c, finding.Lease, 3*time.Minute).Value.Ruling.Verdict; v != record.Dismissed {
			t.Errorf("the finding was %v", v)
		}
		b, gate := balanceOf(t, c, honest.Key.ID()), balanceOf(t, c, m.Gate.Key.ID())
		if got := b.Earned + b.Held; got < price*96/100 || gate.Free+gate.Earned != record.Credit-got {
			t.Errorf("of a price of %v, the provider has %+v and the gateway %+v", price, b, gate)
		}
		// The provider's suspension ends with the finding.
		time.Sleep(time.Second)
		if q := orFatal(c.Offers(t.Context(), steps(1)))(t); len(q[0].Why) > 0 {
			t.Errorf("the provider is still suspended: %v", q[0].Why)
		}
		m.Verify()
	})
}

// A provider saves a wrong snapshot and vanishes. The finding goes to it, and not to the provider that resumed.
//
// Slow: it simulates a whole mesh.
func TestWrongSnapshotIsBlamedOnItsAuthor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cheat, honest := cpuSeller(1, meshtest.FlipBit(5)), cpuSeller(2, nil)
		cheat.Config.SaveEvery = time.Millisecond
		m := checkedMesh(t, 1, 1, cheat, honest)
		c := m.FundedClient()
		r, right := adding(20, 4000, time.Second)
		job := submit(t, c, r)
		time.Sleep(10 * time.Second)
		cheat.Crash()
		_, printed, checks := outcomeOf(t, c, job)
		want := []struct {
			node   *meshtest.Node
			result record.CheckResult
		}{{cheat, record.CheckFailed}, {honest, record.CheckTainted}, {honest, record.CheckPassed}}
		if len(checks) != len(want) || printed != right {
			t.Fatalf("printed %.4x after the checks %+v", printed, checks)
		}
		for i, w := range want {
			if c := checks[i]; c.Provider != w.node.Key.ID() || c.Result != w.result || (c.Refund > 0) != (w.node == cheat) {
				t.Errorf("check %d: %+v", i, c)
			}
		}
		m.Verify()
	})
}
