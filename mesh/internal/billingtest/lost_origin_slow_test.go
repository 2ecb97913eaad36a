//go:build slow

package billingtest

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
)

// An honest provider resumes from a cheat's snapshot. The gateway that checks it does not know that snapshot, like a
// standby that has taken over.
//
// Slow: It simulates a whole mesh.
func TestLeaseWithAnUnknownOriginIsNotBlamedForIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, schedule{
			kind: resumed, snapshots: true, gateway: slow, wrongFrom: 1,
			events: []event{{class: subjectStep, n: steps / 2, target: theSubject, action: crash, lasts: forGood}},
		})
		other := w.machines[theOther]
		other.Stop()
		other.Config.SaveEvery = time.Hour // It could reproduce its states from snapshots of its own.
		other.Start()
		w.forgetOriginsAfterLease(1)
		w.play()
		w.assertInvariants()
		if l := w.book.leases[1]; l.workBefore() == 0 || l.check.Result != record.CheckTainted {
			t.Errorf("the resumed lease is not tainted: %s", w.describe(l))
		}
	})
}

// forgetOriginsAfterLease restarts the gateway without its dossiers, once the lease with that index has ended.
func (w *world) forgetOriginsAfterLease(index int) {
	if w.readLedger() != nil || len(w.book.leases) <= index || !w.book.leases[index].ended {
		w.after(time.Second, func() { w.forgetOriginsAfterLease(index) })
		return
	}
	gateway := w.machines[theGateway]
	gateway.Stop()
	dossiers, err := filepath.Glob(filepath.Join(gateway.Config.Dir, "*", "dossiers"))
	if err != nil || len(dossiers) != 1 {
		w.t.Fatalf("the gateway has its dossiers in %q: %v", dossiers, err)
	}
	w.must(os.RemoveAll(dossiers[0]))
	gateway.Start()
}
