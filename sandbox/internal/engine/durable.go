package engine

import (
	"context"
	"errors"
	"io"
	"time"

	"github.com/tetratelabs/wazero/api"
	"github.com/tetratelabs/wazero/sys"

	"idlemesh/sandbox"
	"idlemesh/sandbox/snapshot"
	"idlemesh/sandbox/trace"
)

// A durable service exports serve, which the engine calls once for each request. It waits for requests outside the
// guest, so the guest has no call stack between two of them and can be snapshotted there. The guest sees nothing but
// the requests in their order, so a resumed run gives the same replies as an uninterrupted one.

// A callPhase says how far the guest has got with the current call.
type callPhase uint8

const (
	callAnswered callPhase = iota // also before the first call
	callOffered
	callTaken
)

// A durableState holds the calls of a durable service.
type durableState struct {
	phase   callPhase
	offered []byte // the envelope of the current call; nil in a recomputation
	request requestBody
	reply   replyBody
	calls   uint64   // number of answered calls, including those of earlier runs
	replies [][]byte // the envelopes of the last snapshot.MaxReplies

	isChanged bool   // since the last snapshot
	received  uint64 // bytes of requests since then
	savedAt   time.Time
}

const (
	// savesPerInterval is how many snapshots a durable service takes in sandbox.Spec.Every, by the clock. Its caller
	// must keep and repeat all later calls, so it saves more often than a task does.
	savesPerInterval = 4
	// idlePoll is how often a waiting service looks whether a snapshot is due.
	idlePoll = 250 * time.Millisecond
	// A service takes a snapshot early once its trace or its requests since the last snapshot reach these sizes in
	// bytes. Until a snapshot, the node must keep that trace, and the caller must keep those requests.
	traceBetweenSaves    = trace.Max * 3 / 8
	requestsBetweenSaves = trace.MaxMessage / 2
)

var (
	errNoReply    = errors.New("the function serve has returned without taking its request and responding")
	errNotDurable = errors.New("the module is a durable service, but its job is not; submit it with a newer meshctl")
	errNoServe    = errors.New("the job is a durable service, but serve is not its module's only entry point")
)

func (r *run) newDurableState() *durableState {
	if r.task.save != nil {
		r.task.save.remaining -= snapshot.MaxReplies * (sandbox.MaxRequest + snapshot.ReplyOverhead)
	}
	return &durableState{savedAt: time.Now()}
}

// isServiceSaveDue reports whether a durable service has run long enough since its last snapshot, or has had enough
// calls. A snapshot for which somebody waits skips the usual interval.
func (r *run) isServiceSaveDue() bool {
	d, s := r.task.durable, r.task.save
	interval := time.Duration(s.every / savesPerInterval)
	if keeper, ok := r.control.(interface{ LacksSnapshot() bool }); ok && keeper.LacksSnapshot() {
		interval = 0
	}
	isLate := time.Since(d.savedAt) >= max(interval, workPerSave*s.took)
	isFull := d.received >= requestsBetweenSaves || r.tracer != nil && r.tracer.committed.Size >= traceBetweenSaves
	return d.isChanged && (isLate || isFull)
}

// serveCalls calls the guest's export serve for each request, until the run is stopped.
func (r *run) serveCalls(ctx context.Context, m *module, g api.Module) error {
	// In a recomputation, this credits the longest wait that the earlier run can have had, even if that run got no
	// call.
	r.idle(r.spec.Timeout(), func() {})
	switch {
	case r.control == nil && !r.repeats(): // No request can reach this run.
		return nil
	case !r.spec.Durable:
		return badModule{errNotDurable}
	case r.spec.Resume.Size == 0: // The initialisation is saved and paid like a call.
		r.task.durable.isChanged = true
		if err := r.endStep(ctx, m, g, 0); err != nil {
			return err
		}
	case r.task.save != nil:
		r.task.save.fuel = r.fuel.used() // A stop before the next call has nothing to save.
	}
	d, serve := r.task.durable, g.ExportedFunction("serve")
	for {
		if err := r.awaitCall(ctx, m, g); err != nil {
			return err
		}
		r.last.between.Store(false)
		d.phase = callOffered
		began := time.Now()
		if _, err := serve.Call(ctx); err != nil {
			return err
		}
		if d.phase != callAnswered {
			return errNoReply
		}
		if err := r.endStep(ctx, m, g, time.Since(began)); err != nil {
			return err
		}
	}
}

// awaitCall waits for the next request. Meanwhile it saves, pauses and ends the run as the end of a step would.
func (r *run) awaitCall(ctx context.Context, m *module, g api.Module) error {
	d := r.task.durable
	for arrived := r.repeats(); !arrived; { // A replay finds the request in its record.
		waiting, cancel := context.WithTimeout(r.last.requested, idlePoll)
		r.idle(r.spec.Timeout(), func() { d.offered, arrived = r.control.Next(waiting) })
		cancel()
		if arrived {
			break
		}
		if err := r.saveWhileIdle(ctx, m, g); err != nil {
			return err
		}
	}
	return nil
}

// saveWhileIdle takes any snapshot that is due while a durable service waits for a call. It returns an error if the run
// must end.
func (r *run) saveWhileIdle(ctx context.Context, m *module, g api.Module) error {
	switch {
	case r.shouldStop():
		return sys.NewExitError(stoppedCode)
	case r.task.durable.isChanged:
		if err := r.saveIfDue(ctx, m, g, 0); err != nil {
			return err
		}
	case r.isLastChance(0):
		return r.endAsPreempted()
	}
	return r.saveLastStep(ctx, m, g)
}

// endTracePart is called after a durable service's snapshot. It sends the trace's events so far, and returns the
// trace's state after them. The size limit then applies anew to the events that follow.
func (t *tracer) endTracePart() *trace.State {
	if t == nil {
		return nil
	}
	t.flush()
	ended := t.save()
	t.committed.Size, t.committed.Cut = 0, false
	return ended
}

// commitToEnd ends the recomputation of a durable service's lease with a commitment to its state. The verifier
// compares that with the provider's snapshot, so the provider need not hash its state.
func (r *run) commitToEnd(ctx context.Context, m *module, g api.Module) error {
	s, files, err := r.guestState(ctx, m, g)
	if err != nil {
		return r.tracer.endCommitments(err)
	}
	c, err := snapshot.Commit(s, r.tracer.printed, func(w io.Writer) error { return r.writeLiveContents(w, g, s, files) })
	if err != nil {
		return r.tracer.endCommitments(err)
	}
	r.tracer.committed.Committed = c
	return nil
}
