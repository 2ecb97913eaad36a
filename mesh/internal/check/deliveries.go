package check

import (
	"errors"

	"idlemesh/ledger/record"
	"idlemesh/sandbox/trace"
)

const whyUntraced = "the tenant received a response that the trace lacks"

// Traces reports whether a lease's trace holds all the responses that lead to the given heads of its chain of
// deliveries. That takes no recomputation.
func (r *Runner) Traces(lease record.Ref, t record.Trace, heads []record.Ref) (bool, error) {
	if len(heads) == 0 {
		return true, nil
	}
	missing := map[record.Ref]bool{}
	for _, head := range heads {
		missing[head] = true
	}
	var head record.Ref
	err := r.eachExchange(t, func(x trace.Exchange) bool {
		if x.First {
			head = record.Ref{}
		}
		head = record.NewDelivery(lease, head, x.Request, x.Response).Head()
		delete(missing, head)
		return len(missing) > 0
	})
	return len(missing) == 0, err
}

// eachExchange calls yield with the exchanges of a trace that a recomputation would reach, until it returns false.
func (r *Runner) eachExchange(t record.Trace, yield func(trace.Exchange) bool) error {
	h := newHost(r.Blobs, t.Inline)
	defer h.Close()
	events, err := h.reader(h.events(t))
	if err != nil {
		return err
	}
	for x, err := range trace.Exchanges(events) {
		if err != nil && !errors.Is(err, trace.ErrFormat) {
			return err
		} else if err != nil || x.Step > t.Steps || !yield(x) {
			break
		}
	}
	return nil
}

// Refuted returns the verdict on a claim that its own deliveries contradict. It reports false if they do not, or if only
// a recomputation can tell whether the trace had room for them.
func (c Claim) Refuted() (Verdict, bool) {
	v := Verdict{record.CheckFailed, whyUntraced}
	if c.Trace.Constrained {
		v.Result = record.CheckSuspect
	}
	return v, c.Untraced && !c.mayBeFull()
}
