//go:build slow

package billingtest

import (
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
)

// An hour's job has 8 GiB of state on a 24 GB GPU, and the gateway checks with half of its 4 GiB. These sizes and the
// work are divided by 256: 14 s, 32 MiB, 94 MB and 8 MiB. At both scales the task is large and has about 13 intervals.
// The state consists mostly of zeros, so the test says nothing about the time of its upload.
//
// Slow: It hashes about 1 GB for each task.
func TestJobThatExceedsTheGatewayGetsAVerdict(t *testing.T) {
	const scale, stepWork = 256, 100 * time.Millisecond
	const steps = int(time.Hour / scale / stepWork)
	for name, wrongFrom := range map[string]int{"honest": 0, "wrong in the second half": steps / 2} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := schedule{kind: plain, gateway: small, checker: true, wrongFrom: wrongFrom}
				h := hardware{stepWork: stepWork, checkMemory: 4 << 30 / 2 / scale, deviceMemory: 24e9 / scale}
				w := newWorldOn(t, s, h)
				p, _ := meshtest.Adder(steps, 1)
				p.Pause, p.Padding = stepWork, 8<<30/scale
				_, err := w.tenant.Submit(t.Context(), client.Request{
					Module: p.Wasm(), MaxPrice: meshtest.Price, Needs: record.Needs{VRAM: h.deviceMemory},
				})
				w.must(err)
				w.after(stepTime, w.setAsks)
				w.runUntil(patience, func() bool {
					w.must(w.readLedger())
					leases := w.book.leases[w.book.probations:]
					return len(leases) > 0 && leases[0].check.Result != 0
				})
				l := w.book.leases[w.book.probations]
				isRight := l.check.Result == record.CheckPassed
				if s.cheats() {
					isRight = l.isRefunded()
				}
				if !isRight || l.provider != w.subject.Key.ID() || l.check.Checker != w.machines[theOther].Key.ID() {
					t.Errorf("the verdict is wrong or missing: %s", w.describe(l))
				}
				w.assertHonestProvidersHaveTheirPay()
				w.mesh.Verify()
			})
		})
	}
}
