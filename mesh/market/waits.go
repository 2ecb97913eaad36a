package market

import (
	"fmt"
	"slices"

	"idlemesh/ledger/record"
)

// Waits explains why the tasks of a team wait, in words that every member may read. It is a copy of the book's facts,
// so a long queue can be explained without the book. An answer takes at most one look at each device.
type Waits struct {
	now     record.Millis
	params  record.Params
	devices []Candidate
	drained map[record.NodeID]string
	shares  map[record.NodeID]*share // by member
	loads   []int64                  // of the members whose tasks wait for any free slot, in ascending order
}

// Waits returns the facts that explain the waits of some tenants at the given time.
func (b *Book) Waits(now record.Millis, tenants []record.NodeID) *Waits {
	shares := b.teamShares(now)
	w := &Waits{now: now, params: b.params, devices: b.candidates(now), drained: map[record.NodeID]string{}}
	for id, n := range b.nodes {
		if n.drained != "" {
			w.drained[id] = n.drained
		}
	}
	seen := map[*share]bool{}
	for _, q := range b.jobs {
		if s := shares.of(q.tenant); !seen[s] && s.hasRoom(1) {
			seen[s] = true
			w.loads = append(w.loads, s.load)
		}
	}
	for _, tenant := range tenants {
		shares.of(tenant)
	}
	slices.Sort(w.loads)
	w.shares = shares.byMember
	return w
}

func (w *Waits) share(member record.NodeID) *share {
	if s := w.shares[member]; s != nil {
		return s
	}
	return &share{}
}

// Ahead returns the number of waiting members that go before a member.
func (w *Waits) Ahead(member record.NodeID) int {
	n, _ := slices.BinarySearch(w.loads, w.share(member).load)
	return n
}

// Restriction says which directive of an operator keeps a member's task from getting some slots, or returns "".
func (w *Waits) Restriction(member record.NodeID, t Task, slots int) (why string) {
	if s := w.share(member); !s.hasRoom(slots) {
		return "an operator has limited the member to " + counted(s.limit, "slot", "slots")
	}
	if len(w.drained) == 0 {
		return ""
	}
	var first *Candidate
	devices := t.groups(w.devices, w.now, w.params)
	for i := range devices {
		switch c := &devices[i]; {
		case misfits(&t, c, w.now, w.params)&^transientReasons != 0:
		case w.drained[c.ID] == "":
			return ""
		case first == nil || slices.Compare(c.ID[:], first.ID[:]) < 0:
			first = c
		}
	}
	if first == nil {
		return ""
	}
	return fmt.Sprintf("an operator has drained node %s: %s", first.ID.Short(), w.drained[first.ID])
}

// Contention says why a member's task waits, if no directive holds it back.
func (w *Waits) Contention(member record.NodeID, t Task) string {
	why := "no device that fits is online"
	devices := t.groups(w.devices, w.now, w.params)
	for i := range devices {
		switch c := &devices[i]; {
		case w.drained[c.ID] != "" || misfits(&t, c, w.now, w.params)&^transientReasons != 0:
		case c.absence(w.now) != absence{}:
			why = "the devices that fit are paused or outside their hours"
		case w.Ahead(member) > 0:
			return "the devices are busy, and " + counted(w.Ahead(member), "member goes", "members go") + " first"
		default:
			return "the devices are busy, and the member goes next"
		}
	}
	return why
}
