package billingtest

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

// playScenario plays a schedule without random events, and passes its first lease to a test.
func playScenario(t *testing.T, s schedule, test func(w *world, first *lease)) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, s)
		w.play()
		w.assertInvariants()
		test(w, w.book.leases[w.book.probations])
	})
}

func (w *world) wantVerdict(l *lease, result record.CheckResult, within time.Duration) {
	w.t.Helper()
	if took := (l.checkedAt - l.settledAt).Duration(); l.check.Result != result || took > within {
		w.t.Errorf("want %v within %v, got after %v: %s", result, within, took, w.describe(l))
	}
}

func TestTaskThatExceedsTheGatewayGoesToAnyCapableMachine(t *testing.T) {
	const passed, failed, skipped = record.CheckPassed, record.CheckFailed, record.CheckSkipped
	for name, tc := range map[string]struct {
		setting
		want record.CheckResult
	}{
		"a dearer checker":      {setting{asks: dearerAsks, checker: true, wrongFrom: 1}, failed},
		"a newcomer":            {setting{asks: defaultAsks}, passed},
		"the gateway's device":  {setting{otherIsSmall: true, gatewaySells: true, wrongFrom: 1}, failed},
		"nobody has the memory": {setting{otherIsSmall: true}, skipped},
		"no second owner":       {setting{oneOwner: true}, skipped},
	} {
		t.Run(name, func(t *testing.T) {
			tc.kind, tc.gateway = plain, small
			playScenario(t, schedule{setting: tc.setting}, func(w *world, l *lease) { w.wantVerdict(l, tc.want, 2*time.Minute) })
		})
	}
}

func TestProbationEndsWithoutAChecker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, schedule{kind: plain, gateway: small, oneOwner: true})
		w.stake(w.subject)
		run := func(shards uint32) {
			r, _ := w.request(1)
			r.Shards, r.Needs.Node = shards, w.subject.Key.ID()
			w.must(meshtest.RunJob(t.Context(), w.tenant.Client, r))
			w.runUntil(patience, w.isQuiet)
		}
		run(record.ProbationChecks)
		run(record.ProbationChecks)
		drawn := 0
		for _, l := range w.book.leases {
			if l.drawn {
				drawn++
			}
		}
		// One task in 50 is drawn after the probation.
		if drawn < record.ProbationChecks || drawn == len(w.book.leases) {
			t.Errorf("%d of %d tasks were drawn", drawn, len(w.book.leases))
		}
	})
}

// The subject's task is too large for all others, so that only its states can end the wait.
func TestDrainingProviderDelivers(t *testing.T) {
	playScenario(t, schedule{
		kind: plain, gateway: small, oneOwner: true, large: true,
		events: []event{{class: subjectStep, n: 1, target: theSubject, action: drain, lasts: forDays}},
	}, func(w *world, l *lease) { w.wantVerdict(l, record.CheckSkipped, 2*time.Minute) })
}

func TestServiceIsPaidInAnyOrderOfShuttingDown(t *testing.T) {
	for _, order := range [][]role{{theGateway, theSubject}, {theSubject, theGateway}} {
		s := schedule{kind: served, gateway: fast}
		for _, r := range order {
			s.events = append(s.events, event{class: subjectStep, n: steps / 2, target: r, action: switchOff, lasts: longOutage})
		}
		playScenario(t, s, func(w *world, l *lease) {
			if l.receipt.Usage.Work < (steps/2-1)*w.stepWork || l.paid == 0 || l.check.Result != record.CheckPassed {
				w.t.Errorf("in the order %v: %s", order, w.describe(l))
			}
		})
	}
}

// The other provider is back at once, but nobody calls the service before its own provider has returned.
func TestServiceIsPaidIfItsProviderStartsLongAfterTheGateway(t *testing.T) {
	playScenario(t, schedule{
		kind: served, gateway: fast,
		events: []event{
			{class: subjectStep, n: steps, target: theGateway, action: switchOff, lasts: time.Minute},
			{class: subjectStep, n: steps, target: theSubject, action: switchOff, lasts: 10 * time.Minute},
		},
	}, func(w *world, l *lease) {
		if l.receipt.Usage.Work < (steps-1)*w.stepWork || l.paid == 0 || l.check.Result != record.CheckPassed {
			w.t.Errorf("the responses are not paid: %s", w.describe(l))
		}
	})
}

func TestPoolIsCheckedAfterItsGatewayHasCrashed(t *testing.T) {
	playScenario(t, schedule{
		kind: pooled, gateway: fast,
		events: []event{{class: subjectStep, n: steps / 2, target: theGateway, action: crash, lasts: time.Second}},
	}, func(w *world, l *lease) { w.wantVerdict(l, record.CheckPassed, time.Minute) })
}

// The first provider is interrupted, and is refuted while the second is running from its snapshot. The job has no retry
// to spare for the restart.
func TestTaskStartsAgainOnceItsSnapshotIsRefuted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const longTask = 20 * steps
		w := newWorld(t, schedule{
			kind: resumed, gateway: fast, snapshots: true, wrongFrom: 1,
			events: []event{{class: subjectStep, n: steps, target: theSubject, action: crash, lasts: forGood}},
		})
		r, right := w.request(longTask)
		r.Retries, r.Limits.Wall = 1, uint64(time.Hour.Milliseconds())
		w.arm(true)
		w.inBackground("run", func(ctx context.Context) error {
			_, err := w.runJob(ctx, r, right)
			return err
		})
		if !w.runUntil(patience, w.isQuiet) || len(w.book.leases) != 3 {
			t.Fatalf("the job has had %d leases, want 3", len(w.book.leases))
		}
		stopped, last := w.book.leases[1], w.book.leases[2]
		if !stopped.receipt.Interim() || stopped.workBefore() == 0 || stopped.paid == 0 || stopped.isRefunded() {
			t.Errorf("the second lease is not stopped and paid: %s", w.describe(stopped))
		}
		if stopped.check.Result != record.CheckPassed {
			t.Errorf("the check of the second lease has repeated the refuted work: %s", w.describe(stopped))
		}
		if j := w.tenant.jobs[0]; last.workBefore() > 0 || !j.isRead || j.isWrong {
			t.Errorf("the third lease has no right result: %s", w.describe(last))
		}
	})
}

// A rank is lost, and is refuted while the others go on with the sums that it has spoilt.
func TestPoolEndsOnceARankIsRefuted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const longTask = 20 * steps
		w := newWorld(t, schedule{
			kind: pooled, gateway: fast, snapshots: true, wrongFrom: 1,
			events: []event{{class: subjectStep, n: steps, target: theSubject, action: crash, lasts: forGood}},
		})
		r, right := w.request(longTask)
		r.Limits.Wall = uint64(time.Hour.Milliseconds())
		w.arm(true)
		w.inBackground("run", func(ctx context.Context) error {
			_, err := w.runJob(ctx, r, right)
			return err
		})
		if !w.runUntil(patience, w.isQuiet) {
			t.Fatal("the job does not end")
		}
		for _, l := range w.book.leases {
			if l.receipt.End == record.Exited || l.isRefunded() == w.isHonest(l.provider) {
				t.Errorf("a rank has run to its end, or has the wrong pay: %s", w.describe(l))
			}
		}
		job := w.tenant.jobs[0].Job
		for info, err := range w.tenant.Jobs(t.Context(), wire.JobsRequest{Prefix: job.String()}) {
			if err != nil || info.Err == nil || info.Err.Code != wire.Unverified {
				t.Errorf("the job has ended with %v, %v", info.Err, err)
			}
		}
	})
}

func TestSmallMeshSchedules(t *testing.T) {
	const seeds = 6
	for i := range uint64(seeds) {
		playSeed(t, firstSmallMeshSeed+i, coverage{})
	}
}
