package gateway

import (
	"encoding/binary"

	"idlemesh/ledger/record"
	"idlemesh/mesh/market"
)

// A row is a sequence of fixed-size fields. The checkpoint's tables can have millions of rows, which is too many to
// decode by reflection. Reading past the end yields zeros.
type row []byte

func (r *row) putID(id [32]byte) { *r = append(*r, id[:]...) }
func (r *row) putUint(n uint64)  { *r = binary.BigEndian.AppendUint64(*r, n) }

func (r *row) id() (id [32]byte) {
	*r = (*r)[copy(id[:], *r):]
	return id
}

func (r *row) uint() uint64 {
	var b [8]byte
	*r = (*r)[copy(b[:], *r):]
	return binary.BigEndian.Uint64(b[:])
}

// These constants are the sizes of rows in bytes.
const (
	bodyRow  = 32
	grantRow = 32 + 32 + 8
)

// The pack method returns the storage's tables for a checkpoint.
func (s *storage) pack() (bodies, grants, quotas row) {
	s.mu.Lock()
	defer s.mu.Unlock()
	bodies, grants = make(row, 0, len(s.bodies)*bodyRow), make(row, 0, len(s.readers)*grantRow)
	for body, tenant := range s.bodies {
		bodies = append(append(bodies, body[:]...), tenant[:]...)
	}
	for g, until := range s.readers {
		grants.putID(g.who)
		grants.putID(g.blob)
		grants.putUint(uint64(until))
	}
	for who, q := range s.quotas {
		quotas.putID(who)
		quotas.putUint(uint64(len(q.items)))
		for ref, item := range q.items {
			quotas.putID(ref)
			quotas.putUint(uint64(item.size))
			quotas.putUint(uint64(item.until))
		}
	}
	return bodies, grants, quotas
}

// The unpack method replaces the storage's tables with those of a checkpoint.
func (s *storage) unpack(bodies, grants, quotas row) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.bodies, s.readers = make(map[halfHash]halfHash, len(bodies)/bodyRow),
		make(map[grant]record.Millis, len(grants)/grantRow)
	for len(bodies) > 0 {
		pair := bodies.id()
		s.bodies[halfHash(pair[:16])] = halfHash(pair[16:])
	}
	for len(grants) > 0 {
		g := grant{who: grants.id(), blob: grants.id()}
		s.readers[g] = record.Millis(grants.uint())
	}
	for len(quotas) > 0 {
		q := s.quotaLocked(quotas.id())
		for n := quotas.uint(); n > 0 && len(quotas) > 0; n-- {
			q.put(quotas.id(), int64(quotas.uint()), record.Millis(quotas.uint()))
		}
	}
}

// The pack method returns the exchange's tables for a checkpoint. It returns false if a verdict is pending.
func (x *exchange) pack() (reputations, runHistory row, ok bool) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for id, r := range x.book.Reputations() {
		reputations.putID(id)
		for _, n := range []uint64{r.Good, r.Bad, uint64(r.Day), uint64(r.Filled)} {
			reputations.putUint(n)
		}
	}
	runHistory.putUint(uint64(x.leaseTime))
	for p, h := range x.runHistory {
		runHistory.putID(p.tenant)
		runHistory.putID(p.module)
		runHistory.putUint(uint64(h.Took))
		runHistory.putUint(uint64(h.Speed))
	}
	return reputations, runHistory, len(x.verdicts) == 0
}

// The unpack method restores the exchange's tables from a checkpoint that covers the given number of entries.
func (x *exchange) unpack(reputations, runHistory row, entries uint64) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for r := &reputations; len(*r) > 0; {
		x.book.SetReputation(r.id(), market.Reputation{
			Good: r.uint(), Bad: r.uint(), Day: int64(r.uint()), Filled: record.Millis(r.uint()),
		})
	}
	x.verdicts = nil // The reputations already include the verdicts that were replayed.
	x.leaseTime, x.entries = record.Millis(runHistory.uint()), entries
	for r := &runHistory; len(*r) > 0; {
		p := program{tenant: r.id(), module: r.id()}
		x.runHistory[p] = market.RunHistory{Took: record.Millis(r.uint()), Speed: uint32(r.uint())}
	}
}
