package market

import (
	"encoding/binary"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"idlemesh/ledger/record"
)

// In the simulated team, eight members always keep work waiting. The other two own nodes, and submit a job now and
// then. Member 0 also owns a node, with a single slot.
const (
	simMembers, simBusyMembers = 10, 8

	simSecond record.Millis = 1000
	simMinute               = 60 * simSecond
	simDay                  = 24 * 60 * simMinute
)

// A simTask is a task that waits or runs.
type simTask struct {
	Task
	member   int
	left     record.Millis
	saves    bool
	overflow record.Millis
	run      Run // zero while the task waits
	ends     record.Millis
}

type simNode struct {
	id    record.NodeID
	slots uint32
	owner int // a member, or -1
}

// A teamSim drives a Book as a gateway does. A preempted run always takes its whole notice.
type teamSim struct {
	*testing.T
	rng   *rand.Rand
	book  *Book
	now   record.Millis
	nodes []simNode
	tasks []*simTask
	refs  uint64

	nextVisit   [simMembers]record.Millis
	used        [simMembers]record.Millis
	ownerWaits  []record.Millis
	preemptions int
}

func (s *teamSim) newRef() (r record.Ref) {
	s.refs++
	binary.BigEndian.PutUint64(r[:], s.refs)
	return r
}

// submit adds a job. A member's typical length runs from 10 minutes to 21 hours. Members 6 and 7, who have the longest
// jobs, always choose the terms that would keep a slot in a market. The others choose theirs at random.
func (s *teamSim) submit(member int) {
	terms := record.Job{Shards: 1, Tier: record.Gold, Expires: s.now + 29*simDay}
	saves, overflow := false, record.Millis(0)
	if member != 6 && member != 7 {
		terms.Tier = record.Bronze + record.Tier(s.rng.IntN(3))
		terms.Preemptions, terms.Retries = s.rng.Uint32N(3), s.rng.Uint32N(4)
		saves = s.rng.IntN(3) > 0
	}
	length := 10 * simMinute << (member % simBusyMembers)
	switch {
	case member >= simBusyMembers:
		overflow = -1
	case member == 5 && s.rng.IntN(2) == 0:
		terms.Needs.Node = s.nodes[s.rng.IntN(len(s.nodes)-1)].id
	case member > 0:
		terms.Shards += s.rng.Uint32N(3)
	}
	job := s.newRef()
	for shard := range terms.Shards {
		s.tasks = append(s.tasks, &simTask{
			Task:   Task{Job: job, Terms: terms, Tenant: id(member), Shard: shard, Attempt: 1, Since: s.now, Tiered: true},
			member: member, saves: saves, overflow: overflow, left: length/2 + record.Millis(s.rng.Int64N(int64(length))),
		})
	}
}

func (s *teamSim) submitAll() {
	var waiting [simMembers]int
	for _, t := range s.tasks {
		if t.ends == 0 {
			waiting[t.member]++
		}
	}
	for member, n := range waiting {
		switch {
		case member < simBusyMembers && n < 2:
			s.submit(member)
		case member >= simBusyMembers && s.now >= s.nextVisit[member]:
			s.submit(member)
			s.nextVisit[member] = s.now + simDay/8 + record.Millis(s.rng.Int64N(int64(simDay/2)))
		}
	}
}

func (s *teamSim) advert(n simNode) record.Advert {
	a := good(0).Advert
	a.Seq, a.Expires, a.Ask, a.Slots, a.Free = s.refs+uint64(s.now), s.now+simMinute, 0, n.slots, n.slots
	a.Tiers = []record.Tier{record.Bronze, record.Silver, record.Gold}
	a.Windows = []record.Window{{From: s.now, Until: s.now + 60*simDay}}
	return a
}

func (s *teamSim) start(task Task, node record.NodeID) {
	t := s.tasks[slices.IndexFunc(s.tasks, func(t *simTask) bool { return t.Job == task.Job && t.Shard == task.Shard })]
	byOwner := slices.Contains(s.book.Owned(t.Tenant), node)
	t.run = Run{Lease: s.newRef(), Node: node, Tier: t.Terms.Tier, Since: s.now, Most: math.MaxUint32, Saved: t.saves,
		Tenant: t.Tenant, ByOwner: byOwner, Expires: t.Terms.Expires}
	t.ends = s.now + t.left
	s.book.Leased(s.now, t.run.Lease, node, task)
	s.book.BeginUse(s.now, t.run.Lease, t.Tenant, node, record.FirstDevice)
	if t.member >= simBusyMembers {
		s.ownerWaits = append(s.ownerWaits, s.now-t.Since)
	}
}

func (s *teamSim) endRuns() {
	s.tasks = slices.DeleteFunc(s.tasks, func(t *simTask) bool {
		if t.ends == 0 || t.ends > s.now {
			return false
		}
		ran := s.now - t.run.Since
		s.used[t.member] += ran
		s.book.Ended(s.now, t.run.Lease, false)
		s.book.EndUse(s.now, t.run.Lease)
		isDone := ran >= t.left
		if t.saves {
			t.left -= ran
		}
		t.run, t.ends, t.Since = Run{}, 0, s.now
		return isDone
	})
}

func (s *teamSim) place() {
	for _, t := range s.tasks {
		owned := s.book.Owned(t.Tenant)
		switch {
		case t.ends != 0:
		case len(owned) == 0:
			s.book.Enqueue(s.now, t.Task)
		default:
			for _, step := range s.book.Claim(s.now, Holding{Owned: owned, Overflow: t.overflow}, t.Task).Steps {
				s.start(step.Tasks[0], step.Ask[0])
			}
		}
	}
	for _, step := range s.book.Next(s.now) {
		if step.Err != nil {
			s.Fatal(step.Err)
		}
		res, err := s.book.Decide(s.now, step, s.bids(step), s.newRef())
		if err != nil {
			s.Fatal(err)
		}
		for _, a := range res.Awards {
			s.start(a.Task, a.Bid.By)
		}
	}
}

// bids returns a bid for each free slot of the nodes that a step asks.
func (s *teamSim) bids(step Step) (bids []Bid) {
	for _, n := range s.nodes {
		free := int(n.slots)
		for _, t := range s.tasks {
			if t.run.Node == n.id {
				free--
			}
		}
		for i := 0; i < free && slices.Contains(step.Ask, n.id); i++ {
			a := s.advert(n)
			bids = append(bids, Bid{By: n.id, Job: step.Tasks[0].Job, Device: a.Device, Window: a.Windows[0],
				Expires: s.now + 2000, Nonce: uint64(i)})
		}
	}
	return bids
}

func (s *teamSim) preempt() {
	var runs []Run
	for _, t := range s.tasks {
		if t.ends != 0 {
			runs = append(runs, t.run)
		}
	}
	for _, r := range s.book.Preempt(s.now, runs) {
		t := s.tasks[slices.IndexFunc(s.tasks, func(t *simTask) bool { return t.run.Lease == r.Lease })]
		t.run.Leaving = true
		t.ends = min(t.ends, s.now+r.NoticeIn(s.book.params))
		s.preemptions++
	}
}

// nextEvent skips the time in which nothing happens. Until an owner may preempt, it advances as a gateway's timer does.
func (s *teamSim) nextEvent() record.Millis {
	next := min(s.now+10*simMinute, slices.Min(s.nextVisit[simBusyMembers:]))
	for _, t := range s.tasks {
		if t.ends != 0 {
			next = min(next, t.ends)
		} else if t.member >= simBusyMembers && s.now-t.Since < ownerPatience {
			next = min(next, s.now+simSecond)
		}
	}
	return next
}

func simulateMonth(t *testing.T, seed uint64) *teamSim {
	s := &teamSim{T: t, rng: rand.New(rand.NewPCG(seed, 0)), book: NewBook(record.TeamParams(), 0), now: now}
	s.nodes = []simNode{{id(100), 4, -1}, {id(101), 2, -1}, {id(102), 2, 8}, {id(103), 1, 9}, {id(104), 1, 0}}
	for ; s.now < now+30*simDay; s.now = s.nextEvent() {
		s.endRuns()
		for _, n := range s.nodes {
			if err := s.book.Advert(s.now, n.id, s.advert(n)); err != nil {
				t.Fatal(err)
			}
			if n.owner >= 0 {
				s.book.SetOwner(n.id, id(n.owner))
			}
		}
		s.submitAll()
		s.place()
		s.preempt()
	}
	for _, task := range s.tasks {
		if task.ends != 0 {
			s.used[task.member] += s.now - task.run.Since
		}
	}
	return s
}

func TestTeamSharesAMonthFairly(t *testing.T) {
	const tolerance = 0.2
	for seed := range uint64(2) {
		s := simulateMonth(t, seed)
		var total record.Millis
		for _, used := range s.used[:simBusyMembers] {
			total += used
		}
		var worst float64
		for member, used := range s.used[:simBusyMembers] {
			off := math.Abs(float64(used)*simBusyMembers/float64(total) - 1)
			worst = max(worst, off)
			if off > tolerance {
				t.Errorf("seed %d: member %d is %.0f %% off an equal share: %v", seed, member, 100*off, s.used)
			}
		}
		if total < 9*30*simDay {
			t.Errorf("seed %d: the members have used only %d of 300 slot-days", seed, total/simDay)
		}
		longest := slices.Max(s.ownerWaits)
		if notice := ownerPatience + Notice(record.Bronze) + simSecond; longest > notice {
			t.Errorf("seed %d: an owner has waited %d ms, want at most %d", seed, longest, notice)
		}
		t.Logf("seed %d: shares within %.1f %%, %d preemptions, the longest of %d owners' waits is %v",
			seed, 100*worst, s.preemptions, len(s.ownerWaits), longest.Duration())
	}
}
