package storage

import (
	"maps"
	"sync"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/env"
)

// An accessTable controls who may download and upload blobs, and tracks each account's storage quota.
type accessTable struct {
	mu      sync.Mutex
	readers map[grant]record.Millis // read grants and their expiry times
	writers map[record.NodeID]record.Millis
	quotas  map[record.NodeID]*quota
	funds   map[record.NodeID]knownFunds
	sellers map[record.NodeID]record.Millis // providers that may upload outputs, with expiry times
	// This map gives the account of each registered key that has stored something. All keys of an account share a
	// quota.
	accounts map[record.NodeID]record.NodeID
	// This map gives, for each job body, the tenant that first submitted it. The map is never pruned, and grows by 32
	// bytes per job.
	bodies map[halfHash]halfHash
}

type halfHash [16]byte

// A grant allows a party to download a blob. Tenants get grants for their jobs' inputs and outputs, and providers for
// the inputs of their leases.
type grant struct {
	who  record.NodeID
	blob record.Ref
}

const (
	// uploadTTL is how long an upload counts against the quota if no job references it, in ms.
	uploadTTL = 3_600_000
	// readyTimeout is how long a peer waits for a starting gateway to catch up with the ledger.
	readyTimeout = 20 * time.Second
)

func newAccessTable() *accessTable {
	return &accessTable{readers: map[grant]record.Millis{}, writers: map[record.NodeID]record.Millis{},
		quotas: map[record.NodeID]*quota{}, bodies: map[halfHash]halfHash{},
		funds: map[record.NodeID]knownFunds{}, sellers: map[record.NodeID]record.Millis{},
		accounts: map[record.NodeID]record.NodeID{}}
}

func (t *accessTable) grant(who record.NodeID, until record.Millis, list ...record.Blob) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, b := range list {
		t.readers[grant{who, b.Ref}] = max(t.readers[grant{who, b.Ref}], until)
	}
}

func (t *accessTable) mayRead(who record.NodeID, ref record.Ref, now record.Millis) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.readers[grant{who, ref}] >= now
}

// claimBody records the job's tenant as the owner of the job's encrypted body, unless the body already has an owner.
// The first claimant is always the real owner, because no one else knows the body's hash until the job is in the
// ledger.
func (t *accessTable) claimBody(j Job) {
	t.mu.Lock()
	defer t.mu.Unlock()
	body, tenant := halfHash(j.Value.Body[:]), j.By()
	if _, claimed := t.bodies[body]; !claimed {
		t.bodies[body] = halfHash(tenant[:])
	}
}

// ownsBody reports whether a job's body is unclaimed or belongs to the job's tenant.
func (t *accessTable) ownsBody(j Job) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	tenant := j.By()
	owner, claimed := t.bodies[halfHash(j.Value.Body[:])]
	return !claimed || owner == halfHash(tenant[:])
}

func (t *accessTable) allowUploads(who record.NodeID, until record.Millis) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.writers[who] = max(t.writers[who], until)
}

func (t *accessTable) allowOutputs(provider record.NodeID, until record.Millis) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.writers[provider], t.sellers[provider] = max(t.writers[provider], until), max(t.sellers[provider], until)
}

func (t *accessTable) mayWrite(who record.NodeID, now record.Millis) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.writers[who] >= now
}

func (t *accessTable) expire(now record.Millis) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.readers, func(_ grant, until record.Millis) bool { return until < now })
	maps.DeleteFunc(t.writers, func(_ record.NodeID, until record.Millis) bool { return until < now })
	maps.DeleteFunc(t.sellers, func(_ record.NodeID, until record.Millis) bool { return until < now })
	maps.DeleteFunc(t.funds, func(_ record.NodeID, f knownFunds) bool { return f.until < now })
	for who, q := range t.quotas {
		for ref, item := range q.items {
			if item.until < now {
				q.drop(ref)
			}
		}
		if len(q.items) == 0 {
			delete(t.quotas, who)
		}
	}
}

// grantToTenant charges blobs to the quota of a job's tenant. It also lets the tenant and the job's auditors and
// gateways download those blobs, along with the encrypted list of them.
func (s *Service) grantToTenant(j Job, until record.Millis, list record.Ref, blobs []record.Blob) {
	if until < s.env.Now() {
		return
	}
	s.claims.add(j.Ref(), until, append(refsOf(blobs), list)...)
	s.access.count(j.By(), until, blobs...)
	blobs = append(blobs, record.Blob{Ref: list})
	for _, k := range append(s.env.Mesh().Judges(j.Value), j.Key) {
		s.access.grant(k.ID(), until, blobs...)
	}
	s.grantToGateways(j, until, blobs...)
}

// grantToGateways lets a job's other gateways copy the blobs.
func (s *Service) grantToGateways(j Job, until record.Millis, blobs ...record.Blob) {
	for _, id := range j.Value.Gateways() {
		if id != s.env.ID && j.Value.Replicated() {
			s.access.grant(id, until, blobs...)
		}
	}
}

// becomesReady waits up to readyTimeout for the gateway to catch up with the ledger, and reports whether it has.
func (s *Service) becomesReady() bool {
	select {
	case <-s.env.Ready():
		return true
	case <-time.After(readyTimeout):
		return false
	}
}

// MayWrite reports whether a peer may upload blobs. To protect the disk, uploads are limited to tenants that have
// credits and providers that hold a lease from this gateway.
func (s *Service) MayWrite(peer record.NodeID) bool {
	if !s.becomesReady() {
		return false
	}
	if s.access.mayWrite(peer, s.env.Now()) || s.jobs.HasJobs(peer) {
		return true
	}
	if b, err := s.readFunds(peer); err != nil || b.Free == 0 {
		return false
	}
	s.access.allowUploads(peer, s.env.Now()+env.BalanceCacheTTL)
	return true
}

// MayRead reports whether a peer may fetch a blob from this gateway.
func (s *Service) MayRead(peer record.NodeID, ref record.Ref) bool {
	return s.becomesReady() && s.access.mayRead(peer, ref, s.env.Now())
}

// Grant lets a party download blobs until the given time.
func (s *Service) Grant(who record.NodeID, until record.Millis, blobs ...record.Blob) {
	s.access.grant(who, until, blobs...)
}

// AllowUploads lets a party upload blobs within its quota until the given time, even if it has no credits.
func (s *Service) AllowUploads(who record.NodeID, until record.Millis) {
	s.access.allowUploads(who, until)
}

// AllowOutputs lets a provider upload outputs for the maximum duration of one of the job's leases.
func (s *Service) AllowOutputs(provider record.NodeID, terms record.Job) {
	s.access.allowOutputs(provider, s.env.Now()+record.Millis(terms.Limits.Wall)+record.Span(env.TransferAllowance))
}
