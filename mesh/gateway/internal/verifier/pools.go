package verifier

import (
	"context"
	"maps"
	"slices"
	"sync"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/gateway/internal/relaylog"
	"idlemesh/mesh/internal/check"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox/trace"
)

// This file keeps the messages of pools for their checks. See record.FeatureDigests.

// poolRetention is how long a pool's messages are kept after their last use if no check is pending, in ms.
const poolRetention = 3 * env.Day

// poolsDir holds a savedPool for each job whose messages are kept and that is not being recorded.
const poolsDir = "pools"

// A relayedPool is what the gateway has relayed for one job.
type relayedPool struct {
	*relaylog.Log
	leases   map[record.Ref]bool          // those whose every message was recorded
	replayed map[record.Ref]check.Verdict // the verdicts on lost leases
	links    int                          // leases that are being recorded
	until    record.Millis
	saving   sync.Mutex // orders the changes of links and of the pool's file
}

func newRelayedPool(log *relaylog.Log, now record.Millis) *relayedPool {
	return &relayedPool{
		Log: log, leases: map[record.Ref]bool{}, replayed: map[record.Ref]check.Verdict{}, until: now + poolRetention,
	}
}

// A savedPool lets a relayedPool outlast a restart.
type savedPool struct {
	Index  relaylog.Index `cbor:"1,keyasint"`
	Leases []record.Ref   `cbor:"2,keyasint"`
}

func (v *Service) loadPools() {
	for job, saved := range env.LoadSealed[savedPool](v.env, poolsDir) {
		p := newRelayedPool(relaylog.Open(v.runner.Blobs, saved.Index), v.env.Now())
		for _, lease := range saved.Leases {
			p.leases[lease] = true
		}
		v.pools[job] = p
	}
}

// A LinkStart says what has happened to a lease before this process relays its messages.
type LinkStart uint8

// These are the ways in which a link starts.
const (
	NewLease  LinkStart = iota
	Restarted           // only this gateway has supervised the lease
	TakenOver           // another gateway may have sent it messages
)

// A messageReader is a provider that is recomputing a lease.
type messageReader struct {
	lease record.Ref
	node  record.NodeID
}

// RecordPool returns the log for the messages to a lease's task, or nil if no check needs them. Unless the log is nil,
// the caller calls done after the last message.
func (v *Service) RecordPool(
	job record.Signed[record.Job], lease record.Ref, start LinkStart,
) (_ *relaylog.Log, done func()) {
	if !job.Value.HasDigests() || v.runner == nil {
		return nil, nil
	}
	limit := v.quota()
	v.mu.Lock()
	p := v.pools[job.Ref()]
	if p == nil {
		p = newRelayedPool(relaylog.New(v.runner.Blobs, limit), v.env.Now())
		v.pools[job.Ref()] = p
	}
	switch start {
	case NewLease:
		p.leases[lease] = true
	case TakenOver:
		delete(p.leases, lease)
	}
	v.mu.Unlock()
	v.countLink(job.Ref(), p, 1)
	return p.Log, func() { v.countLink(job.Ref(), p, -1) }
}

// countLink saves a pool when its last link ends. The file is removed while the log grows, because after a crash it
// would make an honest trace look wrong.
func (v *Service) countLink(job record.Ref, p *relayedPool, change int) {
	p.saving.Lock()
	defer p.saving.Unlock()
	v.mu.Lock()
	p.links += change
	p.until = v.env.Now() + poolRetention
	isIdle, leases := p.links == 0, slices.Collect(maps.Keys(p.leases))
	v.mu.Unlock()
	var err error
	if isIdle {
		err = v.env.SaveSealed(poolsDir, job, savedPool{p.Index(), leases})
	} else {
		err = v.env.RemoveSealed(poolsDir, job)
	}
	if err != nil {
		v.env.Log.Warn("cannot record a pool's messages for a restart", "job", job.JobID(), "err", err)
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
		isKept := until >= now && !v.data.IsErased(job) || v.NeedsData(job)
		if isKept || v.env.RemoveSealed(poolsDir, job) != nil {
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
		c.verdict = uncheckable("the gateway lacks the pool's messages, or the snapshot from which the task resumed")
		return nil
	}
	relayed, err := p.Relayed(c.entry.Lease)
	if err != nil {
		c.verdict = uncheckable(err.Error())
		return nil
	}
	c.messages = p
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
	v.readers[reader] = c.messages.Log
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
