package ordered

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"sync"
	"time"

	"idlemesh/mesh/delay"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox/trace"
)

const (
	// retryPause is the time between a failed attempt and the next.
	retryPause = 100 * time.Millisecond
	// maxFaultTime is how long attempts may keep failing with internal errors. Those rarely pass, unlike an outage.
	maxFaultTime = time.Minute
	// New calls wait while those that the caller keeps have maxUnsaved bytes. The service saves itself well before that,
	// so the caller then asks every fullPollEvery. The calls fail if nothing is saved for maxFullTime.
	maxUnsaved    = trace.MaxMessage
	fullPollEvery = 100 * time.Millisecond
	maxFullTime   = time.Hour
	// maxRaces is how often a call tries to begin a session while other callers keep taking the next call number first.
	maxRaces = 64
)

// A driver is the goroutine that owns a Caller's session.
//
// It sends in rounds. A failure ends the round, and the next one sends all unanswered calls again, so the driver never
// has to relate the failures of different calls to each other.
type driver struct {
	*Caller
	session *session // nil until the service has said where its order stands
	waiting []*call  // calls without a number yet
	// answered is the number of the last call of an abandoned session that has had its reply, or zero.
	answered uint64
	isEnding bool  // End has been called, so no new call starts
	failure  error // has ended the session since then

	round    context.Context
	endRound context.CancelFunc
	attempts sync.WaitGroup // of the round
	outcomes chan outcome
	isAsking bool // the round has a question in flight

	fullSince   time.Time // when a call began to wait for a snapshot; zero if none waits
	faultySince time.Time // when the attempts began to fail with internal errors; zero if the last one did not
	isRetrying  bool      // no call has been answered since the last failure
}

// An outcome is the end of one attempt.
type outcome struct {
	q       wire.OrderedCall
	rep     wire.OrderedReply
	message []byte          // in the reply's envelope
	begun   wire.BeginReply // answers the question of a driver without a session
	err     error
}

func newDriver(c *Caller) *driver {
	d := &driver{Caller: c, outcomes: make(chan outcome)}
	d.round, d.endRound = context.WithCancel(c.life)
	return d
}

// run is the driver's event loop. It takes new calls, the outcomes of attempts and the poll timer, and after each event
// sends whatever it can, until the Caller is closed.
func (d *driver) run() {
	defer d.attempts.Wait()
	var poll <-chan time.Time
	for {
		if poll == nil && d.session != nil {
			poll = time.After(d.pollPause())
		}
		select {
		case <-d.life.Done():
			return
		case x := <-d.incoming:
			d.admit(x)
		case reply := <-d.ending:
			reply <- d.end()
		case o := <-d.outcomes:
			d.handle(o)
		case <-poll:
			poll = nil
			d.poll()
		}
		d.numberWaitingCalls()
		d.sendCalls()
	}
}

func (d *driver) pollPause() time.Duration {
	if d.session.bytes >= maxUnsaved/2 {
		return fullPollEvery
	}
	return wire.PollEvery
}

// numberWaitingCalls gives the waiting calls their numbers by adding them to the session, as far as maxUnsaved allows.
// Without a session, it first asks the service for the next number.
func (d *driver) numberWaitingCalls() {
	d.waiting = slices.DeleteFunc(d.waiting, func(x *call) bool { return x.ctx.Err() != nil })
	if d.session == nil {
		if len(d.waiting) > 0 {
			d.begin()
		}
		return
	}
	for len(d.waiting) > 0 && d.session.bytes < maxUnsaved {
		d.session.add(d.waiting[0])
		d.waiting[0], d.waiting, d.fullSince = nil, d.waiting[1:], time.Time{}
	}
	if len(d.waiting) == 0 {
		d.fullSince = time.Time{}
		return
	}
	d.fullSince = cmp.Or(d.fullSince, time.Now())
	if time.Since(d.fullSince) < maxFullTime {
		return
	}
	for _, x := range d.waiting {
		x.finish(nil, &wire.Error{Code: wire.Funds, Next: "meshctl job get shows whether its task takes snapshots",
			Text: fmt.Sprintf("call: the service has not saved its last %d GiB of calls", maxUnsaved>>30)})
	}
	d.waiting = nil
}

// sendCalls puts as many calls in flight as the service allows. A session's first call goes alone, so that its refusal
// proves that none of the session's calls has run. After the service has resumed, a new call waits until all repeated
// calls have returned the same replies as before.
func (d *driver) sendCalls() {
	s := d.session
	if s == nil {
		return
	}
	limit := s.oldest + wire.MaxInFlight
	if s.oldest == s.first {
		limit = s.first + 1
	}
	for ; s.unsent < min(limit, s.end()); s.unsent++ {
		x := s.at(s.unsent)
		if !x.isRepeat() && slices.ContainsFunc(s.log[s.oldest-s.base:s.unsent-s.base], (*call).isRepeat) {
			return
		}
		if !x.isAnswered {
			x.sends++
			q := wire.OrderedCall{Number: s.unsent, Session: s.id, First: s.first, Oldest: s.oldest, Data: x.envelope}
			d.attempt(Attempt{OrderedCall: q, Large: x.large, IsRepeat: x.isRepeat()})
		}
	}
}

// begin asks for the number of a new session's first call.
func (d *driver) begin() {
	if d.isAsking {
		return
	}
	d.isAsking = true
	d.inRound(func(round context.Context) (o outcome) {
		o.begun, o.err = d.service.Begin(round, d.accepts.Load())
		return o
	})
}

// poll finds out which call the service needs next, and which it has saved. The caller can thus forget calls and repeat
// lost ones even if it has no new call to make. The question also tells the gateway which calls have been answered, so
// it waits while some of them are being repeated.
func (d *driver) poll() {
	s := d.session
	if s == nil || d.isAsking || slices.ContainsFunc(s.log[s.oldest-s.base:], (*call).isRepeat) {
		return
	}
	d.isAsking = true
	d.attempt(Attempt{Session: s.id, Oldest: s.oldest})
}

func (d *driver) attempt(a Attempt) {
	a.IsRetry = d.isRetrying || a.IsRepeat && a.Large == nil // The direct path may still lead to the lost provider.
	d.inRound(func(round context.Context) outcome {
		rep, message, err := d.service.Send(round, a)
		return outcome{q: a.OrderedCall, rep: rep, message: message, err: err}
	})
}

// inRound sends a message in the background, and passes its outcome to the event loop unless the round ends first.
func (d *driver) inRound(send func(context.Context) outcome) {
	round := d.round
	d.attempts.Go(func() {
		o := send(round)
		select {
		case d.outcomes <- o:
		case <-round.Done():
		}
	})
}

// nextRound abandons the attempts in flight, and has the unanswered calls sent again after a pause.
func (d *driver) nextRound(pause time.Duration) {
	d.endRound()
	d.attempts.Wait()
	delay.Sleep(d.life, pause)
	d.round, d.endRound = context.WithCancel(d.life)
	d.isAsking = false
	if d.session != nil {
		d.session.unsent = d.session.oldest
	}
}

// handle acts on the outcome of an attempt: it delivers the reply, repeats lost calls, retries, or ends the session.
func (d *driver) handle(o outcome) {
	s, isQuestion := d.session, o.q.Number == 0
	if isQuestion {
		d.isAsking = false
	}
	switch {
	case o.err != nil && isQuestion && s != nil && !wire.Is(o.err, wire.NotFound): // The next poll asks again.
	case d.noteFault(o):
		d.faultySince = time.Time{}
		d.abandon(o.err)
	case isTransient(o.err):
		d.isRetrying = true
		d.nextRound(retryPause)
	case o.err != nil:
		d.abandon(o.err)
	case s == nil:
		d.beginSession(o.begun)
	case o.rep.Outcome == wire.OrderBehind && o.rep.Next < o.q.Oldest:
		d.repeatFrom(o.rep.Next)
	case isQuestion:
		s.forget(o.rep.Saved)
	case o.rep.Outcome == wire.OrderReplaced:
		d.giveWay(o)
	case o.rep.Outcome == wire.OrderAnswered || o.rep.Outcome == wire.OrderRecalled:
		d.deliver(o)
	default:
		d.nextRound(retryPause)
	}
}

// noteFault reports whether an outcome has the internal error that exhausts maxFaultTime.
func (d *driver) noteFault(o outcome) bool {
	if wire.Is(o.err, wire.Internal) {
		d.faultySince = cmp.Or(d.faultySince, time.Now())
		return time.Since(d.faultySince) >= maxFaultTime
	}
	if isPoll := o.q.Number == 0 && d.session != nil; !isPoll {
		d.faultySince = time.Time{}
	}
	return false
}

// abandon ends the session after an error that says nothing about the service's state.
func (d *driver) abandon(err error) {
	if s := d.session; s != nil {
		d.answered = s.answered
	}
	d.fail(err)
}

// beginSession continues at the service's next call, unless the service has lost calls and nobody has accepted that.
func (d *driver) beginSession(rep wire.BeginReply) {
	next := max(rep.Next, 1)
	switch {
	case rep.Obstacle != "":
		d.fail(&Error{Why: rep.Obstacle, Next: next, NeedsAcceptance: true})
	case next <= d.answered && !d.accepts.Load():
		d.fail(errLost(next, d.answered))
	default:
		d.session, d.answered = newSession(next, rep.Losses), 0
	}
}

func errLost(from, to uint64) error {
	return &Error{Next: from, NeedsAcceptance: true,
		Why: fmt.Sprintf("the service has lost its calls %d to %d, and this caller does not have them", from, to)}
}

// deliver returns a reply to its caller, or compares it with the one that was returned before the service resumed.
func (d *driver) deliver(o outcome) {
	x, hash := d.session.at(o.q.Number), sha256.Sum256(o.rep.Data)
	switch {
	case o.rep.Outcome == wire.OrderRecalled && x.sends == 1: // Such a reply has no signature.
		d.fail(wire.Refuse(wire.Unverified, "call: the provider claims that a new call has run before"))
	case x.isRepeat() && hash != x.replyHash:
		d.fail(&Error{Next: o.q.Number + 1,
			Why: fmt.Sprintf("two providers have given different replies to call %d, so one is faulty", o.q.Number)})
	default:
		d.isRetrying = false
		d.accepts.Store(false)
		x.replyHash = hash
		x.finish(o.message, nil)
		d.session.markAnswered(o.q.Number)
	}
}

// repeatFrom sends the calls again that a service has lost with its provider.
func (d *driver) repeatFrom(next uint64) {
	s := d.session
	if next < s.base {
		d.abandon(errLost(next, s.base-1))
		return
	}
	d.nextRound(0)
	s.rewind(min(next, s.oldest))
}

// giveWay handles the news that another caller's session has replaced this one. If none of this session's calls can
// have run, they move to a new session. Otherwise they fail.
func (d *driver) giveWay(o outcome) {
	s := d.session
	if o.q.Number != s.first || s.log[0].sends > 1 {
		d.fail(&Error{Next: o.rep.Next, Why: "another process has called the service since this one did"})
		return
	}
	if s.log[0].races++; s.log[0].races == maxRaces {
		d.fail(&Error{Next: o.rep.Next, Why: "another process keeps calling the service"})
		return
	}
	d.nextRound(0)
	s.log[0].sends = 0
	d.session = nil
	if !d.isEnding {
		d.waiting = append(s.log, d.waiting...)
	}
}

// fail ends the session and all its calls with an error. If no call is waiting, the next call gets the error, because
// the program must learn that the service's state no longer follows from its own calls.
func (d *driver) fail(err error) {
	d.nextRound(0)
	calls, s := d.waiting, d.session
	if s != nil {
		calls = append(calls, s.log...)
	}
	d.session, d.waiting = nil, nil
	isHeard := slices.ContainsFunc(calls, func(x *call) bool { return x.done != nil && x.ctx.Err() == nil })
	for _, x := range calls {
		x.finish(nil, err)
	}
	if s == nil {
		return
	}
	if !wire.Is(err, wire.NotFound) && !d.leave(s) && d.isEnding {
		d.failure = err
	}
	if !isHeard && !d.isEnding {
		select {
		case x := <-d.incoming:
			x.finish(nil, err)
		case reply := <-d.ending:
			reply <- d.end()
		case <-d.life.Done():
		}
	}
}
