package storage

import (
	"iter"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/packed"
)

// Tables hold some of the rows of the service's part of a checkpoint.
type Tables struct{ Bodies, Grants, Quotas, Claims packed.Table }

// chunkSize is the number of bytes after which Pack yields its rows.
const chunkSize = 64 << 10

// Pack yields the service's tables in chunks, each of which is valid until the next one. They may include the effects
// of entries that the checkpoint does not cover, because applying an entry again grants nothing new. They are
// incomplete if Err returns an error afterwards.
func (s *Service) Pack() iter.Seq[Tables] {
	return func(yield func(Tables) bool) {
		var t Tables
		stopped := func() bool {
			if len(t.Bodies)+len(t.Grants)+len(t.Quotas)+len(t.Claims) < chunkSize {
				return false
			}
			more := yield(t)
			t = Tables{t.Bodies[:0], t.Grants[:0], t.Quotas[:0], t.Claims[:0]}
			return !more
		}
		for body, tenant := range s.access.bodies.All() {
			t.Bodies = append(append(t.Bodies, body[:]...), tenant[:]...)
			if stopped() {
				return
			}
		}
		for g, until := range s.access.readers.All() {
			t.Grants.PutID(g.who)
			t.Grants.PutID(g.blob)
			t.Grants.PutUint(uint64(until))
			if stopped() {
				return
			}
		}
		for g, item := range s.access.charges.All() {
			t.Quotas.PutID(g.who)
			t.Quotas.PutUint(1) // The format allows several charges after one account.
			t.Quotas.PutID(g.blob)
			t.Quotas.PutUint(uint64(item.size))
			t.Quotas.PutUint(uint64(item.until))
			if stopped() {
				return
			}
		}
		for job := range s.claims.jobs.All() {
			s.claims.pack(job, &t.Claims)
			if stopped() {
				return
			}
		}
		yield(t)
	}
}

// Unpack adds the rows of a checkpoint. It must be called before any entry is applied.
func (s *Service) Unpack(chunks iter.Seq[Tables]) {
	for _, m := range s.indexes() {
		defer m.BulkLoad()()
	}
	for t := range chunks {
		s.access.unpack(t.Bodies, t.Grants, t.Quotas)
		s.claims.unpack(t.Claims)
	}
}

func (t *accessTable) unpack(bodies, grants, quotas packed.Table) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for len(bodies) > 0 {
		pair := bodies.ID()
		t.bodies.Set(halfHash(pair[:16]), halfHash(pair[16:]))
	}
	for len(grants) > 0 {
		extend(t.readers, grant{who: grants.ID(), blob: grants.ID()}, record.Millis(grants.Uint()))
	}
	for len(quotas) > 0 {
		who := t.accountLocked(quotas.ID())
		for n := quotas.Uint(); n > 0 && len(quotas) > 0; n-- {
			t.chargeLocked(grant{who, quotas.ID()}, quotaItem{int64(quotas.Uint()), record.Millis(quotas.Uint())})
		}
	}
}

func (t *claimTable) pack(job record.Ref, r *packed.Table) {
	t.mu.Lock()
	defer t.mu.Unlock()
	c, refs := t.blobsLocked(job)
	r.PutID(job)
	r.PutUint(uint64(c.until))
	r.PutUint(uint64(len(refs)))
	for _, ref := range refs {
		r.PutID(ref)
	}
}

// unpack adds the claims of a checkpoint, except those of jobs that have been erased since.
func (t *claimTable) unpack(r packed.Table) {
	var refs []record.Ref
	for len(r) > 0 {
		job, until := r.ID(), record.Millis(r.Uint())
		refs = refs[:0]
		for n := r.Uint(); n > 0 && len(r) > 0; n-- {
			refs = append(refs, r.ID())
		}
		t.add(job, until, refs...)
	}
}
