package ordered

import (
	"context"
	"fmt"
	"slices"
	"time"

	"idlemesh/mesh/delay"
	"idlemesh/mesh/wire"
)

// This file hands a session's unsaved calls to a gateway, so that they outlast their caller.

// leaveTimeout limits the one attempt to hand over the calls of a session that has failed.
const leaveTimeout = 5 * time.Second

// A remainder is what an ending Caller has yet to hand over. It is zero if there is nothing.
type remainder struct {
	calls wire.KeptCalls
	err   error
}

// End fails the calls that have no reply, and closes the Caller once the answered ones would survive the loss of their
// provider. That takes one round trip if a gateway can keep them. Otherwise End waits for a snapshot, and repeats the
// calls meanwhile if they are lost.
func (c *Caller) End(ctx context.Context) error {
	defer c.Close()
	c.startDriver()
	for {
		left := c.remainder()
		if left.calls.Session == 0 {
			return left.err
		}
		rep, err := c.service.Keep(ctx, left.calls)
		switch {
		case err == nil && rep.IsSafe, wire.Is(err, wire.NotFound):
			return nil
		case err == nil && rep.Unsaved != "":
			return errUnsaved(rep.Unsaved)
		case err != nil && !isTransient(err) && ctx.Err() == nil:
			return err
		case !delay.Sleep(ctx, retryPause):
			return fmt.Errorf("call: the last calls are not saved yet, and would be lost with their provider: %w", ctx.Err())
		}
	}
}

func errUnsaved(why string) error {
	return &wire.Error{Code: wire.Funds,
		Text: "call: the last calls would be lost with their provider, because the service cannot be saved: " + why}
}

func isTransient(err error) bool {
	return wire.Is(err, wire.Unavailable) || wire.Is(err, wire.Internal)
}

func (c *Caller) remainder() remainder {
	reply := make(chan remainder, 1)
	select {
	case c.ending <- reply:
		return <-reply
	case <-c.life.Done():
		return remainder{}
	}
}

// admit queues a new call, unless the Caller is ending.
func (d *driver) admit(x *call) {
	if d.isEnding {
		x.finish(nil, errClosed)
		return
	}
	d.waiting = append(d.waiting, x)
}

// end fails the calls that wait for a reply, so that no program sees a reply that the remainder lacks.
func (d *driver) end() remainder {
	d.isEnding = true
	for _, x := range d.waiting {
		x.finish(nil, errClosed)
	}
	d.waiting = nil
	s := d.session
	if s == nil {
		return remainder{err: d.failure}
	}
	for _, x := range s.log {
		x.finish(nil, errClosed)
	}
	s.log = slices.DeleteFunc(s.log, func(x *call) bool { return x.sends == 0 })
	return remainder{calls: s.kept()}
}

// leave tries once to hand over the calls of a session that has failed, and reports whether they are safe. If they are
// not, the gateway still knows that a loss may have taken some.
func (d *driver) leave(s *session) bool {
	ctx, cancel := context.WithTimeout(d.life, leaveTimeout)
	defer cancel()
	rep, err := d.service.Keep(ctx, s.kept())
	return err == nil && rep.IsSafe
}

// kept describes the session for a gateway. It includes the calls that were sent and have no reply, because the calls
// of a later session may build on them.
func (s *session) kept() wire.KeptCalls {
	q := wire.KeptCalls{Session: s.id, First: s.first, Losses: s.losses, From: s.base}
	if s.answered >= s.first {
		q.Answered = s.answered
	}
	size := 0
	for _, x := range s.log {
		if x.sends == 0 {
			break
		}
		size += len(x.envelope)
		if x.large != nil || size > wire.MaxKeptBytes || len(q.Calls) == wire.MaxKeptCalls {
			q.Calls = nil
			break
		}
		q.Calls = append(q.Calls, wire.KeptCall{Data: x.envelope, Reply: x.replyHash})
	}
	return q
}
