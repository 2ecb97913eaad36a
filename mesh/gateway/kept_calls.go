package gateway

import (
	"context"
	"crypto/sha256"
	"fmt"
	"math"
	"sync"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/calllog"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/gateway/internal/receipt"
	"idlemesh/mesh/wire"
)

// This file stands in for the callers of a durable service that have exited; see wire.KeptCalls. It keeps their unsaved
// calls on all the job's gateways, repeats them after a loss, and lets no session begin while answered calls are
// missing.

const (
	// copyTimeout is how long a caller waits for another gateway to store a change. That gateway then counts as lost.
	copyTimeout = 2 * time.Second
	// repeatWait is how long a caller that is still there has to repeat its calls, before they count as lost.
	repeatWait = 3 * wire.PollEvery
)

// keptCalls is a job's part of this file. The job's lock guards it.
type keptCalls struct {
	log          *calllog.Log // nil until its first use
	confirmed    confirmation
	isConfirming bool
	missingSince time.Time // when a new caller first found calls to be missing; zero if none are

	untilLoss  context.Context // see durableService; nil until its first use after each loss
	signalLoss context.CancelFunc
}

// noteLoss ends the messages that are on their way to a provider whose lease has been cut.
func (k *keptCalls) noteLoss() {
	if k.untilLoss != nil {
		k.signalLoss()
		k.untilLoss = nil
	}
}

// A confirmation says that a run has had the calls up to a number.
type confirmation struct {
	run   record.Ref
	calls uint64
}

func (g *Gateway) callLogLocked(j *job) (_ *calllog.Log, err error) {
	if j.calls.log == nil {
		j.calls.log, err = calllog.Open(g.env, j.ref)
	}
	return j.calls.log, err
}

func (g *Gateway) dropKeptCallsLocked(j *job) {
	if j.calls.log != nil {
		j.calls.log.Delete()
		j.calls.log = nil
	}
}

// beginCalls handles the BeginCalls RPC.
func (g *Gateway) beginCalls(ctx context.Context, _ wire.Caller, q wire.BeginRequest) (none wire.BeginReply, _ error) {
	s, err := g.findDurable(ctx, q.Job)
	if err != nil {
		return none, err
	}
	// The log is read first, because a call that is added to it later may also be later than the provider's answer.
	history := s.log.History()
	var unsaved string
	var asking sync.WaitGroup
	if !q.AcceptsLoss {
		asking.Go(func() { unsaved = s.requestSnapshot(ctx, 0) })
	}
	order, err := s.call(ctx, wire.OrderedCall{})
	asking.Wait()
	if err != nil {
		return none, err
	}
	now, err := g.viewDurable(s.job)
	if err != nil {
		return none, err
	}
	history.Differs = s.log.History().Differs
	rep := wire.BeginReply{Next: order.Next, Losses: now.losses, Obstacle: history.Missing(order.Next, now.losses)}
	switch {
	case s.awaitsRepeats(rep.Obstacle != ""):
		return none, wire.Refuse(wire.Unavailable, "call: the service waits for its last caller to repeat its calls")
	case rep.Obstacle != "" && q.AcceptsLoss:
		rep.Obstacle = ""
		return rep, s.share(ctx, wire.KeptCalls{Event: wire.LossAccepted, Losses: now.losses, Answered: order.Next - 1})
	case rep.Obstacle == "" && unsaved != "":
		rep.Obstacle = "the service cannot be saved, so a call could be lost with its provider: " + unsaved
	}
	return rep, nil
}

// awaitsRepeats reports whether calls have been missing for less than repeatWait.
func (s durableService) awaitsRepeats(areMissing bool) bool {
	s.job.mu.Lock()
	defer s.job.mu.Unlock()
	since := &s.job.calls.missingSince
	if !areMissing {
		*since = time.Time{}
	} else if since.IsZero() {
		*since = time.Now()
	}
	return areMissing && time.Since(*since) < repeatWait
}

// noteSession records that a session has begun, or has outlasted a loss, if a message and its reply show that. A
// session's first reply thus leaves the gateway only once the session is on disk.
func (s durableService) noteSession(ctx context.Context, q wire.OrderedCall, rep wire.OrderedReply) error {
	if q.Number != 0 && q.Number != q.First {
		return nil
	}
	h := s.log.History()
	hasRun := rep.Outcome == wire.OrderAnswered || rep.Outcome == wire.OrderRecalled
	switch {
	case q.Number != 0 && hasRun && q.First > h.First:
		h.Session, h.First = q.Session, q.First
	case q.Number == 0 && h.IsOpen && q.Session == h.Session && rep.Next >= q.Oldest && s.losses > h.Losses:
	default:
		return nil
	}
	return s.share(ctx, wire.KeptCalls{Event: wire.SessionActive, Session: h.Session, First: h.First, Losses: s.losses})
}

// keepCalls handles the KeepCalls RPC.
func (g *Gateway) keepCalls(ctx context.Context, _ wire.Caller, q wire.KeptCalls) (none wire.KeepReply, _ error) {
	s, err := g.findDurable(ctx, q.Job)
	if err != nil {
		return none, err
	}
	if q.Event != wire.SessionEnded {
		return none, wire.Refuse(wire.Invalid, "call: a caller can only end its session")
	}
	if !s.log.HasRoomFor(q) {
		q.Calls = nil
	}
	if err := s.share(ctx, q); err != nil {
		return none, err
	}
	s.acknowledge(q)
	if s.log.Covers(q, s.saved) {
		return wire.KeepReply{IsSafe: true}, nil
	}
	return wire.KeepReply{Unsaved: s.requestSnapshot(ctx, q.Answered)}, nil
}

// acknowledge tells the provider in the background that a caller who leaves needs no more replies, not even to its
// unanswered calls. A service that has exited waits for that.
func (s durableService) acknowledge(q wire.KeptCalls) {
	routes, _ := s.serviceLeases(s.job)
	if len(routes) == 0 {
		return
	}
	s.env.Work.Go(func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, env.ProbeTimeout)
		defer cancel()
		_, _ = s.forward(ctx, routes[0], wire.OrderedCall{Session: q.Session, Oldest: math.MaxUint64})
	})
}

// copyCalls handles the CopyCalls RPC.
func (g *Gateway) copyCalls(ctx context.Context, c wire.Caller, q wire.KeptCalls) (wire.Ack, error) {
	s, err := g.findDurable(ctx, q.Job)
	if err != nil {
		return wire.Ack{}, err
	}
	s.job.mu.Lock()
	isParty := s.job.usesLocked(c.ID)
	s.job.mu.Unlock()
	if !isParty {
		return wire.Ack{}, wire.Refuse(wire.Denied, "call: the job belongs to other gateways")
	}
	if !s.log.HasRoomFor(q) {
		q.Calls = nil
	}
	return wire.Ack{}, s.log.Add(q)
}

// share adds a change to the log here and on the job's other gateways. A gateway that fails to store it has used up the
// one loss that a call must survive, so its error is ignored.
func (s durableService) share(ctx context.Context, q wire.KeptCalls) error {
	q.Job = s.job.ref
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), copyTimeout)
	defer cancel()
	var copies sync.WaitGroup
	defer copies.Wait()
	for _, id := range s.job.signed.Value.Gateways() {
		if id != s.env.ID && !s.env.Peers.IsDown(id) {
			copies.Go(func() { _, _ = wire.Call(ctx, s.env.Open, id, wire.CopyCalls, q) })
		}
	}
	return s.log.Add(q)
}

// requestSnapshot asks a running service's provider to save the calls up to a number, and returns why it cannot. It
// returns "" if there is no answer, because the usual snapshots then still come.
func (s durableService) requestSnapshot(ctx context.Context, upTo uint64) (unsaved string) {
	routes, _ := s.serviceLeases(s.job)
	if len(routes) == 0 {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, env.ProbeTimeout)
	defer cancel()
	rep, _ := wire.Call(ctx, s.env.Open, routes[0].Node, wire.SaveCalls,
		wire.SaveRequest{Lease: routes[0].Lease, UpTo: upTo})
	return fmt.Sprintf("%.*s", receipt.MaxText, rep.Unsaved)
}

// repeatFrom sends the service the kept calls from a number on, as their own sessions did. The provider runs each once,
// however many requests repeat it at the same time.
func (s durableService) repeatFrom(ctx context.Context, route wire.Route, number uint64) error {
	for ; ; number++ {
		c, ok := s.log.At(number)
		if !ok {
			return nil
		}
		rep, err := s.forward(ctx, route,
			wire.OrderedCall{Number: number, Session: c.Session, First: c.First, Oldest: number, Data: c.Data})
		switch {
		case err != nil:
			return err
		case rep.Outcome != wire.OrderAnswered && rep.Outcome != wire.OrderRecalled:
			return wire.Refuse(wire.Unavailable, "call: the service is catching up")
		case c.HasReply() && sha256.Sum256(rep.Data) != c.Reply:
			return s.share(ctx, wire.KeptCalls{Event: wire.RepliesDiffer, From: number, Losses: s.losses})
		}
	}
}

// tendKeptCalls forgets the calls that are saved, and repeats those that a service has lost. It does not wait for the
// next caller, because the service's outputs must hold the calls too.
func (g *Gateway) tendKeptCalls(context.Context) {
	for _, j := range append(g.jobs.withRole(roleSupervisor), g.jobs.withRole(roleStandby)...) {
		if !j.signed.Value.IsDurable() {
			continue
		}
		if s, err := g.viewDurable(j); err == nil {
			s.log.Forget(s.saved)
			s.confirmLater()
		}
	}
}

// confirmLater makes sure in the background that the service's present run has had the kept calls.
func (s durableService) confirmLater() {
	if !s.log.Has(s.saved + 1) {
		return
	}
	route, err := s.routeCall(s.job)
	want := confirmation{route.Lease, s.log.History().Answered}
	j := s.job
	j.mu.Lock()
	defer j.mu.Unlock()
	if err != nil || !j.state.supervised() || j.calls.isConfirming || j.calls.confirmed == want {
		return
	}
	j.calls.isConfirming = true
	s.env.Work.Go(func(ctx context.Context) {
		_, err := s.call(ctx, wire.OrderedCall{})
		j.mu.Lock()
		defer j.mu.Unlock()
		j.calls.isConfirming = false
		if err == nil {
			j.calls.confirmed = want
		}
	})
}
