//go:build slow

package billingtest

import (
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/provider/policy"
)

// Each Sunday, a drawn task ends so late that its provider cannot deliver before the window closes. On Monday the
// tenant orders a check, challenges the payout and erases the job. The provider is switched off in every other week.
//
// The calendar has its true scale, and each task has 12 s of work. The mesh runs for a few minutes on Saturday, around
// Sunday's midnight and on Wednesday, and is off in between.
//
// Slow: It starts a mesh 30 times.
func TestWeekendProviderLosesNothingInTenWeeks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, schedule{kind: plain, gateway: slow, large: true, snapshots: true, audited: true})
		w.subject.usual.Windows = []policy.Weekly{{Days: [7]bool{time.Saturday: true, time.Sunday: true}, Until: 24 * 60}}
		w.arm(true)
		for week := range 10 {
			monday := w.began.Add(time.Duration(2+7*week) * day) // Virtual time begins with a Saturday.
			l := w.sellJustBefore(monday)
			if week%2 == 1 {
				w.begin(w.subject, switchOff)
			}
			for _, a := range []action{orderCheck, challenge, erase} {
				w.command(a)
				w.runFor(briefPatience / 2)
			}
			w.must(w.readLedger())
			w.skip(2 * day)
			w.claimDefaults()
			w.must(w.readLedger())
			if !l.awaitsVerdict() || l.delivered {
				t.Fatalf("on Wednesday of week %d, the draw is not undelivered: %s", week, w.describe(l))
			}
			w.subject.inForce = nil
			w.skip(3 * day)
			if !w.runUntil(patience, w.isQuiet) || l.check.Result != record.CheckPassed {
				t.Fatalf("on Saturday of week %d: %s", week+1, w.describe(l))
			}
			w.assertNoHonestProviderIsSuspended()
		}
		w.skip(40 * day)
		w.claimDefaults()
		id := w.subject.Key.ID()
		_, err := w.tenant.Append(t.Context(),
			record.Entry{Kind: record.TypeVest, Idem: record.Ref{1}, Vest: &record.Vest{Of: id}})
		if b := w.balance(id); b.Held > 0 || b.Earned == 0 {
			t.Errorf("in the end, the provider has %+v: %v", b, err)
		}
		w.assertInvariants()
	})
}

// sellJustBefore has the subject run a job in the last seconds of its window, in which it reproduces no state.
func (w *world) sellJustBefore(closing time.Time) *lease {
	w.skip(time.Until(closing) - 20*time.Second)
	w.mu.Lock()
	w.lasting[site{w.subject, "recompute"}] = lastingFault{silence, closing}
	w.mu.Unlock()
	r, right := w.request(steps)
	r.Needs.Node, r.Limits.Wall = w.subject.Key.ID(), 5000
	_, err := w.runJob(w.t.Context(), r, right)
	w.must(err)
	w.runFor(time.Until(closing))
	w.must(w.readLedger())
	return w.book.leases[len(w.book.leases)-1]
}
