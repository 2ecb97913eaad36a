//go:build slow

package node_test

import (
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
	"idlemesh/sandbox/worker"
)

// Slow: It starts a mesh for each of 55 pairs.
func TestNoPairOfLiesIsPaid(t *testing.T) { testForgeries(t, func(_, _ string) bool { return true }) }

// This is an hour of training with 1 GiB of state, with all sizes and times divided by 170: 21 s and 6 MiB, in a
// store of 60 MiB for 10 GiB. Both have about 105 intervals. The uplink's 20 Mbit/s and the gateway's slowness stay as
// they are.
//
// Slow: It hashes 0.7 GB for each task, and sends snapshots through the simulated network.
func TestHourOfTrainingGetsAVerdict(t *testing.T) {
	const scale, steps = 170, 2100
	for name, tc := range map[string]struct {
		cheat meshtest.Cheat
		want  record.CheckResult
	}{
		"honest":            {meshtest.Call.Honest, record.CheckPassed},
		"every tenth step":  {everyTenthStep(), record.CheckFailed},
		"the final weights": {meshtest.WrongAt(steps), record.CheckFailed},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := newEvidenceMesh(t, tc.cheat)
				m.Gate.LimitStore(10 << 30 / scale)
				limitUplink(m.Mesh, m.seller, 20e6/8)
				p, _ := meshtest.Adder(steps, 1)
				for len(p.Data) < 1<<30/scale/2/4 { // The module's memory and the device each hold half of the state.
					p.Data = append(p.Data, rand.Float32())
				}
				job, price := m.settle(p)
				settled := time.Now()
				v := firstVerdict(t, m.c, job, 10*time.Minute)
				t.Logf("%v on %d parts within %v; the gateway has repeated %d steps",
					v.Result, v.Parts, time.Since(settled), m.gateway.Calls.Load())
				if v.Result != tc.want || v.Parts == 0 || tc.want.Refunds() != (v.Refund == price) {
					t.Errorf("the check of a task of %v: %+v", price, v)
				}
				m.Verify()
			})
		})
	}
}

// A provider computes wrongly from its first call, and tells one or two lies about the run. It is paid nothing.
//
// Slow: its simulation of a whole mesh takes about a second or more.
func TestNoLieAboutAWrongRunIsPaid(t *testing.T) {
	testForgeries(t, func(a, b string) bool { return a == "a limit" && (b == "no trace" || b == "a shortage") })
}

// Each task has 30 intervals of 10 steps. The gateway begins 31 steps in its first minute, and then examines up to 3
// intervals.
//
// Slow: its simulation of a whole mesh takes about a second or more.
func TestSlowGatewayChecksIntervals(t *testing.T) {
	const steps, unreproducible = 300, "a fault that the provider cannot reproduce"
	ended := false
	onlyOnce := meshtest.WrongWhere(func(sum int) bool {
		ended = ended || sum == steps
		return !ended && sum > beyondFirstMinute
	})
	for name, tc := range map[string]struct {
		cheat meshtest.Cheat
		want  record.CheckResult
	}{
		"honest":            {meshtest.Call.Honest, record.CheckPassed},
		"every tenth step":  {everyTenthStep(), record.CheckFailed},
		"the final weights": {meshtest.WrongAt(steps), record.CheckFailed},
		unreproducible:      {onlyOnce, record.CheckFailed},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := newEvidenceMesh(t, tc.cheat)
				p, _ := meshtest.Adder(steps, 1)
				job, price := m.settle(p)
				v := firstVerdict(t, m.c, job, 10*time.Minute)
				if v.Result != tc.want || price == 0 || tc.want.Refunds() != (v.Refund == price) {
					t.Errorf("the check of a task of %v: %+v", price, v)
				}
				calls := m.gateway.Calls.Load()
				if calls > 31+3*10 || v.Parts == 0 && name != unreproducible {
					t.Errorf("the gateway has repeated %d steps, in %d parts", calls, v.Parts)
				}
				m.Verify()
			})
		})
	}
}

// The gateway computes 31 of the service's 50 requests in its minute, and then meters them all. Each request also
// runs an own kernel, whose reports the meter takes from the trace.
//
// Slow: its simulation of a whole mesh takes about a second or more.
func TestWholeBillOfAServiceIsChecked(t *testing.T) {
	for name, tc := range map[string]struct {
		lie  func(*sandbox.Result)
		want record.CheckResult
	}{
		"honest":      {func(*sandbox.Result) {}, record.CheckPassed},
		"more work":   {func(r *sandbox.Result) { r.Usage.Work += 5 * uint64(additionTime) }, record.CheckFailed},
		"a tolerance": {func(r *sandbox.Result) { r.Trace.Tolerant = true }, record.CheckFailed},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := newEvidenceMesh(t, meshtest.Call.Honest)
				m.seller.Tamper(meshtest.Forger{Result: tc.lie}.Around(worker.InProcess))
				p, _ := meshtest.Countdown(0)
				p.Serves = true
				job := submit(t, m.c, client.Request{Module: p.Wasm(), Service: true, MaxPrice: meshtest.Price})
				until(t, m.c, job, wire.Leased)
				time.Sleep(time.Second)
				for range 50 {
					orFatal(m.c.Call(t.Context(), job, nil))(t)
				}
				must(t, m.c.Cancel(t.Context(), job))
				v, calls := firstVerdict(t, m.c, job, 10*time.Minute), m.gateway.Calls.Load()
				if v.Result != tc.want || tc.want.Refunds() && (calls >= 50 || v.Refund == 0) {
					t.Errorf("after %d kernel calls, the verdict is %+v", calls, v)
				}
			})
		})
	}
}

// The check of the second provider's result also repeats the work of the first, which has crashed.
//
// Slow: it simulates a whole mesh.
func TestResumedRunIsCheckedInIntervals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newEvidenceMesh(t, meshtest.Call.Honest)
		p, _ := meshtest.Adder(300, 1)
		p.Pause = 10 * additionTime
		job := submit(t, m.c, client.Request{Module: p.Wasm(), MaxPrice: meshtest.Price, Retries: 1})
		until(t, m.c, job, wire.Leased)
		second := cpuSeller(0, nil)
		second.Key, second.Config.Provider, second.Config.Workers.Device = meshtest.NewKey(t), true, "cpu"
		time.Sleep(25 * time.Second)
		m.seller.Crash()
		firstVerdict(t, m.c, job, 20*time.Minute) // A SlowCPU slows one run at a time, so the lost lease goes first.
		m.gateway.Calls.Store(0)
		m.Add(second)
		r := first(until(t, m.c, job, wire.Settled), wire.Settled).Receipt.Value
		time.Sleep(10 * time.Minute)
		all := orFatal(m.c.Checks(t.Context(), job))(t).Verdicts
		v := all[len(all)-1]
		if v.Result != record.CheckPassed || v.Parts == 0 || r.Before == nil || m.gateway.Calls.Load() < 200 {
			t.Errorf("a run that resumed from %+v has the verdict %+v", r.Before, v)
		}
		m.Verify()
	})
}
