package check

import (
	"context"
	"errors"
	"io"
	"math"
	"slices"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/internal/sniff"
	"idlemesh/sandbox/snapshot"
	"idlemesh/sandbox/trace"
)

// An Interval is the part of a lease's run between two of its commitments.
type Interval struct {
	From trace.Commitment // zero for the beginning of the lease
	To   trace.Commitment // zero for the end of the run
	Work record.Work      // that the provider bills for it
}

// IsFirst reports whether the interval begins with the lease, and so needs no state from the provider.
func (x Interval) IsFirst() bool { return x.From.Step == 0 }

// Intervals divides a lease's run at its commitments, and returns nil if it has none. The origin is the snapshot from
// which the run resumed. If that is unknown, the first interval is left out.
func (r *Runner) Intervals(c Claim, origin record.Blob) ([]Interval, error) {
	began, err := r.totalsAt(origin)
	// The origin is another provider's word, and its bytes may have been evicted.
	lostOrigin := c.Receipt.Before != nil && (origin.Size == 0 || err != nil)
	var own []trace.Commitment
	last := began
	err = r.eachEvent(c.Trace, func(e trace.Event) {
		if x, ok := e.Commitment(); ok && x.Step > last.Step {
			own, last = append(own, x), x
		} else if e.Kind == trace.Resume && lostOrigin {
			own, began = nil, last
		}
	})
	if err != nil || len(own) == 0 {
		return nil, err
	}
	list := make([]Interval, len(own)+1)
	done, left := r.workAt(began), c.Receipt.Usage.Work
	for i, x := range own {
		work := min(left, max(r.workAt(x), done)-done)
		list[i].To, list[i].Work, list[i+1].From = x, work, x
		done, left = done+work, left-work
	}
	list[len(own)].Work = left
	if lostOrigin {
		return list[1:], nil
	}
	return list, nil
}

// MustCommit reports whether a task's run commits to its states if it lasts long enough.
func (r *Runner) MustCommit(run Run, c Claim) bool {
	job := run.Job.Value
	if !job.HasEvidence() || c.Trace.Tolerant && !job.IsExact() {
		return false
	}
	module, err := r.module(run.Body)
	return err == nil && sniff.ExportsStep(module)
}

func (r *Runner) workAt(c trace.Commitment) record.Work {
	return record.Work(c.Work) + r.Params.GuestWork(c.Fuel)
}

// totalsAt returns the totals of the state in a snapshot, or zero for a zero blob.
func (r *Runner) totalsAt(b record.Blob) (trace.Commitment, error) {
	s, err := r.stateIn(b)
	if err != nil || s.Trace == nil {
		return trace.Commitment{}, err
	}
	return s.Totals(), nil
}

// DrawIntervals returns the indexes of the intervals to examine, in order. The callback returns a uniform number below
// its argument.
//
// The last interval writes the outputs, and is always among them. One more is drawn uniformly, so that a small bill
// cannot hide a wrong interval. Another is drawn in proportion to the bill, so that many small ones cannot hide it.
func DrawIntervals(list []Interval, random func(uint64) uint64) []int {
	last := len(list) - 1
	var total record.Work
	for _, x := range list {
		total += x.Work
	}
	byBill := 0
	for target := record.Work(random(uint64(max(total, 1)))); byBill < last && target >= list[byBill].Work; byBill++ {
		target -= list[byBill].Work
	}
	drawn := []int{int(random(uint64(max(last, 1)))), byBill, last}
	slices.Sort(drawn)
	return slices.Compact(drawn)
}

// IntervalLimit is how long the recomputation of an interval may take. A state of 1 GiB gives intervals of 34 s, which
// take two hours on a device that is 200 times as slow.
const IntervalLimit = 6 * time.Hour

// MaxStateBlob returns the size in bytes of the largest snapshot that can hold a committed state.
func MaxStateBlob(c trace.Commitment) uint64 {
	const header, encodingShare = 32 << 20, 64
	size := min(c.Size, math.MaxInt64/2)
	return size + (size+c.Scratch)/encodingShare + header + snapshot.MaxStreams
}

// lastInterval returns the claim without the work and the sleep before the given interval.
func (c Claim) lastInterval(x Interval, body record.Body) Claim {
	u := &c.Receipt.Usage
	u.Work = x.Work
	u.Idle -= min(u.Idle, x.From.Slept/uint64(time.Millisecond)+1)
	if body.Service || body.Pool { // It also waits for requests, which no commitment counts.
		u.Idle = 0
	}
	return c
}

// Opens reports whether a stored snapshot holds a committed state.
func (r *Runner) Opens(ctx context.Context, state record.Blob, c trace.Commitment) (bool, error) {
	h := newHost(r.Blobs, nil)
	defer h.Close()
	in, err := h.reader(h.RegisterForeign(state))
	if err != nil {
		return false, err
	}
	return snapshot.Opens(ctx, in, c)
}

// Reproduce runs a task up to the step of one of its commitments, and stores the state there. The blob is zero if the
// run has not reached that commitment.
func (r *Runner) Reproduce(ctx context.Context, run Run, step uint64) (state record.Blob, _ error) {
	var wait func() error
	run.snapshot, wait = storeEncrypted(ctx, r.Blobs, &state)
	run.endAt(step)
	got, _, err := r.execute(ctx, run)
	if err == nil && got.Trace.Constrained && got.Trace.Committed.Step != step {
		err = errors.New("reproduce: the node is short of memory")
	}
	err = errors.Join(err, wait())
	if err != nil || got.Trace.Committed.Step != step {
		return record.Blob{}, err
	}
	return state, nil
}

// eachEvent calls yield with the events of a trace, up to its last step or the first malformed event.
func (r *Runner) eachEvent(t record.Trace, yield func(trace.Event)) error {
	return r.readEvents(t, func(events io.Reader) error {
		for e, err := range trace.All(events) {
			if err != nil {
				return err
			}
			if e.Step <= t.Steps {
				yield(e)
			}
		}
		return nil
	})
}
