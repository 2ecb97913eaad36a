// Package badge computes providers' reputations and badges from the ledger.
//
// A Book is a pure function of the entries that it has been given, in integer arithmetic, so everyone who has the log
// gets the same bits. Entries must come from a log that the accounting rules accept. A Book is not safe for concurrent
// use.
package badge

import (
	"slices"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/internal/diskmap"
)

const (
	day = 86_400_000
	ppm = 1_000_000
	// leaseMemory is the number of days for which a check or a verdict can still be attributed to its lease.
	leaseMemory = 60
	pruneEvery  = 10 // days
)

// A Book holds the state from which badges are computed.
type Book struct {
	file     record.Params
	params   account.Schedule
	owners   account.Owners
	gateways map[record.NodeID]bool // current and former

	saved
	numbers map[record.NodeID]uint32 // positions in saved.Parties
	jobs    map[shortRef]uint32      // the tenant of each open job
	leases  *diskmap.Map[shortRef, lease]
}

// saved is the part of a Book that MarshalBinary encodes by reflection.
type saved struct {
	Entries uint64
	Time    record.Millis
	Parties []record.NodeID
	Nodes   map[record.NodeID]*node
	Sellers map[record.Ref]record.NodeID // the key that may sell each device, by the hash of its UUID
}

// A shortRef is the first half of a Ref, which halves the memory for a log's leases.
type shortRef [16]byte

func short(r record.Ref) shortRef { return shortRef(r[:16]) }

type lease struct {
	provider, tenant uint32
	day              uint32
	counts           bool // a gateway made the lease for a tenant other than the provider's owner
}

// node is the record of one provider.
type node struct {
	Since       record.Millis // time of its first lease or observation
	Tallies     map[uint32]*tally
	Findings    []finding
	Uptime      uptime
	Tests       []Test // the latest result for each claim, sorted by device and claim
	Endorsement record.Endorsement
	Endorsed    record.Millis
}

// A finding is a failed check or a lost dispute.
type finding struct {
	Lease shortRef
	At    record.Millis
}

// New returns the Book of a mesh's empty log.
func New(m record.Mesh) *Book { return NewOnDisk(m, "") }

// NewOnDisk is like New, but keeps the leases of the last two months in a scratch file at path. The caller must close
// the Book.
func NewOnDisk(m record.Mesh, path string) *Book {
	b := &Book{
		file: m.Params, gateways: map[record.NodeID]bool{}, numbers: map[record.NodeID]uint32{},
		jobs: map[shortRef]uint32{}, leases: diskmap.New[shortRef, lease](path),
		Nodes: map[record.NodeID]*node{}, Sellers: map[record.Ref]record.NodeID{},
	}
	for _, g := range m.File().Gateways {
		b.gateways[g.Key.ID()] = true
	}
	return b
}

// Err returns an error once the scratch file could not be read. Badges may then ignore some entries.
func (b *Book) Err() error { return b.leases.Err() }

// Close deletes the scratch file.
func (b *Book) Close() { b.leases.Close() }

// Head returns the number of entries so far, and the ledger time of the last one.
func (b *Book) Head() (entries uint64, at record.Millis) { return b.Entries, b.Time }

// Add applies the entry at an index. It returns the nodes whose badge or claims may have changed for a reason other
// than the end of a lease.
func (b *Book) Add(index uint64, at record.Millis, s record.Summary) (changed []record.NodeID) {
	if s.Entry != nil {
		b.addMeshEntry(at, s)
	}
	if index < b.Entries { // UnmarshalBinary has restored everything else that the entry did.
		return nil
	}
	if today := account.Day(at); today/pruneEvery != account.Day(b.Time)/pruneEvery {
		b.leases.DeleteFunc(func(_ shortRef, l lease) bool { return l.day+leaseMemory < today })
	}
	b.Entries, b.Time = index+1, at
	switch s.Kind {
	case record.TypeJob:
		if b.gateways[s.Author] {
			b.jobs[short(s.Job)] = b.number(s.Party)
		}
	case record.TypeLease:
		b.beginLease(at, s)
	case record.TypeSettle, record.TypeCut, record.TypeClose:
		b.endLease(at, s)
	case record.TypeCheck:
		return b.addCheck(at, s.Lease, s.Result)
	case record.TypeResolve:
		if r := s.Entry.Resolve; r.Verdict == record.Upheld {
			return b.addCheck(at, r.Lease, record.CheckFailed)
		}
	case record.TypeRuling:
		return b.addRuling(*s.Entry.Ruling)
	case record.TypeObservation:
		return b.addObservation(at, *s.Entry.Observation)
	case record.TypeEndorsement:
		n := b.node(s.Entry.Endorsement.Node)
		n.Endorsement, n.Endorsed = *s.Entry.Endorsement, at
		return []record.NodeID{n.Endorsement.Node}
	}
	return nil
}

// addMeshEntry applies the entries about keys, owners, members and parameters.
func (b *Book) addMeshEntry(at record.Millis, s record.Summary) {
	switch e := s.Entry; {
	case b.owners.Apply(s.Author, at, *e):
	case e.Change != nil:
		b.params = b.params.After(at, b.file, *e.Change)
	case e.Membership != nil:
		for _, g := range e.Membership.Gateways {
			b.gateways[g.Key.ID()] = true
		}
	}
}

func (b *Book) number(id record.NodeID) uint32 {
	n, ok := b.numbers[id]
	if !ok {
		n = uint32(len(b.Parties))
		b.numbers[id], b.Parties = n, append(b.Parties, id)
	}
	return n
}

func (b *Book) node(id record.NodeID) *node {
	n := b.Nodes[id]
	if n == nil {
		n = &node{}
		b.Nodes[id] = n
	}
	return n
}

// seen returns the record of a node that was active at the given time.
func (b *Book) seen(id record.NodeID, at record.Millis) *node {
	n := b.node(id)
	if n.Since == 0 {
		n.Since = at
	}
	return n
}

// group returns the account that stands behind a key: its owner's, or else its own.
func (b *Book) group(key record.NodeID) record.NodeID {
	if owner := b.owners.Of(key); owner != (record.NodeID{}) {
		return owner
	}
	return b.owners.Account(key)
}

func (b *Book) beginLease(at record.Millis, s record.Summary) {
	tenant, admitted := b.jobs[short(s.Job)]
	if !admitted {
		return
	}
	b.seen(s.Party, at)
	b.leases.Set(short(s.Lease), lease{provider: b.number(s.Party), tenant: tenant, day: account.Day(at),
		counts: b.gateways[s.Author] && b.group(s.Party) != b.group(b.Parties[tenant])})
}

// endLease applies a settlement, a cut or the close of a job. A cut by the tenant and a preemption are not the
// provider's fault.
func (b *Book) endLease(at record.Millis, s record.Summary) {
	if s.Last || s.Kind == record.TypeClose {
		delete(b.jobs, short(s.Job))
	}
	l, _ := b.leases.Get(short(s.Lease))
	if !l.counts || s.Preempted || s.Kind == record.TypeCut && !b.gateways[s.Author] {
		return
	}
	t := b.tally(l, at)
	t.Paid += uint64(min(s.Paid, paidCap))
	if s.End.Paid() {
		t.Finished += ppm
	} else if s.End != record.Saved {
		t.Lost += ppm
	}
}

// tally returns what a lease's provider has done for its tenant, decayed to the given time.
func (b *Book) tally(l lease, at record.Millis) *tally {
	n := b.node(b.Parties[l.provider])
	t := n.Tallies[l.tenant]
	if t == nil {
		if n.Tallies == nil {
			n.Tallies = map[uint32]*tally{}
		}
		t = &tally{Day: account.Day(at)}
		n.Tallies[l.tenant] = t
	}
	*t = t.decayedTo(account.Day(at))
	return t
}

// addCheck counts a passed check like its lease. A failed check counts whoever the tenant was.
func (b *Book) addCheck(at record.Millis, ref record.Ref, result record.CheckResult) []record.NodeID {
	l, known := b.leases.Get(short(ref))
	switch {
	case known && result == record.CheckFailed:
		n := b.node(b.Parties[l.provider])
		n.Findings = slices.DeleteFunc(n.Findings, func(f finding) bool { return at-f.At > findingMemory })
		n.Findings = append(n.Findings, finding{short(ref), at})
	case l.counts && (result == record.CheckPassed || result == record.CheckClose):
		b.tally(l, at).Passed += ppm
	default:
		return nil
	}
	return []record.NodeID{b.Parties[l.provider]}
}

// addRuling removes a finding that the keepers have dismissed.
func (b *Book) addRuling(r record.Ruling) []record.NodeID {
	l, known := b.leases.Get(short(r.Lease))
	if !known || r.Verdict != record.Dismissed {
		return nil
	}
	n := b.node(b.Parties[l.provider])
	if i := slices.IndexFunc(n.Findings, func(f finding) bool { return f.Lease == short(r.Lease) }); i >= 0 {
		n.Findings = slices.Delete(n.Findings, i, i+1)
	}
	return []record.NodeID{b.Parties[l.provider]}
}
