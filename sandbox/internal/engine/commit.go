package engine

import (
	"bytes"
	"context"
	"errors"
	"io"

	"github.com/tetratelabs/wazero/api"

	"idlemesh/sandbox"
	"idlemesh/sandbox/snapshot"
	"idlemesh/sandbox/trace"
)

// This file implements sandbox.Tracing.Commit.

// commits reports whether the run commits to its states.
func (t *tracer) commits() bool { return t != nil && t.printed != nil }

// commitIfDue adds a commitment to the last step between two calls of the module's step function. A recomputation ends
// at the first commitment that differs or is missing.
func (r *run) commitIfDue(ctx context.Context, m *module, g api.Module) error {
	t := r.tracer
	if r.task.durable != nil { // Each lease of a durable service is a single interval.
		if t.commits() && t.endsAtCommitment() {
			return r.commitToEnd(ctx, m, g)
		}
		return nil
	}
	// The state of an inexact run cannot be recomputed.
	if !t.commits() || m.noSnapshot != "" || t.committed.Tolerant || t.committed.Cut || r.life.stopping.Load() {
		return nil
	}
	effort := r.effort()
	if effort < max(t.committed.NextCommit, t.committed.Committed.Next(0, 0)) {
		return nil
	}
	s, files, err := r.guestState(ctx, m, g)
	if r.life.stopping.Load() {
		return nil
	}
	if err != nil {
		return t.endCommitments(err)
	}
	c := s.Totals()
	if due := t.committed.Committed.Next(c.Size, c.Scratch); effort < due {
		t.committed.NextCommit = due
		return nil
	}
	// A checker continues from zeros in the scratch buffers, so the run must do so too.
	if err := r.clearScratch(); err != nil {
		return err
	}
	c, err = snapshot.Commit(s, t.printed, func(w io.Writer) error { return r.writeLiveContents(w, g, s, files) })
	if err != nil {
		return t.endCommitments(err)
	}
	t.commit(c)
	return nil
}

// effort returns what trace.Commitment.Effort would for the current state.
func (r *run) effort() uint64 {
	c := trace.Commitment{Fuel: r.fuel.used()}
	if r.life.acc != nil {
		c.Work = r.life.acc.Spent().Work
	}
	return c.Effort()
}

// endCommitments lets a run whose state no snapshot can hold go on without commitments. It returns any other error.
func (t *tracer) endCommitments(err error) error {
	if !errors.Is(err, snapshot.ErrNoCommitment) && !errors.Is(err, snapshot.ErrFull) {
		return err
	}
	t.committed.NextCommit = trace.Never
	return nil
}

// commit records a commitment, or compares it with that of the earlier run.
func (t *tracer) commit(c trace.Commitment) {
	if t.again == nil {
		t.recordLate(trace.Commit, c.Encode())
		t.committed.Committed = c
		return
	}
	t.pending = t.committed
	claimed, isRecorded := t.recorded(trace.Commit)
	// A probe adds submissions, which change the state. It must also get past the fault that it is looking for.
	if t.again.Probe.Last() == 0 && !bytes.Equal(claimed, c.Encode()) {
		if isRecorded { // Record the mismatch: at the last step, merely stopping would look like agreement.
			t.committed.Chain = extend(t.committed.Chain, c.Encode())
		}
		t.r.stop(sandbox.Cancelled, "the state differs from the commitment in the trace")
		return
	}
	t.committed.Committed = c
}

// startsAtCommitment reports whether a recomputation begins with a state that the earlier run has committed to.
func (t *tracer) startsAtCommitment() bool { return t.recomputes() && t.again.FromCommitment }

// endsAtCommitment reports whether a recomputation has reached the end of its part.
func (t *tracer) endsAtCommitment() bool {
	return t.recomputes() && t.again.EndAtCommitment && t.committed.Steps >= t.again.Steps
}

// writeLiveContents writes the contents that snapshot.Commit hashes.
func (r *run) writeLiveContents(w io.Writer, g api.Module, s snapshot.State, files []*node) error {
	if err := writeMemory(w, g, s.Memory); err != nil {
		return err
	}
	if err := writeFiles(w, files); err != nil {
		return err
	}
	return r.writeBuffers(w, s.Device, func(uint64) error { return nil })
}

// resumeAtCommitment prepares a recomputation that starts from a state which the checked provider has supplied. It
// resets what the state's commitment does not cover, and what the provider could therefore forge to explain why the
// recomputation differs from its run: the trace's size, the flag that a resource ran short, and the scratch buffers.
func (r *run) resumeAtCommitment() error {
	s := &r.tracer.committed
	s.Size, s.Constrained = s.Used, false
	return r.clearScratch()
}
