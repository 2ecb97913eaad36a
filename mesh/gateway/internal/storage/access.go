package storage

import (
	"cmp"
	"context"
	"maps"
	"sync"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/internal/diskmap"
)

// An accessTable controls who may download and upload blobs, and tracks each account's storage quota.
type accessTable struct {
	readers *diskmap.Map[grant, record.Millis] // read grants and their expiry times
	// This map gives, for each job body, the tenant that first submitted it. The map is never pruned, and grows by 32
	// bytes per job.
	bodies *diskmap.Map[halfHash, halfHash]

	mu      sync.Mutex
	writers map[record.NodeID]record.Millis
	funds   map[record.NodeID]knownFunds
	sellers map[record.NodeID]record.Millis // providers that may upload outputs, with expiry times
	// This map gives the account of each registered key that has stored something. All keys of an account share a
	// quota.
	accounts map[record.NodeID]record.NodeID
	// These fields track the blobs that count against each account's quota: its uploads and its jobs' inputs and
	// outputs. Without quotas, a tenant could fill the disk for free by submitting jobs that end up being refunded.
	charges *diskmap.Map[grant, quotaItem]
	stored  map[record.NodeID]int64 // the sum of an account's charges, in bytes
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

func newAccessTable(e *env.Env) *accessTable {
	return &accessTable{
		readers: diskmap.New[grant, record.Millis](e.Path("readers.index")),
		bodies:  diskmap.New[halfHash, halfHash](e.Path("bodies.index")),
		charges: diskmap.New[grant, quotaItem](e.Path("charges.index")),
		writers: map[record.NodeID]record.Millis{}, stored: map[record.NodeID]int64{},
		funds: map[record.NodeID]knownFunds{}, sellers: map[record.NodeID]record.Millis{},
		accounts: map[record.NodeID]record.NodeID{},
	}
}

// extend makes a grant last at least until the given time.
func extend(grants *diskmap.Map[grant, record.Millis], g grant, until record.Millis) {
	grants.Update(g, func(old record.Millis, _ bool) (record.Millis, bool) { return max(old, until), true })
}

func (t *accessTable) grant(who record.NodeID, until record.Millis, list ...record.Blob) {
	for _, b := range list {
		extend(t.readers, grant{who, b.Ref}, until)
	}
}

func (t *accessTable) mayRead(who record.NodeID, ref record.Ref, now record.Millis) bool {
	until, _ := t.readers.Get(grant{who, ref})
	return until >= now
}

// claimBody records the job's tenant as the owner of the job's encrypted body, unless the body already has an owner.
// The first claimant is always the real owner, because no one else knows the body's hash until the job is in the
// ledger.
func (t *accessTable) claimBody(j Job) {
	tenant := j.By()
	t.bodies.Update(halfHash(j.Value.Body[:]), func(owner halfHash, _ bool) (halfHash, bool) {
		return cmp.Or(owner, halfHash(tenant[:])), true
	})
}

// ownsBody reports whether a job's body is unclaimed or belongs to the job's tenant.
func (t *accessTable) ownsBody(j Job) bool {
	tenant := j.By()
	owner, claimed := t.bodies.Get(halfHash(j.Value.Body[:]))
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
	t.readers.DeleteFunc(func(_ grant, until record.Millis) bool { return until < now })
	for g, item := range t.charges.All() {
		if item.until < now {
			t.mu.Lock()
			if current, _ := t.charges.Get(g); current.until < now {
				t.refundLocked(g)
			}
			t.mu.Unlock()
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.writers, func(_ record.NodeID, until record.Millis) bool { return until < now })
	maps.DeleteFunc(t.sellers, func(_ record.NodeID, until record.Millis) bool { return until < now })
	maps.DeleteFunc(t.funds, func(_ record.NodeID, f knownFunds) bool { return f.until < now })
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

// MayWrite reports whether a peer may upload blobs. To protect the disk, uploads are limited to tenants that could
// submit a job and providers that hold a lease from this gateway.
func (s *Service) MayWrite(peer record.NodeID) bool {
	if !s.becomesReady() {
		return false
	}
	if s.access.mayWrite(peer, s.env.Now()) || s.jobs.HasJobs(peer) {
		return true
	}
	if ok, _ := s.env.MaySubmit(context.Background(), peer); !ok {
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

// AllowUploads gives a checker a provider's quota until the given time, even if it has no credits and has had no lease.
func (s *Service) AllowUploads(who record.NodeID, until record.Millis) {
	s.access.allowOutputs(who, until)
}

// AllowOutputs lets a provider upload outputs for the maximum duration of one of the job's leases.
func (s *Service) AllowOutputs(provider record.NodeID, terms record.Job) {
	longest := record.Millis(terms.Limits.Wall) + record.Span(env.OverrunAllowance(terms))
	s.access.allowOutputs(provider, s.env.Now()+longest)
}
