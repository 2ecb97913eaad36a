// Package billingtest simulates real gateways, providers and ledgers under faults, and checks who ends up with the
// money.
//
// A seed fixes a schedule: the job, the machines, and what happens at which message or stored file. It does not fix the
// keys, the draws or the order of goroutines, so a failure may need -count to recur.
package billingtest

import (
	"flag"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

var (
	firstSeed   = flag.Uint64("first-seed", 1, "seed of the first schedule in TestSchedules")
	schedules   = flag.Uint64("schedules", 12, "number of schedules in TestSchedules")
	onlyDurable = flag.Bool("only-durable", false, "make the job of each schedule a durable service")
	showCounts  = flag.Bool("show-counts", false, "print how often each fault, verdict and exception has occurred")
	showAll     = flag.Bool("show-messages", false, "log every message and stored file")
)

// hangLimit is in real time, because heartbeats keep virtual time running for ever.
const hangLimit = 2 * time.Minute

func TestSchedules(t *testing.T) {
	counts := coverage{}
	for i := range *schedules {
		playSeed(t, *firstSeed+i, counts)
	}
	if *showCounts {
		fmt.Print(counts)
	}
}

func playSeed(t *testing.T, seed uint64, counts coverage) {
	playSchedule(t, seed, newSchedule(seed, *onlyDurable), counts)
}

func playSchedule(t *testing.T, seed uint64, s schedule, counts coverage) {
	t.Run(fmt.Sprint(seed), func(t *testing.T) {
		t.Logf("-first-seed %d -schedules 1 -single-faults 1 -only-durable=%v: %v", seed, s.kind == durable, s)
		defer time.AfterFunc(hangLimit, func() { panic(fmt.Sprintf("seed %d hangs: %v", seed, s)) }).Stop()
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, s)
			w.play()
			w.assertInvariants()
			counts.add(w)
		})
	})
}

const (
	day = 24 * time.Hour
	// patience is how long a mesh without faults gets to finish its jobs and checks. It is below the shortest suspension.
	patience = 20 * time.Minute
	// briefPatience lets a gateway try a whole task for a minute, and then ask for states.
	briefPatience = 80 * time.Second
	// returnWait is how long a restarted gateway may keep a service's lease open for a provider that has left for good.
	returnWait = time.Hour
)

// play runs the schedule, and then lets every deadline pass that something still waits for.
func (w *world) play() {
	w.arm(true)
	w.startTenant()
	if w.sleeps || w.isPreempted {
		w.runUntil(nap, func() bool { return w.tenant.busy.Load() == 0 })
	}
	w.runUntil(briefPatience, w.isAtRest)
	for range w.events {
		if w.reach(point{class: afterwards}).fired {
			w.runFor(time.Second)
		}
	}
	w.runUntil(briefPatience, func() bool { return w.outages == 0 && (w.isAtRest() || len(w.returns) > 0) })
	w.arm(false)
	w.runUntil(patience, func() bool { return w.outages == 0 })
	if len(w.returns) > 0 {
		w.runUntil(patience, func() bool { return w.isAtRest() || !w.book.awaitsVerdict() })
		w.passAbsence()
	}
	w.runUntil(patience, w.isAtRest)
	w.assertNoHonestProviderIsSuspended()
	for _, span := range []time.Duration{31 * day, 8 * day} {
		if !w.isQuiet() || w.book.hasOpenDispute() {
			w.skip(span)
			w.claimDefaults()
			w.runUntil(patience, w.isQuiet)
		}
	}
	if w.kind == served {
		w.runUntil(returnWait, w.isQuiet)
	}
	w.stopTenant()
}

// passAbsence lets the days pass for which a provider is away, and then brings it back.
func (w *world) passAbsence() {
	w.skip(w.absence)
	w.claimDefaults()
	w.runFor(2 * time.Second)
	for _, undo := range w.returns {
		undo()
	}
	w.returns = nil
	w.book.changed = time.Now()
}

// isAtRest reports whether the mesh is quiet, or has for a while had only draws that may rightly wait for days. A wrong
// guess hides no fault in pay, because the invariants are asserted after all deadlines.
func (w *world) isAtRest() bool {
	if w.isQuiet() {
		return true
	}
	isActive := func(l *lease) bool { return !l.ended || l.awaitsVerdict() && !w.mayWaitForDays(l) }
	return w.book.awaitsVerdict() && time.Since(w.book.changed) > longOutage &&
		!slices.ContainsFunc(w.book.leases, isActive)
}

func (w *world) mayWaitForDays(l *lease) bool {
	if w.gateway == slow && time.Since(w.book.changed) < time.Minute {
		return false
	}
	withholds := l.provider == w.subject.Key.ID() && w.withholds != nothing
	return !l.delivered && (withholds || w.isKeptFromDelivering(l)) || w.awaitsItsOnlyChecker(l)
}
