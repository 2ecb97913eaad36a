package market

import (
	"iter"
	"maps"
	"math"

	"idlemesh/ledger/record"
)

// A team's fair shares rest on each member's load: the slots that it holds now, plus the average number that it has
// held recently. The member with the lowest load goes first. No term of a job enters that number.

const (
	// usageHalfLife is the time after which past use counts half, in ms. It is a week, as in Slurm.
	usageHalfLife = 7 * 24 * 3_600_000
	// slotLoad is the load of a slot that is held now. It equals the decayed use of a slot that has been held for ever,
	// which is the half-life divided by ln 2, so a load is in slot-milliseconds.
	slotLoad = usageHalfLife * 1_000_000 / 693_147
	// minUse is the least time that a lease counts for, in ms. The ledger gives a short task's lease no duration.
	minUse = 50
)

// A Roster describes the members of a team.
type Roster interface {
	// Member returns the account on whose behalf a key submits jobs.
	Member(key record.NodeID) record.NodeID
	// SlotLimit returns how many slots a member may hold on the nodes of others, or zero if there is no limit.
	SlotLimit(member record.NodeID) int
}

// keysAsMembers is the Roster in which each key is a member without a limit.
type keysAsMembers struct{}

func (keysAsMembers) Member(key record.NodeID) record.NodeID { return key }
func (keysAsMembers) SlotLimit(record.NodeID) int            { return 0 }

// SetRoster sets where the book looks up a team's members.
func (b *Book) SetRoster(r Roster) { b.roster = r }

// A Usage is a tenant's exponentially decayed use of slots.
type Usage struct {
	Time record.Millis // slot-milliseconds
	At   record.Millis // when Time was right
}

func decay(age record.Millis) float64 { return math.Exp(-float64(max(age, 0)) / slotLoad) }

func (u Usage) at(now record.Millis) record.Millis {
	return record.Millis(math.Round(float64(u.Time) * decay(now-u.At)))
}

// A use is a running lease of any gateway.
type use struct {
	tenant, node record.NodeID
	slots        int
	since        record.Millis
}

// soFar returns the lease's decayed slot-milliseconds.
func (u use) soFar(now record.Millis) record.Millis {
	return record.Millis(float64(u.slots) * max(slotLoad*(1-decay(now-u.since)), minUse))
}

// BeginUse counts a lease towards its tenant's share of a team. Unlike Observe, it is for the leases of all gateways.
func (b *Book) BeginUse(at record.Millis, lease record.Ref, tenant, node record.NodeID, on record.DeviceSet) {
	if b.params.Team {
		b.uses[lease] = use{tenant, node, on.Len(), at}
	}
}

// EndUse turns a lease that was passed to BeginUse into past use.
func (b *Book) EndUse(at record.Millis, lease record.Ref) {
	u, known := b.uses[lease]
	if !known {
		return
	}
	delete(b.uses, lease)
	b.usage[u.tenant] = Usage{b.usage[u.tenant].at(at) + u.soFar(at), at}
}

// Usage yields each tenant's past use.
func (b *Book) Usage() iter.Seq2[record.NodeID, Usage] { return maps.All(b.usage) }

// SetUsage replaces all past use with what Usage has yielded earlier. The book keeps the map.
func (b *Book) SetUsage(all map[record.NodeID]Usage) { b.usage = all }

// A share is what a tenant has of the mesh.
type share struct {
	load     int64
	slots    int // held now
	borrowed int // the part of slots that is on the nodes of others
	limit    int // on borrowed; zero means none
}

// hasRoom reports whether the tenant's limit allows that many more slots.
func (s *share) hasRoom(slots int) bool { return s.limit == 0 || s.borrowed+slots <= s.limit }

// take adds slots, or removes them if the number is negative.
func (s *share) take(slots int, isBorrowed bool) {
	s.load += int64(slots) * slotLoad
	s.slots += slots
	if isBorrowed {
		s.borrowed += slots
	}
}

// A shareTable holds the tenants' shares at one moment. Outside a team, each key is a tenant, and past use is not
// counted.
type shareTable struct {
	roster   Roster
	byMember map[record.NodeID]*share
	members  map[record.NodeID]record.NodeID // caches the roster
}

func (t *shareTable) member(key record.NodeID) record.NodeID {
	member, known := t.members[key]
	if !known {
		member = t.roster.Member(key)
		t.members[key] = member
	}
	return member
}

// of returns the share of a key's member.
func (t *shareTable) of(key record.NodeID) *share {
	member := t.member(key)
	if t.byMember[member] == nil {
		t.byMember[member] = &share{limit: t.roster.SlotLimit(member)}
	}
	return t.byMember[member]
}

func newShareTable(r Roster) *shareTable {
	return &shareTable{r, map[record.NodeID]*share{}, map[record.NodeID]record.NodeID{}}
}

// teamShares returns the members' shares, which include the slots that auctions hold for them.
func (b *Book) teamShares(now record.Millis) *shareTable {
	t := newShareTable(b.roster)
	take := func(tenant, node record.NodeID, slots int) {
		t.of(tenant).take(slots, t.member(node) != t.member(tenant))
	}
	for tenant, u := range b.usage {
		t.of(tenant).load += int64(u.at(now))
	}
	for _, u := range b.uses {
		take(u.tenant, u.node, u.slots)
		t.of(u.tenant).load += int64(u.soFar(now))
	}
	for _, h := range b.holds {
		take(h.tenant, h.node, h.devices.Len())
	}
	return t
}
