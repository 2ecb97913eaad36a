package lease

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/internal/delivery"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox/trace"
)

// A callOrder hands the calls of a durable service to its task, each once and in order.
type callOrder struct {
	mu       sync.Mutex
	next     uint64                  // the number of the call that the task needs; zero before StartOrder and after End
	advanced chan struct{}           // closed and replaced when next changes
	recent   map[uint64]*orderedCall // the last wire.MaxInFlight calls
	sessions []session               // those since the last snapshot, in order; never empty after StartOrder

	answered atomic.Uint64 // the number of the last call that this run has answered
	received uint64        // the number of the last call whose reply no caller needs any more

	isHeldBack bool // new calls wait until the node has handed over a snapshot
	isClosed   bool // the service is going to sleep
}

// A session is a series of consecutive calls of one caller.
type session struct{ id, first uint64 }

// An orderedCall is a call that the task has been given. Its other fields are valid once answered is closed.
type orderedCall struct {
	answered chan struct{}
	reply    []byte
	response *response // nil if the reply comes from the snapshot
}

// errBusy has the caller send a call again later.
func errBusy() error { return wire.Refuse(wire.Unavailable, "call: the service is busy") }

// errGone has the caller look for the service elsewhere. Only the gateway knows whether it has ended.
func errGone() error { return wire.Refuse(wire.Unavailable, "call: the service has left this node") }

// StartOrder lets a durable service take calls, continuing where its snapshot left off. Earlier leases have answered
// the given number of calls. The last of those came from the session sessionID, and replies holds the most recent
// replies, for callers that ask again.
func (l *Lease) StartOrder(calls, sessionID uint64, replies [][]byte) {
	o := &l.order
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.next != 0 { // The task has started again after a fault, before its first call.
		return
	}
	first := calls + 1
	o.sessions = []session{{id: sessionID}}
	o.recent = map[uint64]*orderedCall{}
	answered := make(chan struct{})
	close(answered)
	for i, reply := range replies {
		o.recent[first-uint64(len(replies)-i)] = &orderedCall{answered: answered, reply: reply}
	}
	o.advanceLocked(first)
}

// SessionOf returns the session of the last call in a snapshot, and forgets the earlier sessions.
func (l *Lease) SessionOf(calls uint64) uint64 {
	o := &l.order
	o.mu.Lock()
	defer o.mu.Unlock()
	for len(o.sessions) > 1 && o.sessions[1].first <= calls {
		o.sessions = slices.Delete(o.sessions, 0, 1)
	}
	if len(o.sessions) == 0 {
		return 0
	}
	return o.sessions[0].id
}

// HoldBack pauses the delivery of new calls to the task if on is true, and resumes it otherwise.
func (l *Lease) HoldBack(on bool) {
	o := &l.order
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.isHeldBack != on {
		o.isHeldBack = on
		o.advanceLocked(o.next)
	}
}

// CloseOrder makes an idle service refuse all further calls, so that it can go to sleep, and reports whether it is
// closed. It does nothing if the service has received more than the given number of calls, or one is being uploaded.
func (l *Lease) CloseOrder(calls uint64) bool {
	o := &l.order
	o.mu.Lock()
	defer o.mu.Unlock()
	o.isClosed = o.isClosed || o.next == calls+1 && !l.Messages.IsUploading()
	return o.isClosed
}

// HasCallsAfter reports whether the task has answered a call after the one with the given number. A call that is only
// queued has had no effect, and its caller sends it again.
func (l *Lease) HasCallsAfter(calls uint64) bool { return l.order.answered.Load() > calls }

func (o *callOrder) advanceLocked(next uint64) {
	o.next = next
	close(o.advanced)
	o.advanced = make(chan struct{})
}

// release frees the replies of a lease that has ended.
func (o *callOrder) release() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.next, o.recent, o.sessions = 0, nil, nil
}

// findService returns the running durable service that a caller may use.
func (s *Server) findService(c wire.Caller, run record.Ref) (*Lease, error) {
	switch l := s.leases.Find(run); {
	case l == nil || l.Ended():
		return nil, errGone()
	case !l.IsParty(c.ID):
		return nil, wire.Refuse(wire.Denied, "call: the lease belongs to another tenant")
	case !l.Job.Value.IsDurable():
		return nil, wire.Refuse(wire.Invalid, "call: the service is not durable")
	default:
		return l, nil
	}
}

// checkCall returns an error if the task must not be given a call, whatever its place in the order.
func (l *Lease) checkCall(q wire.OrderedCall) error {
	switch _, _, ok := trace.OpenEnvelope(q.Data); {
	case q.Number == 0:
		return nil
	case !ok:
		return wire.Refuse(wire.Invalid, "call: the request's envelope is invalid")
	case q.Session == 0 || q.First > q.Oldest || q.Oldest > q.Number || q.Number-q.Oldest >= wire.MaxInFlight:
		return wire.Refuse(wire.Invalid, "call: the call's number does not fit its session")
	case !l.Job.Value.HasEvidence():
		return nil
	}
	if err := delivery.VerifyCall(l.Job, l.Signed, q); err != nil { // The node would work unpaid.
		return wire.Refuse(wire.Denied, "call: "+err.Error())
	}
	return nil
}

// serveInOrder handles the ServeInOrder RPC.
func (s *Server) serveInOrder(
	ctx context.Context, c wire.Caller, q wire.OrderedCall,
) (none wire.OrderedReply, _ error) {
	l, err := s.findService(c, q.Lease)
	if err != nil {
		return none, err
	}
	defer l.waiting.Add(-1)
	if l.waiting.Add(1) > 2*wire.MaxInFlight { // Each call may also still be waiting on a path that has failed.
		return none, errBusy()
	}
	if err := l.checkCall(q); err != nil {
		return none, err
	}
	for {
		place, err := l.place(q)
		switch {
		case err != nil:
		case place.call != nil:
			return l.replyOf(ctx, place.call)
		case place.wait != nil:
			err = l.await(ctx, place.wait)
		case place.upload != nil:
			err = l.awaitMessage(ctx, place.upload)
		default:
			return place.refusal, nil
		}
		if err != nil {
			return none, err
		}
	}
}

// A placement says what to do with an incoming call. If call is set, the handler awaits its reply. If wait or upload is
// set, the handler tries again once that channel is closed. Otherwise it sends the refusal.
type placement struct {
	call         *orderedCall
	wait, upload <-chan struct{}
	refusal      wire.OrderedReply
}

// place finds a call's place in the order, and hands the call to the task if it is the next.
func (l *Lease) place(q wire.OrderedCall) (placement, error) {
	o := &l.order
	o.mu.Lock()
	defer o.mu.Unlock()
	refuse := func(why wire.OrderOutcome) (placement, error) {
		return placement{refusal: wire.OrderedReply{Outcome: why, Next: o.next}}, nil
	}
	if o.isClosed {
		return placement{}, errGone()
	}
	if o.next == 0 {
		return placement{wait: o.advanced}, nil
	}
	isCurrent := q.Session == o.sessions[len(o.sessions)-1].id
	if isCurrent && q.Oldest > 0 {
		l.dropRepliesLocked(min(q.Oldest, o.next) - 1) // Later calls may belong to another session.
	}
	switch {
	case q.Number == 0:
		return refuse(wire.OrderBehind)
	case !isCurrent && q.First < o.next:
		return refuse(wire.OrderReplaced)
	case q.Oldest > o.next:
		return refuse(wire.OrderBehind)
	case q.Number > o.next:
		return placement{wait: o.advanced}, nil
	case q.Number < o.next && o.recent[q.Number] == nil: // The caller has had that reply, so nobody waits for this one.
		return placement{}, errBusy()
	case q.Number < o.next:
		return placement{call: o.recent[q.Number]}, nil
	case o.isHeldBack:
		return placement{wait: o.advanced}, nil
	}
	if oldest := o.recent[q.Number-wire.MaxInFlight]; oldest != nil && !isClosed(oldest.answered) {
		return placement{}, errBusy() // Only the calls of an earlier session, or a false Oldest, can fill the task's queue.
	}
	if _, large, _ := trace.OpenEnvelope(q.Data); large.IsLarge() {
		if missing := l.Messages.Take(q.Number, large); missing != nil {
			return placement{upload: missing}, nil
		}
	}
	if !isCurrent {
		o.sessions = append(o.sessions, session{q.Session, q.First})
		l.dropRepliesLocked(q.First - 1)
	}
	return placement{call: l.handOverLocked(q)}, nil
}

// dropRepliesLocked notes that no caller needs the replies up to a call.
func (l *Lease) dropRepliesLocked(upTo uint64) {
	l.Messages.DropReplies(upTo)
	if o := &l.order; upTo > o.received {
		o.received = upTo
		o.advanceLocked(o.next)
	}
}

// lastReplyWait outlasts the three minutes for which a caller bears an outage.
const lastReplyWait = 4 * time.Minute

// AwaitLastReply keeps a durable service whose task has ended reachable, until its caller has all replies. It returns
// at once for any other job, and when the job is stopped.
func (l *Lease) AwaitLastReply(ctx context.Context) {
	o := &l.order
	limit := time.After(lastReplyWait)
	for {
		o.mu.Lock()
		isReceived, advanced := o.received >= o.answered.Load(), o.advanced
		o.mu.Unlock()
		if isReceived {
			return
		}
		select {
		case <-advanced:
		case <-l.Stopping():
			return
		case <-ctx.Done():
			return
		case <-limit:
			return
		}
	}
}

// handOverLocked gives the task its next call.
func (l *Lease) handOverLocked(q wire.OrderedCall) *orderedCall {
	o := &l.order
	request, response := l.newRequest(q.Number, q.Data, q.Signature)
	call := &orderedCall{answered: make(chan struct{}), response: response}
	chain := request.Answered
	request.Answered = func(reply []byte) {
		if chain != nil {
			chain(reply)
		}
		call.reply = reply
		o.answered.Store(q.Number)
		close(call.answered)
	}
	l.requests <- request // The channel has room for all unanswered calls.
	delete(o.recent, q.Number-wire.MaxInFlight)
	o.recent[q.Number] = call
	o.advanceLocked(q.Number + 1)
	return call
}

func (l *Lease) replyOf(ctx context.Context, call *orderedCall) (wire.OrderedReply, error) {
	if err := l.await(ctx, call.answered); err != nil {
		return wire.OrderedReply{}, err
	}
	if call.response == nil {
		return wire.OrderedReply{Outcome: wire.OrderRecalled, Data: call.reply}, nil
	}
	delivery, err := call.response.Sign(true)
	return wire.OrderedReply{Data: call.reply, Delivery: delivery}, err
}

// await waits until a channel is closed. It fails if the lease ends before that.
func (l *Lease) await(ctx context.Context, done <-chan struct{}) error {
	select {
	case <-done:
	case <-l.finish:
	case <-ctx.Done():
		return ctx.Err()
	}
	if !isClosed(done) {
		return errGone()
	}
	return nil
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
