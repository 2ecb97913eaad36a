package node_test

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
	"idlemesh/sandbox/frame"
	"idlemesh/sandbox/trace"
	"idlemesh/sandbox/worker"
)

// additionTime is what an Adder's kernel call takes on the reference GPU of an evidenceMesh, and on its provider.
const additionTime = 10 * time.Millisecond

// An evidenceMesh has one provider, and a gateway that is 200 times as slow.
type evidenceMesh struct {
	*meshtest.Mesh
	t       *testing.T
	c       *client.Client
	seller  *meshtest.Node
	gateway meshtest.SlowCPU
}

func newEvidenceMesh(t *testing.T, cheat meshtest.Cheat) *evidenceMesh {
	m := &evidenceMesh{t: t, seller: cpuSeller(0, cheat)}
	m.gateway.Each = 200 * additionTime
	m.seller.Config.Workers.Device = "cpu"
	m.seller.Config.SaveEvery = 100 * time.Microsecond // In virtual time, only an Adder's little fuel counts as work.
	m.Mesh = meshtest.NewLayout(t, meshtest.Layout{Keepers: 1, Gateways: 1, Params: func(p *record.Params) {
		const bytesPerAddition = 768
		d := record.ParamsAt(record.LatestLevel)
		p.Fee, p.Newcomers, p.Bandwidth = d.Fee, d.Newcomers, bytesPerAddition*uint64(time.Second/additionTime)
	}}, m.seller)
	m.Gate.Tamper(m.gateway.Start)
	m.c = m.FundedClient()
	return m
}

// settle runs a program until its task is settled, and returns the job with its price.
func (m *evidenceMesh) settle(p meshtest.Program) (record.Ref, record.Amount) {
	m.t.Helper()
	p.Pause = additionTime // A recomputation leaves it out.
	r := client.Request{Module: p.Wasm(), MaxPrice: meshtest.Price, MaxTotal: meshtest.Price}
	r.Limits.Wall = uint64(time.Hour.Milliseconds())
	job := submit(m.t, m.c, r)
	return job, first(until(m.t, m.c, job, wire.Settled), wire.Settled).Price
}

// firstVerdict returns the first verdict on a job.
func firstVerdict(t *testing.T, c *client.Client, job record.Ref, within time.Duration) client.CheckReport {
	t.Helper()
	deadline := time.Now().Add(within)
	for pause := time.Second; time.Now().Before(deadline); pause = min(2*pause, within/20) {
		time.Sleep(pause)
		if list := orFatal(c.Checks(t.Context(), job))(t).Verdicts; len(list) > 0 {
			return list[0]
		}
	}
	t.Fatalf("no verdict within %v", within)
	return client.CheckReport{}
}

// beyondFirstMinute is a step that the gateway does not reach when it tries the whole task.
const beyondFirstMinute = 40

func everyTenthStep() meshtest.Cheat {
	return meshtest.WrongWhere(func(sum int) bool { return sum > beyondFirstMinute && sum%10 == 0 })
}

// The gateway does not reach the place of the first commitment in the minute for which it tries the whole task.
func TestRunWithoutCommitmentsIsOneInterval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newEvidenceMesh(t, meshtest.Call.Honest)
		m.gateway.Each *= 10
		omit := func(t *sandbox.Tracing) { t.Commit = false }
		m.seller.Tamper(meshtest.Forger{Trace: omit}.Around(worker.InProcess))
		p, _ := meshtest.Adder(300, 1)
		job, price := m.settle(p)
		if v := firstVerdict(t, m.c, job, 10*time.Minute); v.Result != record.CheckFailed || v.Refund != price {
			t.Errorf("the check of a task of %v: %+v", price, v)
		}
	})
}

func TestTaskIsRepeatedWholeWhileItsProviderIsAway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newEvidenceMesh(t, meshtest.Call.Honest)
		p, _ := meshtest.Adder(100, 1)
		job, _ := m.settle(p)
		m.seller.Stop()
		if v := firstVerdict(t, m.c, job, 10*time.Minute); v.Result != record.CheckPassed || v.Parts != 0 {
			t.Errorf("the verdict is %+v", v)
		}
	})
}

// The provider is away when the gateway asks for its states, and has restarted when it returns. The gateway then gives
// up its run of the whole task.
func TestPayIsHeldUntilTheEvidenceArrives(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newEvidenceMesh(t, meshtest.Call.Honest)
		m.gateway.Each *= 4
		p, _ := meshtest.Adder(100, 1)
		job, price := m.settle(p)
		m.seller.Stop()
		time.Sleep(5 * time.Minute)
		verdicts := orFatal(m.c.Checks(t.Context(), job))(t).Verdicts
		if b := balanceOf(t, m.c, m.seller.Key.ID()); len(verdicts) > 0 || b.Earned > 0 || b.Held < price/2 {
			t.Fatalf("while the provider is away, it has %+v of %v, and the verdicts are %+v", b, price, verdicts)
		}
		m.seller.Start()
		v := firstVerdict(t, m.c, job, 10*time.Minute)
		b := balanceOf(t, m.c, m.seller.Key.ID())
		if v.Result != record.CheckPassed || v.Parts == 0 || b.Earned == 0 {
			t.Errorf("after its return, the provider has %+v, and the verdict is %+v", b, v)
		}
		m.Verify()
	})
}

// A worker that has to be killed has reported its trace before.
func TestWorkOfAKilledWorkerIsPaid(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := cpuSeller(1, nil)
		p.Config.Workers.Start = meshtest.Forger{Hangs: true}.Around(worker.InProcess)
		m := checkedMesh(t, 1, 1, p)
		c := m.FundedClient()
		r, _ := adding(100, 100, time.Second)
		r.Limits.Wall = 5500
		job := submit(t, c, r)
		settled := first(until(t, c, job, wire.Settled), wire.Settled)
		v := firstVerdict(t, c, job, time.Minute)
		if settled.Receipt.Value.End != record.TimedOut || settled.Price == 0 || v.Result != record.CheckPassed {
			t.Errorf("%v was paid for %+v, whose verdict is %+v", settled.Price, settled.Receipt.Value, v)
		}
	})
}

// forgeries returns lies about a run whose results are wrong, by name.
func forgeries() map[string]func(*sandbox.Result) {
	traced := func(change func(*sandbox.Result)) func(*sandbox.Result) {
		return func(r *sandbox.Result) {
			if r.Trace != nil {
				change(r)
			}
		}
	}
	return map[string]func(*sandbox.Result){
		"a limit":      func(r *sandbox.Result) { r.End = sandbox.OverLimit },
		"a trap":       func(r *sandbox.Result) { r.End = sandbox.Trapped },
		"an exit code": func(r *sandbox.Result) { r.Exit = 1 },
		"more work":    func(r *sandbox.Result) { r.Usage.Work += 50e6 },
		"more fuel":    func(r *sandbox.Result) { r.Usage.Fuel += 50e6 },
		"no trace":     func(r *sandbox.Result) { r.Trace = nil },
		"a shortage":   traced(func(r *sandbox.Result) { r.Trace.Constrained = true }),
		"a tolerance":  traced(func(r *sandbox.Result) { r.Trace.Tolerant = true }),
		"a cut":        traced(func(r *sandbox.Result) { r.Trace.Cut = true }),
		"no steps":     traced(func(r *sandbox.Result) { *r.Trace = trace.State{Cut: r.Trace.Cut} }),
	}
}

// testForgeries tries each lie alone, and the pairs that the callback selects.
func testForgeries(t *testing.T, selects func(a, b string) bool) {
	lies := forgeries()
	names := slices.Sorted(maps.Keys(lies))
	for i, a := range names {
		for _, b := range names[i:] {
			if a != b && !selects(a, b) {
				continue
			}
			t.Run(fmt.Sprint(a, " and ", b), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { testLies(t, lies[a], lies[b]) })
			})
		}
	}
}

func testLies(t *testing.T, lies ...func(*sandbox.Result)) {
	m := newEvidenceMesh(t, meshtest.Call.Honest)
	m.Gate.Tamper(worker.InProcess)
	forger := meshtest.Forger{Result: func(r *sandbox.Result) {
		for _, lie := range lies {
			lie(r)
		}
	}}
	m.seller.Tamper(forger.Around(meshtest.WrongAt(1).Start))
	time.Sleep(time.Second) // The client has yet to learn that the gateway has restarted.
	before := balanceOf(t, m.c, m.c.ID()).Free
	p, _ := meshtest.Adder(20, 1)
	p.Pause = additionTime
	job := submit(t, m.c, client.Request{Module: p.Wasm(), MaxPrice: meshtest.Price})
	until(t, m.c, job, wire.Leased)
	time.Sleep(20 * time.Second)
	must(t, m.c.Cancel(t.Context(), job))
	watchToEnd(t, m.c, job)
	if after := balanceOf(t, m.c, m.c.ID()).Free; after != before {
		t.Errorf("the tenant has paid %v", before-after)
	}
	m.Verify()
}

func TestRequestsThatTheProviderAddsAreRefunded(t *testing.T) {
	for name, forge := range map[string]func(frame.Request) frame.Request{
		"unsigned":        func(q frame.Request) frame.Request { return frame.Request{Bytes: q.Bytes} },
		"repeated":        func(q frame.Request) frame.Request { return q },
		"another request": func(q frame.Request) frame.Request { return frame.Request{Signature: q.Signature} },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := cpuSeller(1, nil)
				m := checkedMesh(t, 1, 1, p)
				p.Tamper(meshtest.Forger{Request: forge}.Around(worker.InProcess))
				s := startService(t, m, m.FundedClient(), 0, 1)
				s.call([]byte("the only one"))
				time.Sleep(time.Second)
				must(t, s.c.Cancel(t.Context(), s.job))
				if v := firstVerdict(t, s.c, s.job, time.Minute); v.Result != record.CheckFailed || v.Refund == 0 {
					t.Errorf("the verdict is %+v", v)
				}
				m.Verify()
			})
		})
	}
}
