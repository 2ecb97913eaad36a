package fleet

import (
	"iter"

	"idlemesh/ledger/record"
	"idlemesh/mesh/badge"
	"idlemesh/mesh/gateway/internal/packed"
	"idlemesh/mesh/market"
)

// Tables are the service's part of a checkpoint.
type Tables struct {
	Reputations, RunHistory, Badges packed.Table
	// Leases yields the rest of Badges, and may be read while entries are applied. Unpack needs both joined in Badges.
	Leases iter.Seq[[]byte]
}

const leaseIndex = "leases.index"

// usageRow takes the place of the module's hash in those rows of the run history that hold a tenant's use of a team.
var usageRow = record.Ref{'u', 's', 'a', 'g', 'e'}

// Err returns an error once the disk has failed to return a part of the service's tables.
func (f *Service) Err() error { return f.currentBadges().Err() }

func (f *Service) currentBadges() *badge.Book {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.badges
}

// Pack returns the service's tables. It returns false while a dispute's verdict has yet to reach its provider's
// reputation. No entry may be applied meanwhile.
func (f *Service) Pack() (t Tables, ok bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for id, r := range f.book.Reputations() {
		t.Reputations.PutID(id)
		for _, n := range []uint64{r.Good, r.Bad, uint64(r.Day), uint64(r.Filled)} {
			t.Reputations.PutUint(n)
		}
	}
	t.RunHistory.PutUint(uint64(f.leaseTime))
	for p, h := range f.runHistory {
		t.RunHistory.PutID(p.tenant)
		t.RunHistory.PutID(p.module)
		t.RunHistory.PutUint(uint64(h.Took))
		t.RunHistory.PutUint(uint64(h.Speed))
	}
	for tenant, u := range f.book.Usage() {
		t.RunHistory.PutID(tenant)
		t.RunHistory.PutID(usageRow)
		t.RunHistory.PutUint(uint64(u.Time))
		t.RunHistory.PutUint(uint64(u.At))
	}
	var err error
	t.Badges, t.Leases, err = f.badges.Snapshot()
	return t, err == nil && len(f.verdicts) == 0
}

// Unpack restores the tables of a checkpoint that covers the given number of entries. It calls replay to apply those of
// the entries that the checkpoint does not summarise. After an error, nothing has changed and replay was not called.
func (f *Service) Unpack(t Tables, entries uint64, replay func()) error {
	badges := badge.NewOnDisk(f.env.MeshFile, f.env.Path(leaseIndex))
	if err := badges.UnmarshalBinary(t.Badges); err != nil {
		badges.Close()
		return err
	}
	f.mu.Lock()
	f.badges = badges
	f.mu.Unlock()
	replay()

	// The saved tables already count the replayed leases and verdicts, so they replace the current values.
	f.mu.Lock()
	defer f.mu.Unlock()
	for r := &t.Reputations; len(*r) > 0; {
		f.book.SetReputation(r.ID(), market.Reputation{
			Good: r.Uint(), Bad: r.Uint(), Day: int64(r.Uint()), Filled: record.Millis(r.Uint()),
		})
	}
	f.verdicts, f.leaseTime, f.entries = nil, record.Millis(t.RunHistory.Uint()), entries
	usage := map[record.NodeID]market.Usage{}
	for r := &t.RunHistory; len(*r) > 0; {
		p := program{tenant: r.ID(), module: r.ID()}
		if p.module == usageRow {
			usage[p.tenant] = market.Usage{Time: record.Millis(r.Uint()), At: record.Millis(r.Uint())}
			continue
		}
		f.runHistory[p] = market.RunHistory{Took: record.Millis(r.Uint()), Speed: uint32(r.Uint())}
	}
	f.book.SetUsage(usage)
	return nil
}
