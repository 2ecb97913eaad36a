package check

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/sandbox"
	"idlemesh/sandbox/snapshot"
	"idlemesh/sandbox/trace"
)

// A Segment is the part of a run between two snapshots. It takes the place of an Interval in a job without
// record.FeatureEvidence.
type Segment struct {
	From record.Blob // zero for the beginning of the task
	To   record.Blob // zero for the end of the run
	Work record.Work // that the provider bills for it
}

// Segments divides a lease's run at the given snapshots. The origin is the snapshot from which the run resumed. If that
// is unknown, the first segment is left out.
func Segments(r record.Receipt, snapshots []record.Snapshot, origin record.Blob) (list []Segment) {
	var done record.Work
	if r.Before != nil {
		done = r.Before.Work
	}
	left, from := r.Usage.Work, origin
	for _, s := range snapshots {
		if work := s.Used.Work - done; s.Used.Work > done && work <= left {
			list = append(list, Segment{from, s.Blob, work})
			done, left, from = s.Used.Work, left-work, s.Blob
		}
	}
	if len(list) == 0 {
		return nil
	}
	list = append(list, Segment{From: from, Work: left})
	if r.Before != nil && origin.Size == 0 {
		return list[1:]
	}
	return list
}

// segmentShare is the reciprocal of the share of a run's work that a draw covers, unless one segment has more.
const segmentShare = 25

// DrawSegment joins consecutive segments into groups, and returns one of them with the number of its segments. The
// probability of a group is its share of the bill. The callback returns a uniform number below its argument.
func DrawSegment(list []Segment, random func(uint64) uint64) (group Segment, n int) {
	var total record.Work
	for _, s := range list {
		total += s.Work
	}
	target := record.Work(random(uint64(max(total, 1))))
	for i, s := range list {
		if n == 0 {
			group = Segment{From: s.From}
		}
		group.To, group.Work, n = s.To, group.Work+s.Work, n+1
		// A last segment without work still writes the outputs, so it joins the group before it.
		if i+1 == len(list) || list[i+1].Work == 0 || group.Work+list[i+1].Work <= total/segmentShare {
			continue
		}
		if target < group.Work {
			break
		}
		target, n = target-group.Work, 0
	}
	return group, n
}

// CheckSegment recomputes one segment of a run. Its results, its bill and the state at its end must all agree with the
// claim. An error means that this node could not do so, and says nothing about the claim.
func (r *Runner) CheckSegment(ctx context.Context, run Run, c Claim, s Segment) (Verdict, error) {
	from, errFrom := r.traceAt(s.From)
	to, errTo := r.traceAt(s.To)
	if err := errors.Join(errFrom, errTo); err != nil {
		return Verdict{}, fmt.Errorf("read the snapshots of a segment: %w", err)
	}
	c.Trace.Constrained = c.Trace.Constrained || from.Constrained
	part := c
	part.Receipt.Usage, run.Resume = record.Usage{Work: s.Work}, s.From
	if s.To.Size == 0 {
		got, err := r.Recompute(ctx, run)
		return c.verdict(got, difference(part, got, true)), err
	}
	part.Receipt.End, part.Trace.Steps, part.Trace.Calls, part.Trace.Chain = record.Cancelled, to.Steps, to.Calls, to.Chain
	run.Trace.Cut, run.Trace.Steps = true, to.Steps
	compared := r.compareSnapshot(&run, s.To)
	got, err := r.Recompute(ctx, run)
	same, errCompare := compared()
	v := c.verdict(got, difference(part, got, true))
	if err != nil || v.Result != record.CheckPassed {
		return v, err
	}
	if errCompare != nil && !errors.Is(errCompare, snapshot.ErrFormat) {
		return v, errCompare
	}
	if !same { // No kernel call can prove this difference.
		return rejected(record.CheckSuspect, "the state after the segment differs from the provider's snapshot"), nil
	}
	return v, nil
}

// traceAt returns the state of the trace in a snapshot, or zero for a zero blob.
func (r *Runner) traceAt(b record.Blob) (t trace.State, _ error) {
	s, err := r.stateIn(b)
	switch {
	case err != nil || b.Size == 0:
		return t, err
	case s.Trace == nil || s.Trace.Cut || s.Guest > 0:
		return t, errors.New("the trace does not reach the snapshot")
	}
	return *s.Trace, nil
}

// stateIn returns the State of a stored snapshot, or zero for a zero blob.
func (r *Runner) stateIn(b record.Blob) (s snapshot.State, _ error) {
	if b.Size == 0 {
		return s, nil
	}
	h := newHost(r.Blobs, nil)
	defer h.Close()
	in, err := h.reader(h.RegisterForeign(b))
	if err == nil {
		_, s, err = snapshot.NewReader(in)
	}
	return s, err
}

// compareSnapshot has a run compare the state at its cut with a stored snapshot. The caller must call the returned
// function when the run has ended.
func (r *Runner) compareSnapshot(run *Run, claimed record.Blob) (wait func() (bool, error)) {
	ours, out := io.Pipe()
	run.snapshot = out
	var same bool
	done := make(chan error)
	go func() {
		h := newHost(r.Blobs, nil)
		defer h.Close()
		theirs, err := h.reader(h.RegisterForeign(claimed))
		if err == nil {
			same, err = snapshot.Equal(ours, theirs, sandbox.Events, sandbox.Transcript)
		}
		_, _ = io.Copy(io.Discard, ours) // The run must be able to finish its snapshot. The pipe never fails.
		done <- err
	}()
	return func() (bool, error) {
		out.Close()
		err := <-done
		return same, err
	}
}

// Stored returns the snapshots that are in the runner's store.
func (r *Runner) Stored(snapshots []record.Snapshot) []record.Snapshot {
	return slices.DeleteFunc(slices.Clone(snapshots), func(s record.Snapshot) bool {
		size, here := r.Blobs.Size(s.Blob.Ref)
		return !here || size == 0 || uint64(size) != s.Blob.Size
	})
}
