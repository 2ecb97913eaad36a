package billingtest

import (
	"context"
	"encoding/binary"
	"errors"
	"math"
	"slices"
	"testing"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox/trace"
)

// A callHistory is what the tenant of a durable service has seen.
type callHistory struct {
	sent, answered int
	hasFailed      bool // a call has returned an error, so the tenant knows that the order may have a gap
}

// nap is long enough for a service to save its calls and to fall asleep.
const nap = wire.SleepAfter + 20*time.Second

// serviceTime returns a durable service's time limit. It leaves time for the calls after a loss.
func (w *world) serviceTime() time.Duration {
	switch {
	case w.hasOneFault:
		return 2 * nap
	case w.sleeps:
		return nap + 3*longOutage
	}
	return 3 * longOutage
}

// callInOrder calls a durable service, whose reply to its nth call starts with the number n. It then stops the service,
// unless its result is wanted.
func (w *world) callInOrder(ctx context.Context, j *job) {
	h, count := &j.calls, 0
	for i := 0; i < steps && delay.Sleep(ctx, w.pauseBefore(i)); i++ {
		if w.sleeps && i == steps/2 && !delay.Sleep(ctx, nap) {
			return
		}
		request := []byte{byte(i)}
		if w.largeRequests && i%4 == 1 {
			request = slices.Repeat(request, trace.MaxInline+1)
		}
		h.sent++
		sums, err := w.call(ctx, j, request)
		if err != nil {
			w.logf("tenant: call %d: %v", i+1, err)
			w.assertCallMayFail(j, err)
			h.hasFailed = true
			continue
		}
		if i == 0 && w.isPreempted {
			w.inBackground("preempt", w.preempt)
		}
		h.answered++
		count++
		got := math.Float32frombits(binary.LittleEndian.Uint32(sums))
		isRight := slices.Equal(sums[:4], sums[4:8]) && (got == float32(count) || h.hasFailed && got <= float32(h.sent))
		j.isWrong = j.isWrong || !isRight && !h.hasFailed
		if !isRight && !w.cheats() {
			w.t.Errorf("call %d of a durable service has the reply of call %v", count, got)
		}
	}
	if !w.verify {
		w.logf("tenant: stop: %v", retry(ctx, func() error { return w.tenant.Stop(ctx, j.Job) }))
	}
}

// A call fails only if its service has ended or cannot be saved, its tenant is off, or a peer has lied to it.
func (w *world) assertCallMayFail(j *job, err error) {
	isLie := func(f firing) bool {
		return !slices.Contains([]fault{"", silence, hangUp, unavailable, internal}, f.fault)
	}
	hasEnded := wire.Is(err, wire.NotFound) || errors.Is(err, context.Canceled)
	_, isOutOfOrder := errors.AsType[*client.OrderError](err)
	hasNoRoom := wire.Is(err, wire.Funds) && w.largeRequests
	if w.hasOneFault || !hasEnded && !hasNoRoom && !isRefusedAsUnsaved(err) &&
		!(isOutOfOrder && (w.cheats() || j.calls.hasFailed)) && !slices.ContainsFunc(w.firings(), isLie) {
		w.t.Errorf("a call of a durable service fails: %v", err)
	}
}

// Each lease of a durable service begins where the paid ones before it have ended. No call is thus billed twice, and no
// call that the state holds is unpaid.
func (w *world) assertEachCallIsBilledOnce(j *job) {
	var billed record.Work
	hasEnded, isHonest := false, true
	for _, l := range w.book.leases {
		if l.Job != j.Job || l.receipt.End == 0 {
			continue
		}
		if l.workBefore() != billed {
			w.t.Errorf("earlier leases have billed %v: %s", billed, w.describe(l))
		}
		billed += l.receipt.Usage.Work
		hasEnded, isHonest = l.receipt.End.Paid(), isHonest && w.isHonest(l.provider)
	}
	calls, h := int(billed/w.stepWork), j.calls
	if isHonest && calls > h.sent {
		w.t.Errorf("%d calls were sent, and %d are billed", h.sent, calls)
	}
	hasLostLease := slices.ContainsFunc(w.book.leases, func(l *lease) bool { return l.Job == j.Job && l.receipt.End == 0 })
	// A service may end before its caller has repeated the calls of a lost lease.
	if isHonest && hasEnded && !hasLostLease && calls < h.answered {
		w.t.Errorf("%d calls were answered, and %d are billed", h.answered, calls)
	}
}

func TestDurableSchedules(t *testing.T) {
	const seeds = 8
	for seed := range uint64(seeds) {
		playSchedule(t, seed, newSchedule(seed, true), coverage{})
	}
	const slowCheat = 1591 // A cheat is silent in each round of its check, and the gateway returns after the deadline.
	playSchedule(t, slowCheat, newSchedule(slowCheat, true), coverage{})
}
