package billingtest

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/meshtest"
)

// A world is the mesh of one schedule. Only the test's goroutine starts and stops its machines.
type world struct {
	schedule
	injector
	t        *testing.T
	began    time.Time
	mesh     *meshtest.Mesh
	machines map[role]*machine
	subject  *machine
	stepWork record.Work
	hasBegun atomic.Bool // the probations are over
	tenant   tenant
	// The hasPreempted field is set once a job has run in the slot of a durable service.
	hasPreempted atomic.Bool

	operator identity.Key   // of every provider; its messages meet no faults
	observer *client.Client // has that key
	book     book
	excused  []string // see excuseAs
	// The interruptions are the moments in which skip has switched the machines off.
	interruptions []record.Window

	todo    chan func() // work for the test's goroutine
	outages int         // brief actions that are in force
	returns []func()    // these end the actions that last for days
}

func (w *world) logf(format string, args ...any) {
	w.t.Logf("%v: %s", time.Since(w.began), fmt.Sprintf(format, args...))
}

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) machineOf(id record.NodeID) *machine {
	for _, m := range w.machines {
		if m.Key.ID() == id {
			return m
		}
	}
	return nil
}

func (w *world) after(d time.Duration, f func()) { time.AfterFunc(d, func() { w.todo <- f }) }

func (w *world) runFor(d time.Duration) {
	for over := time.After(d); ; {
		select {
		case f := <-w.todo:
			f()
		case <-over:
			return
		}
	}
}

// runUntil reports whether a condition has come true within a time limit.
func (w *world) runUntil(limit time.Duration, done func() bool) bool {
	for begin := time.Now(); len(w.todo) > 0 || !done(); w.runFor(time.Second + time.Since(begin)/8) {
		if time.Since(begin) > limit {
			return false
		}
	}
	return true
}

// isQuiet reports whether the tenant has finished, every job has ended, and every draw has its verdict.
func (w *world) isQuiet() bool {
	isIdle := w.tenant.busy.Load() == 0
	return w.readLedger() == nil && isIdle && len(w.book.openJobs) == 0 && !w.book.awaitsVerdict()
}

// skip lets time pass with all machines off, because their heartbeats would cost seconds of CPU time for each day.
func (w *world) skip(d time.Duration) {
	begin := record.At(time.Now())
	w.stopTenant()
	w.tenant.Close()
	w.observer.Close()
	order := []role{theSpare, theOther, theSubject, theGateway, theKeeper}
	for _, r := range order {
		if m := w.machines[r]; m != nil {
			m.isOff = true
			m.Stop()
		}
	}
	w.interruptions = append(w.interruptions, record.Window{From: begin, Until: record.At(time.Now()) + 1})
	time.Sleep(d)
	w.logf("the mesh starts again")
	w.dial()
	for _, r := range slices.Backward(order) {
		if m := w.machines[r]; m != nil {
			w.enforce(m)
		}
	}
	w.runFor(time.Second)
}

func (w *world) dial() {
	w.observer = w.mesh.Client(w.operator, w.mesh.Sellers...)
	w.tenant.Client = w.mesh.Client(w.mesh.Tenant)
	w.tenant.ctx, w.tenant.cancel = context.WithCancel(w.t.Context())
}
