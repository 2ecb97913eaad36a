package market

import (
	"slices"
	"testing"

	"idlemesh/ledger/record"
)

func freeTasks(k int) []Task {
	all := tasks(k)
	for i := range all {
		all[i].Terms.MaxPrice, all[i].Terms.MaxTotal, all[i].Tiered = 0, 0, true
	}
	return all
}

func TestTeamPlacesTasksWhereTheyEndFirst(t *testing.T) {
	type device struct {
		speed     uint32
		rtt, used record.Millis
	}
	for name, tc := range map[string]struct {
		devices []device
		tasks   int
		near    bool
		want    []int // tasks on each device
	}{
		"a GPU before a CPU":                {[]device{{speed: 2}, {speed: 1000, used: now}}, 1, false, []int{0, 1}},
		"a shared GPU before a CPU":         {[]device{{speed: 2}, {speed: 1000}}, 4, false, []int{0, 4}},
		"a CPU once the GPU is full":        {[]device{{speed: 2}, {speed: 1000}}, 5, false, []int{1, 4}},
		"similar devices in turn":           {[]device{{speed: 1030, used: now}, {speed: 1000}}, 1, false, []int{0, 1}},
		"similar devices share a job":       {[]device{{speed: 1030}, {speed: 1000}}, 4, false, []int{2, 2}},
		"distance does not count":           {[]device{{1000, 80, 0}, {400, 1, 0}}, 1, false, []int{1, 0}},
		"distance counts for a nearby task": {[]device{{1000, 80, 0}, {400, 1, 0}}, 1, true, []int{0, 1}},
	} {
		var nodes []Candidate
		var bids []Bid
		for i, d := range tc.devices {
			c := asking(i, 0)
			c.Advert.Device.Speed, c.RTT, c.Standing.Filled = d.speed, d.rtt, d.used
			nodes = append(nodes, c)
			for slot := range uint64(4) {
				b := bid(c, 0)
				b.Nonce = slot
				bids = append(bids, b)
			}
		}
		waiting := freeTasks(tc.tasks)
		if tc.near {
			waiting[0].Terms.Needs.Near = id(9)
		}
		of, _ := market(nodes...)
		res, err := Decide(waiting, bids, of, record.Ref{1}, record.TeamParams())
		got := make([]int, len(nodes))
		for _, a := range res.Awards {
			got[a.Bid.By[0]]++
			if a.Rate != 0 {
				t.Errorf("%s: the rate is %v", name, a.Rate)
			}
		}
		if err != nil || !slices.Equal(got, tc.want) {
			t.Errorf("%s: the devices got %v tasks, want %v: %v", name, got, tc.want, err)
		}
	}
}

// savedRuns returns a run on the node for each of the tenants. A later one has begun more recently.
func savedRuns(node record.NodeID, tenants ...int) (runs []Run) {
	for i, tenant := range tenants {
		runs = append(runs, Run{Lease: record.Ref{byte(i)}, Node: node, Tier: record.Bronze, Tenant: id(tenant),
			Opened: now - 9e7, Since: now - 9e6 + record.Millis(i), Most: 2, Saved: true, Expires: now + 9e7})
	}
	return runs
}

func leasesOf(runs []Run) (leases []byte) {
	for _, r := range runs {
		leases = append(leases, r.Lease[0])
	}
	return leases
}

// newTeamBook returns the book of a team whose nodes have the given slots.
func newTeamBook(t *testing.T, slots ...uint32) (b *testBook, nodes []record.NodeID) {
	b = &testBook{T: t, Book: NewBook(record.TeamParams(), 0)}
	for i, n := range slots {
		a := asking(1, 0).Advert
		a.Slots, a.Free = n, n
		nodes = append(nodes, id(100+i))
		b.advertise(now, nodes[i], a)
	}
	return b, nodes
}

// fullTeam returns the book of a team whose only node is filled by runs that began some time ago.
func fullTeam(t *testing.T, ago record.Millis, holders ...int) (*testBook, []Run) {
	b, nodes := newTeamBook(t, uint32(len(holders)))
	runs := savedRuns(nodes[0], holders...)
	for i, r := range runs {
		b.Leased(now, r.Lease, r.Node, Task{Shard: uint32(i)})
		b.BeginUse(now-ago, r.Lease, r.Tenant, r.Node, record.FirstDevice)
	}
	return b, runs
}

func waitingOf(member, k int, waited record.Millis) []Task {
	all := freeTasks(k)
	for i := range all {
		all[i].Job, all[i].Tenant, all[i].Since = record.Ref{byte(member)}, id(member), now-waited
	}
	return all
}

// limits is a Roster with limits on slots.
type limits map[record.NodeID]int

func (limits) Member(key record.NodeID) record.NodeID { return key }
func (l limits) SlotLimit(member record.NodeID) int   { return l[member] }

func TestTeamPreemptsForFairShares(t *testing.T) {
	const ann, bob, newcomer = 1, 2, 3
	gold := func(r *Run) { r.Tier = record.Gold }
	unsaved := func(r *Run) { r.Saved = false }
	for name, tc := range map[string]struct {
		holders     []int
		change      func(*Run)
		ago, waited record.Millis
		limit       int
		want        []byte
	}{
		"half of four slots":         {holders: []int{ann, ann, ann, ann}, want: []byte{3, 2}},
		"up to the limit":            {holders: []int{ann, ann, ann, ann}, limit: 1, want: []byte{3}},
		"from the largest share":     {holders: []int{ann, ann, ann, bob}, want: []byte{2}},
		"not a member's last slot":   {holders: []int{ann, bob}},
		"but after a time slice":     {holders: []int{ann}, ago: 2 * timeSlice, want: []byte{0}},
		"not soon without snapshots": {holders: []int{ann, ann}, change: unsaved},
		"but after a long wait":      {holders: []int{ann, ann}, change: unsaved, waited: lossPatience, want: []byte{1}},
		"never the last of those":    {holders: []int{ann}, change: unsaved, ago: 2 * timeSlice, waited: lossPatience},
		"not soon if it expires":     {holders: []int{ann, ann}, change: func(r *Run) { r.Expires = now }},
		"not from the owner":         {holders: []int{ann, ann}, change: func(r *Run) { r.ByOwner = true }},
		"from any tier":              {holders: []int{ann, ann}, change: gold, want: []byte{1}},
	} {
		b, runs := fullTeam(t, tc.ago, tc.holders...)
		b.SetRoster(limits{id(newcomer): tc.limit})
		for i := 0; tc.change != nil && i < len(runs); i++ {
			tc.change(&runs[i])
		}
		b.Enqueue(now, waitingOf(newcomer, 4, max(tc.waited, preemptAfter))...)
		if got := leasesOf(b.Preempt(now, runs)); !slices.Equal(got, tc.want) {
			t.Errorf("%s: preempted %v, want %v", name, got, tc.want)
		}
	}
}

func TestTeamGivesSlotsByRecentUseAndLimit(t *testing.T) {
	const ann, bob = 1, 2
	for name, tc := range map[string]struct {
		slots  uint32
		limits limits
		want   [2]int
	}{
		"the lighter user first": {slots: 1, want: [2]int{0, 1}},
		"then both in turn":      {slots: 5, want: [2]int{2, 3}},
		"up to a limit":          {slots: 5, limits: limits{id(bob): 1}, want: [2]int{4, 1}},
	} {
		b, _ := newTeamBook(t, tc.slots)
		b.SetRoster(tc.limits)
		b.SetUsage(map[record.NodeID]Usage{id(ann): {Time: 60_000, At: now}})
		b.Enqueue(now, slices.Concat(waitingOf(ann, 9, 9000), waitingOf(bob, 9, 0))...)
		var got [2]int
		for _, s := range b.Next(now) {
			got[s.Tasks[0].Tenant[0]-1] += len(s.Tasks)
		}
		if got != tc.want {
			t.Errorf("%s: the members got %v slots, want %v", name, got, tc.want)
		}
	}
}

func TestTeamsPoolWaitsForLighterUsers(t *testing.T) {
	const ann, bob = 1, 2
	for heavier, want := range map[int]bool{ann: false, bob: true} {
		b, _ := newTeamBook(t, 1, 1)
		b.SetUsage(map[record.NodeID]Usage{id(heavier): {Time: 60_000, At: now}})
		b.Enqueue(now, waitingOf(bob, 1, 0)...)
		if _, isReady := b.Assemble(now, waitingOf(ann, 2, 0), nil); isReady != want {
			t.Errorf("member %d has used more, and the pool's start is %v", heavier, isReady)
		}
	}
}

func TestDrainMovesWhatLosesNothingOrNeverEnds(t *testing.T) {
	b, runs := fullTeam(t, 0, 1, 1, 1)
	runs[0].Saved, runs[1].Saved, runs[1].IsService = false, false, true
	b.SetDrained(runs[0].Node, "new driver")
	if got := leasesOf(b.Preempt(now, runs)); !slices.Equal(got, []byte{2, 1}) {
		t.Errorf("preempted %v", got)
	}
}

// The first job can use only the node whose run is leaving anyway, so the order of the two jobs decides the result.
func TestOwnersPreemptInTheOrderOfTheirWaits(t *testing.T) {
	for range 50 {
		b, nodes := newTeamBook(t, 1, 1)
		runs := savedRuns(nodes[0], 1, 1)
		runs[0].Leaving, runs[1].Node = true, nodes[1]
		for i, r := range runs {
			b.Leased(now, r.Lease, r.Node, Task{Shard: uint32(i)})
		}
		b.Claim(now, Holding{Owned: nodes[:1]}, waitingOf(2, 1, 2*ownerPatience)...)
		b.Claim(now, Holding{Owned: nodes}, waitingOf(3, 1, ownerPatience)...)
		if got := leasesOf(b.Preempt(now, runs)); !slices.Equal(got, []byte{1}) {
			t.Fatalf("preempted %v", got)
		}
	}
}

func TestOwnerPreemptsColleaguesOnItsNode(t *testing.T) {
	for name, tc := range map[string]struct {
		tasks  int
		waited record.Millis
		change func(runs []Run)
		market bool
		want   []byte
	}{
		"one run for each task": {tasks: 2, waited: ownerPatience, want: []byte{2, 1}},
		"of any tier, also unsaved": {tasks: 3, waited: ownerPatience, want: []byte{2, 0, 1},
			change: func(runs []Run) { runs[0].Tier, runs[1].Saved = record.Gold, false }},
		"none while a run is leaving": {tasks: 1, waited: ownerPatience,
			change: func(runs []Run) { runs[0].Leaving = true }},
		"not its own, but one at its limit": {tasks: 3, waited: ownerPatience, want: []byte{2, 0},
			change: func(runs []Run) { runs[1].ByOwner, runs[2].Most = true, 0 }},
		"not at once":        {tasks: 1, waited: ownerPatience - 1},
		"not outside a team": {tasks: 1, waited: ownerPatience, market: true},
	} {
		b, nodes := newTestBook(t, 3)
		p := record.TeamParams()
		p.Team = !tc.market
		b.SetParams(p)
		runs, waiting := savedRuns(nodes[0], 1, 1, 1), freeTasks(tc.tasks)
		for i, r := range runs {
			b.Leased(now, r.Lease, r.Node, Task{Shard: uint32(i)})
		}
		if tc.change != nil {
			tc.change(runs)
		}
		for i := range waiting {
			waiting[i].Since = now - tc.waited
		}
		b.Claim(now, Holding{Owned: nodes}, waiting...)
		if got := leasesOf(b.Preempt(now, runs)); !slices.Equal(got, tc.want) {
			t.Errorf("%s: preempted %v, want %v", name, got, tc.want)
		}
		if late := b.Preempt(now+claimHold, runs); len(late) > 0 {
			t.Errorf("%s: preempted %v after the owner had stopped waiting", name, leasesOf(late))
		}
	}
}
