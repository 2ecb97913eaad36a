package market

import (
	"cmp"
	"iter"
	"math/bits"
	"slices"

	"idlemesh/ledger/record"
)

// Each device of a node has its own advert, price and slots, and is a Candidate of its own. Reputation, ownership and
// distance belong to the node. A task with several GPUs takes a slot on each device of a group; see Task.groups.

// A device is the book's state for one device of a node.
type device struct {
	node         *node
	index        int
	advert       record.Advert
	speeds       classSpeeds
	evidence     Evidence
	busy         uint32
	backoffUntil record.Millis // counts as busy until this time or its next advert
	claimedUntil record.Millis // until this time, the device is kept for the tenant that owns or reserved it
	bucket       *bucket       // index bucket, or nil if the device is not indexed
	indexedRate  record.Amount // rate under which the device is sorted in its bucket
}

// device returns the node's device with index i. It creates missing ones, because a lease can precede the advert.
func (n *node) device(i int) *device {
	for len(n.devices) <= i {
		n.devices = append(n.devices, &device{node: n, index: len(n.devices)})
	}
	return n.devices[i]
}

func (n *node) each(set record.DeviceSet) iter.Seq[*device] {
	return func(yield func(*device) bool) {
		for i := range set.All() {
			if !yield(n.device(i)) {
				return
			}
		}
	}
}

func (n *node) busy() bool {
	return slices.ContainsFunc(n.devices, func(d *device) bool { return d.busy > 0 })
}

func (d *device) candidate(now record.Millis) Candidate {
	n := d.node
	c := Candidate{
		ID: n.id, Index: d.index, Owner: n.owner, Advert: d.advert, Standing: n.reputation.decayedTo(now),
		Age: now - n.since, RTT: n.rtt, Busy: d.busy, Lacks: n.lacks, Evidence: d.evidence, speeds: d.speeds,
	}
	if max(d.backoffUntil, d.claimedUntil, n.poolHeldUntil) > now || n.isBarred(now) {
		c.Busy = max(c.Busy, c.Advert.Slots)
	}
	return c
}

// DeviceCandidate returns the book's view of one device of a node, or the zero Candidate if the device is unknown.
func (b *Book) DeviceCandidate(now record.Millis, id record.NodeID, index int) Candidate {
	n := b.nodes[id]
	if n == nil || index >= len(n.devices) {
		return Candidate{}
	}
	return n.devices[index].candidate(now)
}

// occupy takes one slot on each of the devices, or gives it back if change is -1.
func (b *Book) occupy(id record.NodeID, on record.DeviceSet, change int) {
	for d := range b.node(id).each(on) {
		d.busy += uint32(change)
	}
}

func (b *Book) backOff(id record.NodeID, on record.DeviceSet, until record.Millis) {
	for d := range b.node(id).each(on) {
		d.backoffUntil = until
	}
}

// hasSlot reports whether each of the candidate's devices still has a free slot.
func (b *Book) hasSlot(now record.Millis, c *Candidate) bool {
	for d := range b.nodes[c.ID].each(c.devices()) {
		if new(d.candidate(now)).free() == 0 {
			return false
		}
	}
	return true
}

// byNode yields each run of adjacent candidates that belong to one node.
func byNode(all []Candidate) iter.Seq[[]Candidate] {
	return func(yield func([]Candidate) bool) {
		for from, to := 0, 0; from < len(all); from = to {
			for to++; to < len(all) && all[to].Index > 0 && all[to].ID == all[from].ID; to++ {
			}
			if !yield(all[from:to]) {
				return
			}
		}
	}
}

// bestPerNode returns the first of each node's fits.
func bestPerNode(fits []fit) []fit {
	if !slices.ContainsFunc(fits, func(f fit) bool { return f.Index > 0 }) {
		return fits
	}
	seen := map[record.NodeID]bool{}
	return slices.DeleteFunc(slices.Clone(fits), func(f fit) bool {
		was := seen[f.ID]
		seen[f.ID] = true
		return was
	})
}

// distance orders sets of reasons by how far they keep a device from starting a task. Zero means that it can start.
func (s reasonSet) distance() int {
	lasting := s &^ transientReasons
	switch {
	case s == 0:
		return 0
	case s == 1<<Avoided:
		return 1
	default:
		return 2 + bits.OnesCount32(uint32(lasting))
	}
}

// A group describes the devices that one Candidate stands for if its task needs several.
type group struct {
	devices record.DeviceSet
	misfits reasonSet // reasons why any of the devices cannot run the task
	free    uint32    // fewest free slots among the devices
}

// devices returns the devices on which the candidate would run a task.
func (c *Candidate) devices() record.DeviceSet {
	if c.group != nil {
		return c.group.devices
	}
	return record.DevicesOf(c.Index)
}

// groups returns the candidates unchanged if t needs one device. Otherwise it returns one candidate for each node,
// which stands for the node's best group of devices. That candidate is the group's device with the highest rate, so the
// task's work pays at least the ask of every device, however the task divides it among them.
func (t *Task) groups(all []Candidate, now record.Millis, p record.Params) (groups []Candidate) {
	want := t.Terms.Needs.DeviceCount()
	if want == 1 {
		return all
	}
	type member struct {
		fit
		bad reasonSet
	}
	var members []member
	for devices := range byNode(all) {
		members = members[:0]
		for i := range devices {
			bad, score := assess(t, &devices[i], now, p)
			members = append(members, member{fit{&devices[i], score}, bad})
		}
		slices.SortStableFunc(members, func(x, y member) int {
			return cmp.Or(x.bad.distance()-y.bad.distance(), cmp.Compare(x.Busy, y.Busy), cmp.Compare(x.score, y.score))
		})
		g, lead := &group{free: maxSlots}, members[0].Candidate
		g.misfits.add(TooFewGPUs, len(members) < want)
		for _, m := range members[:min(want, len(members))] {
			g.devices, g.misfits, g.free = g.devices|m.devices(), g.misfits|m.bad, min(g.free, m.free())
			if t.rate(m.Candidate) > t.rate(lead) {
				lead = m.Candidate
			}
		}
		groups = append(groups, *lead)
		groups[len(groups)-1].group = g
	}
	return groups
}

// setDevices records in the step which of the given fits each node may bid on.
func (b *Book) setDevices(s *Step, fits []fit) {
	for _, f := range fits {
		if len(b.nodes[f.ID].devices) > 1 && b.nodes[f.ID].devices[1].advert.Slots > 0 && slices.Contains(s.Ask, f.ID) {
			if s.Devices == nil {
				s.Devices = map[record.NodeID][]record.DeviceSet{}
			}
			s.Devices[f.ID] = append(s.Devices[f.ID], f.devices())
		}
	}
}

// asked returns the sets of devices that a node of the step may bid on.
func (s Step) asked(id record.NodeID) []record.DeviceSet {
	if sets := s.Devices[id]; sets != nil {
		return sets
	}
	return []record.DeviceSet{record.FirstDevice}
}
