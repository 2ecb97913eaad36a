package billingtest

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

var singleFaults = flag.Uint64("single-faults", 12, "number of schedules in TestAnsweredCallsSurviveOneFault")

// TestAnsweredCallsSurviveOneFault requires every call of a durable service to take effect exactly once.
func TestAnsweredCallsSurviveOneFault(t *testing.T) {
	counts := coverage{}
	for i := range *singleFaults {
		playSchedule(t, *firstSeed+i, newSingleFault(*firstSeed+i), counts)
	}
	if *showCounts {
		fmt.Print(counts)
	}
}

// newSingleFault returns the schedule of an honest durable service with one loss or planned stop.
func newSingleFault(seed uint64) schedule {
	d := dice{rand.New(rand.NewPCG(seed, 3))}
	s := schedule{
		kind: durable, gateway: fast, hasOneFault: true, absence: 2 * day, callersExit: !d.oneIn(5),
		snapshots: d.oneIn(2), sleeps: d.oneIn(8), largeRequests: d.oneIn(6), gatewayHosts: d.oneIn(4),
	}
	s.gatewaySells = s.gatewayHosts
	if d.oneIn(12) {
		s.isPreempted, s.sleeps, s.gatewayHosts, s.gatewaySells = true, false, false, false
		s.preemptionPause = time.Duration(d.IntN(2000)) * time.Millisecond
		return s
	}
	e := event{class: callEnd, n: 1 + d.IntN(2*steps), target: pick(d, theSubject, theSubject, theGateway)}
	if d.oneIn(2) {
		e.class, e.n = anyMessage, 1+d.IntN(pointsIn(anyMessage, durable))
	}
	if s.gatewayHosts {
		e.target = theGateway
	}
	e.action = pick(d, crash, crash, crash, switchOff, disconnect, fillDisk, freeCaches, cleanWhileOff)
	if (e.target == theSubject || s.gatewayHosts) && d.oneIn(4) {
		e.action = pick(d, pause, drain, closeWindow)
	}
	e.lasts = pick(d, time.Millisecond, 2*time.Second, longOutage)
	if e.target == theSubject && d.oneIn(3) {
		e.lasts = forGood
	}
	s.events = []event{e}
	return s
}

// pauseBefore returns the time before a durable service's call. The calls of one that is preempted cluster around the
// time at which the market allows that.
func (w *world) pauseBefore(call int) time.Duration {
	const firstOfCluster, untilPreemption = 3, 117 * time.Second
	switch {
	case !w.isPreempted || call == 0:
		return stepTime
	case call < firstOfCluster:
		return (untilPreemption + w.preemptionPause) / (firstOfCluster - 1)
	}
	return 3 * stepTime
}

// preempt runs a job that needs the subject's only slot.
func (w *world) preempt(ctx context.Context) error {
	err := meshtest.RunJob(ctx, w.tenant.Client, client.Request{
		Module: meshtest.Guest{}.Wasm(), Tier: record.Gold, Needs: record.Needs{Node: w.subject.Key.ID()},
		MaxPrice: meshtest.Price, MaxTotal: meshtest.Price, Expires: 10 * time.Minute,
	})
	for e, errRead := range w.tenant.Entries(ctx, wire.QueryRequest{Job: w.tenant.current.Load().Job}) {
		if errRead == nil && e.Value.Settle != nil && e.Value.Settle.Preempted {
			w.hasPreempted.Store(true)
		}
	}
	return err
}

// call makes one call as meshctl does. It waits out a gateway's full disk, which refuses a call before it runs.
func (w *world) call(ctx context.Context, j *job, request []byte) ([]byte, error) {
	isFull := func(f firing) bool { return f.action == fillDisk }
	for {
		reply, err := w.callOnce(ctx, j, request)
		if !w.hasOneFault || !isRefusedAsUnsaved(err) || !slices.ContainsFunc(w.firings(), isFull) ||
			!delay.Sleep(ctx, time.Second) {
			return reply, err
		}
	}
}

func (w *world) callOnce(ctx context.Context, j *job, request []byte) (reply []byte, err error) {
	c := w.tenant.Client
	if w.callersExit {
		c = w.mesh.Client(w.mesh.Tenant)
		defer c.Close()
	}
	call, err := c.StartCall(ctx, j.Job, request)
	for wire.Is(err, wire.Unavailable) && delay.Sleep(ctx, stepTime) {
		call, err = c.StartCall(ctx, j.Job, request)
	}
	if err == nil {
		reply, err = call.Wait()
	}
	w.reach(point{class: callEnd})
	if w.callersExit && err == nil {
		if err := c.EndCalls(ctx, j.Job); err != nil { // The call has run all the same.
			w.logf("tenant: exit: %v", err)
		}
	}
	w.reach(point{class: callEnd})
	return reply, err
}

func isRefusedAsUnsaved(err error) bool {
	e, ok := errors.AsType[*client.OrderError](err)
	return ok && strings.Contains(e.Why, "cannot be saved")
}
