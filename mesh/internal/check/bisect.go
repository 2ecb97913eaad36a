package check

import (
	"context"
	"errors"
	"slices"
	"sync"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox/trace"
)

// A Prober runs a task again and answers a probe about it.
type Prober func(context.Context, trace.Probe) (wire.Recomputed, error)

// A Fault is the result of a bisection.
type Fault struct {
	Index  uint64 // the kernel call, from 1; zero if none was found
	Rounds uint32
	// Call is the provider's statement that the right operands give a wrong result. It is nil if the provider had other
	// operands, such as other weights, or did not sign.
	Call *record.Signed[record.KernelCall]
}

// Locate finds a kernel call before which the accused provider agrees with the reference, and after which it does not.
// Each round divides the range by trace.MaxProbes, and a last round opens the call. Locate finds nothing if the
// provider computes the task correctly this time. It also returns what it has found when a round fails.
func Locate(ctx context.Context, calls uint64, accused, reference Prober) (f Fault, _ error) {
	agreed, differs := uint64(0), calls
	for differs > agreed+1 || f.Rounds == 0 && calls > 0 {
		p := trace.Probe{Calls: spread(agreed, differs)}
		theirs, ours, err := ask(ctx, p, accused, reference)
		f.Rounds++
		if err != nil {
			return f, err
		}
		if len(theirs.Answer.Digests) != len(p.Calls) || len(ours.Answer.Digests) != len(p.Calls) {
			return f, errors.New("the answer does not fit the probe")
		}
		i := 0
		for ; i < len(p.Calls) && theirs.Answer.Digests[i] == ours.Answer.Digests[i]; i++ {
			agreed = p.Calls[i]
		}
		if i == len(p.Calls) {
			return f, nil
		}
		differs = p.Calls[i]
	}
	if f.Index = differs; f.Index == 0 {
		return f, nil
	}
	theirs, ours, err := ask(ctx, trace.Probe{Open: f.Index}, accused, reference)
	f.Rounds++
	if c := theirs.Call; err == nil && c != nil && c.Value.Index == f.Index && c.Value.Before == ours.Answer.Before &&
		c.Value.After != ours.Answer.After {
		f.Call = c
	}
	return f, err
}

// spread returns up to trace.MaxProbes evenly spaced numbers above low, of which the last is high.
func spread(low, high uint64) (points []uint64) {
	for i := range uint64(trace.MaxProbes) {
		if p := high - record.MulDiv(high-low, trace.MaxProbes-1-i, trace.MaxProbes); p > low {
			points = append(points, p)
		}
	}
	return slices.Compact(points)
}

// ask puts a probe to both sides at once.
func ask(ctx context.Context, p trace.Probe, accused, reference Prober) (theirs, ours wire.Recomputed, _ error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var errTheirs, errOurs error
	var wg sync.WaitGroup
	wg.Go(func() {
		if theirs, errTheirs = accused(ctx, p); errTheirs != nil {
			cancel()
		}
	})
	ours, errOurs = reference(ctx, p)
	wg.Wait()
	return theirs, ours, errors.Join(errTheirs, errOurs)
}
