package check

import (
	"errors"
	"fmt"
	"io"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/internal/delivery"
	"idlemesh/sandbox/trace"
)

const whyUntraced = "the trace lacks a response that was delivered"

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
	return r.readEvents(t, func(events io.Reader) error {
		for x, err := range trace.Exchanges(events) {
			if err != nil || x.Step > t.Steps || !yield(x) {
				return err
			}
		}
		return nil
	})
}

// readEvents passes a trace's events to a callback. Malformed events are no error, since a recomputation fails there.
func (r *Runner) readEvents(t record.Trace, read func(io.Reader) error) error {
	h := newHost(r.Blobs, t.Inline)
	defer h.Close()
	events, err := h.reader(h.events(t))
	if err == nil {
		err = read(events)
	}
	if errors.Is(err, trace.ErrFormat) {
		return nil
	}
	return err
}

// UnsentRequest looks in a lease's trace for a request that the provider has made up, which senders therefore does not
// accept as signed. It describes the first one, or returns "". The origin is the snapshot from which the lease resumed.
// Requests up to that snapshot belong to earlier leases, and are not examined.
func (r *Runner) UnsentRequest(c Claim, origin record.Blob, senders *delivery.Requests) (why string, _ error) {
	began, err := r.totalsAt(origin)
	lostOrigin := c.Receipt.Before != nil && (origin.Size == 0 || err != nil)
	var request trace.Event // awaits its signature, unless it is zero
	verify := func(signature []byte) {
		if request.Step > began.Step && why == "" {
			if err := senders.Accept(request.Data, signature); err != nil {
				why = fmt.Sprintf("the bill includes step %d, but %v", request.Step, err)
			}
		}
		request = trace.Event{}
	}
	err = r.eachEvent(c.Trace, func(e trace.Event) {
		if e.Kind == trace.Signature {
			verify(e.Data)
			return
		}
		verify(nil)
		if e.Kind == trace.Request {
			request = e
		} else if e.Kind == trace.Resume && lostOrigin { // The requests so far were sent to other leases.
			why = ""
		}
	})
	verify(nil)
	return why, err
}

// A Relayed is a message that a gateway has sent to a pool's task, with the task's response.
type Relayed struct {
	Request  trace.Digest
	Response trace.Digest // zero if none has arrived, in which case the task may not have received the request
}

// CompareRelayed compares a lease's trace with all that its gateway has relayed. It describes a request that the
// gateway has not sent at that point, or returns "". It also reports whether the trace lacks a response that the
// gateway has received. The origin is the snapshot from which the lease resumed.
func (r *Runner) CompareRelayed(c Claim, origin record.Blob, all []Relayed) (why string, untraced bool, _ error) {
	began, err := r.totalsAt(origin)
	if err != nil {
		return "", false, err
	}
	unsent := all
	unanswered := slices.DeleteFunc(slices.Clone(all), func(x Relayed) bool { return x.Response == trace.Digest{} })
	var request, received trace.Digest // the current request, and the response to it that has reached the gateway
	diverged := false
	err = r.eachEvent(c.Trace, func(e trace.Event) {
		switch {
		case e.Step <= began.Step || why != "":
		case e.Kind == trace.Request:
			request = trace.AsDigest(e.Data)
			i := slices.IndexFunc(unsent, func(x Relayed) bool { return x.Request == request })
			if i < 0 {
				why = fmt.Sprintf("the gateway has not sent the message of step %d", e.Step)
				return
			}
			received = unsent[i].Response
			unsent = unsent[i+1:]
		case e.Kind == trace.Response:
			if len(unanswered) > 0 && unanswered[0] == (Relayed{request, trace.AsDigest(e.Data)}) {
				unanswered = unanswered[1:]
			} else if received != (trace.Digest{}) {
				diverged = true
			}
			request, received = trace.Digest{}, trace.Digest{} // Only the first response to a request is delivered.
		}
	})
	return why, len(unanswered) > 0 && (diverged || !c.Prefix), err
}

// Refuted returns the verdict on a claim that its own deliveries contradict. It reports false if they do not, or if
// only a recomputation can tell whether the trace had room for them.
func (c Claim) Refuted() (Verdict, bool) {
	v := rejected(record.CheckFailed, whyUntraced)
	if c.Trace.Constrained {
		v.Result = record.CheckSuspect
	}
	return v, c.Untraced && !c.mayBeFull()
}
