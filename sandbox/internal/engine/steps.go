package engine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/tetratelabs/wazero/api"
	"github.com/tetratelabs/wazero/sys"

	"idlemesh/sandbox"
	"idlemesh/sandbox/snapshot"
)

// initialize calls _initialize, which a WASI reactor module exports instead of _start.
func (r *run) initialize(ctx context.Context, g api.Module) error {
	f := g.ExportedFunction("_initialize")
	if f == nil {
		return nil
	}
	if _, err := f.Call(ctx); err != nil {
		return err
	}
	return resetDepth(g)
}

// steps calls the guest's step export until it returns zero. Between steps the guest has no call stack, so its whole
// state can be snapshotted.
func (r *run) steps(ctx context.Context, m *module, g api.Module) error {
	if c, ok := r.control.(interface{ Savable() }); ok && r.task.save != nil && r.task.save.why == "" {
		c.Savable()
	}
	if m.serves {
		return r.serveCalls(ctx, m, g)
	}
	step := g.ExportedFunction("step")
	for {
		began := time.Now()
		more, err := step.Call(ctx)
		if err != nil || uint32(more[0]) == 0 {
			return err
		}
		if err := r.endStep(ctx, m, g, time.Since(began)); err != nil {
			return err
		}
		r.last.between.Store(false)
	}
}

// endStep does the work between two steps, such as taking a snapshot. The step that has just ended lasted took.
func (r *run) endStep(ctx context.Context, m *module, g api.Module, took time.Duration) error {
	r.last.between.Store(true)
	r.noteStep(took)
	if err := r.betweenSteps(ctx, m, g, took); err != nil {
		return err
	}
	return r.saveLastStep(ctx, m, g)
}

// betweenSteps runs after each call of the guest's step export. It refuels the guest and takes a snapshot if one is
// due. Refuelling is needed here because a very short step may never check its fuel. The last argument is the
// duration of the step that just ended.
func (r *run) betweenSteps(ctx context.Context, m *module, g api.Module, took time.Duration) error {
	r.fuel.take(sandbox.EachFuel)
	short := int64(r.fuel.left.Get()) < 0
	if short && r.control != nil && r.last.control == nil { // saveLastStep pauses the other runs.
		r.control.Wait(r.life.ctx)
	}
	r.tracer.mark()
	if err := r.repeatClear(); err != nil {
		return r.abort(err)
	}
	if err := r.commitIfDue(ctx, m, g); err != nil {
		return r.abort(err)
	}
	if r.shouldStop() {
		return sys.NewExitError(stoppedCode)
	}
	if short {
		r.fuel.refill()
	}
	if err := resetDepth(g); err != nil {
		return err
	}
	if saves := r.tracer.savesHere() && r.task.save != nil; saves || r.tracer.endsAtCommitment() {
		var err error
		if saves {
			err = r.takeSnapshot(ctx, m, g)
		}
		r.stop(sandbox.Cancelled, "the trace ends here")
		return cmp.Or(err, error(sys.NewExitError(stoppedCode)))
	}
	return r.saveIfDue(ctx, m, g, took)
}

// isLastChance reports whether a preemption is so near that the run must save itself now. The argument is the duration
// of its last step. A durable service leaves at once, because it has no end to reach and its upload needs the time.
func (r *run) isLastChance(took time.Duration) bool {
	deadline := r.preemptDeadline()
	if deadline.IsZero() || r.task.save == nil || r.task.save.why != "" {
		return false
	}
	return r.task.durable != nil || time.Until(deadline) < 2*took+r.task.save.took+lastSaveMargin
}

// saveIfDue takes a snapshot if one is due. If that snapshot is the last before a preemption, it also ends the run.
func (r *run) saveIfDue(ctx context.Context, m *module, g api.Module, took time.Duration) error {
	last := r.isLastChance(took)
	if !last && !r.task.save.due(r) {
		return nil
	}
	was := r.task.save.next
	if err := r.takeSnapshot(ctx, m, g); err != nil || !last || r.task.save.next == was {
		return err
	}
	return r.endAsPreempted()
}

func (r *run) endAsPreempted() error {
	r.stop(sandbox.Cancelled, errPreempted.Error()) // The result keeps the trace, which an interim receipt needs.
	return errPreempted
}

// lastSaveMargin is the safety margin for the final snapshot before preemption. The snapshot is taken once the
// remaining time is less than this margin plus the duration of two steps and of the previous snapshot.
const lastSaveMargin = 5 * time.Second

// errPreempted ends a run that was snapshotted so that another node can continue it.
var errPreempted = errors.New("the run was preempted after saving a snapshot")

// A saver decides when to take snapshots. It also keeps a copy of the run's output, because snapshots must include
// it. If snapshots are off, the run's saver is nil and calls to it do nothing.
type saver struct {
	every    uint64 // busy time between snapshots, in nanoseconds
	next     uint64
	why      string // why snapshots are disabled; empty if they are enabled
	reported bool
	took     time.Duration // to write the last snapshot
	fuel     uint64        // used up to the last snapshot

	remaining int // bytes of output that may still be retained
	streams   map[string][]byte
	log       []snapshot.Line
}

// maxKept bounds the stream output retained for snapshots, and the size of a guest checkpoint, in bytes.
const maxKept = snapshot.MaxStreams

func (r *run) saver(m *module) *saver {
	if !m.steps || r.spec.Every == 0 || r.spec.Replay.Size > 0 {
		return nil
	}
	why := m.noSnapshot
	if len(r.spec.Secrets) > 0 {
		why = "its memory may contain secrets, which must not be written to disk"
	}
	// Take the first snapshot early, because a failure before it loses all progress.
	return &saver{
		every: r.spec.Every, next: r.spec.Every / 4, why: why, remaining: maxKept, streams: map[string][]byte{},
	}
}

func (s *saver) retain(name string, p []byte) {
	if s == nil || s.why != "" {
		return
	}
	if s.remaining -= len(p); s.remaining < 0 {
		s.disable(fmt.Sprintf("the run has written more than %d MiB to its streams", maxKept>>20))
		return
	}
	s.streams[name] = append(s.streams[name], p...)
}

func (s *saver) line(level sandbox.Level, text string) {
	switch {
	case s == nil || s.why != "":
	case len(s.log) == snapshot.MaxLines:
		s.disable(fmt.Sprintf("the run has logged more than %d lines", snapshot.MaxLines))
	default:
		s.log = append(s.log, snapshot.Line{Level: uint8(level), Text: text})
	}
}

// disable turns snapshots off for the rest of the run.
func (s *saver) disable(why string) { s.why, s.streams, s.log = why, nil, nil }

// tee wraps the transcript writer w so that its data is also retained for snapshots.
func (s *saver) tee(w io.WriteCloser) io.WriteCloser {
	if s == nil {
		return w
	}
	return teeWriter{w, s}
}

type teeWriter struct {
	io.WriteCloser
	s *saver
}

// Write implements io.Writer.
func (k teeWriter) Write(p []byte) (int, error) {
	k.s.retain(sandbox.Transcript, p)
	return k.WriteCloser.Write(p)
}

// due reports whether it is time for a snapshot. One that would only wait for the upload of the last is postponed.
func (s *saver) due(r *run) bool {
	if s == nil || s.reported {
		return false
	}
	if s.why != "" {
		return true
	}
	// A run with a large state skips the early first snapshot, because its pause is long for so little saved work.
	if isEarly := s.next < s.every; isEarly && r.busy() >= s.next && r.hasLargeState() {
		s.next = s.every
	}
	isDue := r.busy() >= s.next
	if r.task.durable != nil {
		isDue = r.isServiceSaveDue()
	}
	uplink, ok := r.control.(interface{ Uploading() bool })
	return isDue && !(ok && uplink.Uploading())
}

// busy returns the run's working time in nanoseconds, counting one nanosecond per unit of fuel.
func (r *run) busy() uint64 {
	n := r.fuel.used()
	if r.life.acc != nil {
		n += r.life.acc.Spent().Busy
	}
	return n
}
