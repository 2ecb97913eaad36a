package verifier

import (
	"context"
	"crypto/rand"
	"errors"
	"maps"
	"path/filepath"
	"slices"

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

const (
	// poolsDir holds a savedPool for each job whose messages are kept.
	poolsDir = "pools"
	// journalsDir holds a relaylog.Journal for each of the same jobs.
	journalsDir = "pool-journals"
)

// A relayedPool is what the gateway has relayed for one job.
type relayedPool struct {
	*relaylog.Log
	saved    savedPool
	leases   map[record.Ref]bool          // those whose every message was recorded
	replayed map[record.Ref]check.Verdict // the verdicts on lost leases
	links    int                          // leases that are being recorded
	until    record.Millis
}

// A savedPool lets a relayedPool outlast a restart.
type savedPool struct {
	Index  relaylog.Index `cbor:"1,keyasint"`
	Leases []record.Ref   `cbor:"2,keyasint"`
	// Key is the journal's encryption key. It is zero for a new pool, and for a pool that an earlier release has saved.
	Key [32]byte `cbor:"3,keyasint,omitzero"`
}

// openPool returns a job's pool, and starts its journal if it has none.
func (v *Service) openPool(job record.Ref, saved savedPool) *relayedPool {
	var journal *relaylog.Journal
	if v.env.Dir != "" {
		journal = &relaylog.Journal{Path: filepath.Join(v.env.Path(journalsDir), job.String()), Key: saved.Key}
	}
	if journal != nil && saved.Key == [32]byte{} {
		rand.Read(journal.Key[:])
		if err := env.WriteFile(journal.Path, nil); err != nil {
			v.env.Log.Warn("cannot record a pool's messages for a restart", "job", job.JobID(), "err", err)
			journal = nil
		} else {
			saved.Key = journal.Key
		}
	}
	p := &relayedPool{
		Log: relaylog.Open(v.runner.Blobs, saved.Index, journal), saved: saved, until: v.env.Now() + poolRetention,
		leases: map[record.Ref]bool{}, replayed: map[record.Ref]check.Verdict{},
	}
	for _, lease := range saved.Leases {
		p.leases[lease] = true
	}
	return p
}

func (v *Service) loadPools() {
	for job, saved := range env.LoadSealed[savedPool](v.env, poolsDir) {
		v.pools[job] = v.openPool(job, saved)
	}
}

// A LinkStart says what has happened to a lease before this process relays its messages.
type LinkStart uint8

// A link is the relay of messages to one lease's task. These constants are the situations in which a link starts.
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
	v.savingPools.Lock()
	defer v.savingPools.Unlock()
	v.mu.Lock()
	p := v.pools[job.Ref()]
	v.mu.Unlock()
	if p == nil {
		p = v.openPool(job.Ref(), savedPool{Index: relaylog.Index{Room: v.quota()}})
	}
	v.mu.Lock()
	v.pools[job.Ref()] = p
	switch start {
	case NewLease:
		p.leases[lease] = true
	case TakenOver:
		delete(p.leases, lease)
	}
	p.links++
	p.saved.Leases = slices.Collect(maps.Keys(p.leases))
	v.mu.Unlock()
	v.savePool(job.Ref(), p)
	return p.Log, func() { v.endLink(p) }
}

// savePool writes a pool's file. If that fails, it removes the old file, because stale contents could make an honest
// trace look wrong after a restart. The caller holds savingPools.
func (v *Service) savePool(job record.Ref, p *relayedPool) {
	var err error
	if p.saved.Key != [32]byte{} {
		if err = v.env.SaveSealed(poolsDir, job, p.saved); err == nil {
			return
		}
	}
	if err = errors.Join(err, v.env.RemoveSealed(poolsDir, job)); err != nil {
		v.env.Log.Warn("cannot record a pool's messages for a restart", "job", job.JobID(), "err", err)
	}
}

// endLink frees a pool's memory when its last link ends.
func (v *Service) endLink(p *relayedPool) {
	v.mu.Lock()
	p.links--
	p.until = v.env.Now() + poolRetention
	isIdle := p.links == 0
	v.mu.Unlock()
	if isIdle {
		p.Flush()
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
