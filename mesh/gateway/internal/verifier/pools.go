package verifier

import (
	"context"
	"errors"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/gateway/internal/relaylog"
	"idlemesh/mesh/internal/check"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox/trace"
)

// This file keeps the messages of pools for their checks. See record.FeatureDigests.

// poolRetention is how long a pool's messages are kept after their last use, in ms. A check may wait a day for its
// provider, and another for the gateway's CPU.
const poolRetention = 3 * env.Day

// A relayedPool is what the gateway has relayed for one job.
type relayedPool struct {
	*relaylog.Log
	leases map[record.Ref]bool // those whose every message was recorded
	links  int                 // leases that are being recorded
	until  record.Millis
}

// A messageReader is a provider that is recomputing a lease.
type messageReader struct {
	lease record.Ref
	node  record.NodeID
}

// RecordPool returns the log for the messages to a lease's task, or nil if no check needs them. The lease must not have
// had messages from another process. Unless the log is nil, the caller calls done after the last message.
func (v *Service) RecordPool(job record.Signed[record.Job], lease record.Ref) (_ *relaylog.Log, done func()) {
	if !job.Value.HasDigests() || v.runner == nil {
		return nil, nil
	}
	limit := v.quota()
	v.mu.Lock()
	defer v.mu.Unlock()
	p := v.pools[job.Ref()]
	if p == nil {
		p = &relayedPool{Log: relaylog.New(v.runner.Blobs, limit), leases: map[record.Ref]bool{}}
		v.pools[job.Ref()] = p
	}
	p.leases[lease] = true
	p.links++
	return p.Log, func() {
		p.Flush()
		v.mu.Lock()
		defer v.mu.Unlock()
		p.links--
		p.until = v.env.Now() + poolRetention
	}
}

// expirePools discards the messages that have not been used for poolRetention, or whose jobs have been erased.
func (v *Service) expirePools(now record.Millis) {
	v.mu.Lock()
	idle := map[record.Ref]record.Millis{}
	for job, p := range v.pools {
		if p.links == 0 {
			idle[job] = p.until
		}
	}
	v.mu.Unlock()
	for job, until := range idle {
		if until >= now && !v.data.IsErased(job) {
			continue
		}
		v.mu.Lock()
		p := v.pools[job]
		delete(v.pools, job)
		v.mu.Unlock()
		p.Discard()
	}
}

// checkRelayed decides a case whose trace differs from what the gateway has relayed, or whose messages are gone.
func (v *Service) checkRelayed(c *checkCase) error {
	v.mu.Lock()
	p := v.pools[c.entry.Job]
	isRecorded := p != nil && p.leases[c.entry.Lease]
	if isRecorded {
		p.until = v.env.Now() + poolRetention
	}
	v.mu.Unlock()
	if !isRecorded || c.resumed && c.origin.Blob.Size == 0 {
		return errors.New("the gateway does not have the pool's messages, or the snapshot from which the task resumed")
	}
	relayed, err := p.Relayed(c.entry.Lease)
	if err != nil {
		c.verdict = check.Verdict{Result: record.CheckSkipped, Why: err.Error(), Cause: check.TooLarge}
		return nil
	}
	c.messages = p.Log
	c.run.Message = func(_ context.Context, d trace.Digest) ([]byte, error) { return p.Message(d) }
	why, untraced, err := v.runner.CompareRelayed(c.claim, c.origin.Blob, relayed)
	if err != nil {
		return err
	}
	c.claim.Untraced = untraced
	if why != "" {
		c.verdict = check.Verdict{Result: record.CheckFailed, Why: why}
	} else if verdict, refuted := c.claim.Refuted(); refuted {
		c.verdict = verdict
	}
	return nil
}

// shareMessages lets a provider read a case's messages until the returned function is called.
func (v *Service) shareMessages(c *checkCase, with record.NodeID) (end func()) {
	if c.messages == nil {
		return func() {}
	}
	reader := messageReader{c.entry.Lease, with}
	v.mu.Lock()
	defer v.mu.Unlock()
	v.readers[reader] = c.messages
	return func() {
		v.mu.Lock()
		defer v.mu.Unlock()
		delete(v.readers, reader)
	}
}

// sendMessage handles the PoolMessage RPC.
func (v *Service) sendMessage(_ context.Context, c wire.Caller, q wire.MessageRequest) (wire.MessageReply, error) {
	v.mu.Lock()
	log := v.readers[messageReader{q.Lease, c.ID}]
	v.mu.Unlock()
	if log == nil {
		return wire.MessageReply{}, wire.Refuse(wire.Denied, "the caller has not been asked to recompute this lease")
	}
	data, err := log.Message(q.Digest)
	if err != nil {
		return wire.MessageReply{}, wire.Refuse(wire.NotFound, err.Error())
	}
	return wire.MessageReply{Data: data}, nil
}
