package storage

import (
	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/packed"
)

// Tables are the service's part of a checkpoint.
type Tables struct{ Bodies, Grants, Quotas, Claims packed.Table }

// Pack returns the service's tables. They may include the effects of entries that the checkpoint does not cover,
// because applying an entry again grants nothing new.
func (s *Service) Pack() (t Tables) {
	t.Bodies, t.Grants, t.Quotas = s.access.pack()
	t.Claims = s.claims.pack()
	return t
}

// Unpack restores the tables of a checkpoint. It must be called before any entry is applied.
func (s *Service) Unpack(t Tables) {
	s.access.unpack(t.Bodies, t.Grants, t.Quotas)
	s.claims.unpack(t.Claims)
}

// These constants are the sizes of rows in bytes.
const (
	bodyRow  = 32
	grantRow = 32 + 32 + 8
)

// pack returns the tables for a checkpoint.
func (t *accessTable) pack() (bodies, grants, quotas packed.Table) {
	t.mu.Lock()
	defer t.mu.Unlock()
	bodies, grants = make(packed.Table, 0, len(t.bodies)*bodyRow), make(packed.Table, 0, len(t.readers)*grantRow)
	for body, tenant := range t.bodies {
		bodies = append(append(bodies, body[:]...), tenant[:]...)
	}
	for g, until := range t.readers {
		grants.PutID(g.who)
		grants.PutID(g.blob)
		grants.PutUint(uint64(until))
	}
	for who, q := range t.quotas {
		quotas.PutID(who)
		quotas.PutUint(uint64(len(q.items)))
		for ref, item := range q.items {
			quotas.PutID(ref)
			quotas.PutUint(uint64(item.size))
			quotas.PutUint(uint64(item.until))
		}
	}
	return bodies, grants, quotas
}

// unpack replaces the tables with those of a checkpoint.
func (t *accessTable) unpack(bodies, grants, quotas packed.Table) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.bodies, t.readers = make(map[halfHash]halfHash, len(bodies)/bodyRow),
		make(map[grant]record.Millis, len(grants)/grantRow)
	for len(bodies) > 0 {
		pair := bodies.ID()
		t.bodies[halfHash(pair[:16])] = halfHash(pair[16:])
	}
	for len(grants) > 0 {
		g := grant{who: grants.ID(), blob: grants.ID()}
		t.readers[g] = record.Millis(grants.Uint())
	}
	for len(quotas) > 0 {
		q := t.quotaLocked(quotas.ID())
		for n := quotas.Uint(); n > 0 && len(quotas) > 0; n-- {
			q.put(quotas.ID(), int64(quotas.Uint()), record.Millis(quotas.Uint()))
		}
	}
}
