package market

import (
	"bytes"
	"cmp"
	"slices"

	"idlemesh/ledger/record"
)

// These limits keep preemption rare and limit how much it can delay the preempted job.
const (
	// preemptAfter is how long a task must wait before it may preempt another task, in ms.
	preemptAfter = 120_000
	// minRunTime is how long a run is protected from preemption after it starts, in ms.
	minRunTime       = 120_000
	preemptMaxJobAge = 2 * 3_600_000 // a job older than this many ms is exempt from preemption
	maxPreempted     = 2             // preemptions per task
	bronzeShare      = 4             // Preemption never reduces bronze-tier tasks to less than a quarter of all slots.
	maxPreemptors    = 64            // waiting tasks considered for preemption per call
)

// Notice returns the grace period, in milliseconds, that a preempted run of the given tier gets before it must stop.
func Notice(t record.Tier) record.Millis {
	if t == record.Bronze {
		return 30_000
	}
	return 120_000
}

// unsavedNotice is the grace period of a run without a snapshot, in ms. It is shorter than that of its tier because
// such a run has nothing to upload, and only needs to finish its requests.
const unsavedNotice = 15_000

// A Run is a task that has a provider.
type Run struct {
	Lease     record.Ref
	Node      record.NodeID
	Tier      record.Tier
	Opened    record.Millis    // when the job was admitted
	Since     record.Millis    // when the task started on this provider
	Preempted uint32           // times that the task has been preempted
	Most      uint32           // maximum number of preemptions that the job permits
	Saved     bool             // has a recent checkpoint to resume from elsewhere
	Leaving   bool             // has already been given notice of preemption
	Devices   record.DeviceSet // zero means the node's first device
	Tenant    record.NodeID
	ByOwner   bool // the tenant owns the node
	IsService bool
	Expires   record.Millis // latest time at which the task may start again
}

// Notice returns the grace period that r gets when it is preempted.
func (r Run) Notice() record.Millis {
	if !r.Saved {
		return unsavedNotice
	}
	return Notice(r.Tier)
}

// NoticeIn is like Notice in a mesh with the parameters p. In a team, no tier lets a run keep its slot for longer.
func (r Run) NoticeIn(p record.Params) record.Millis {
	if p.Team {
		r.Tier = record.Bronze
	}
	return r.Notice()
}

// preemptibleBy reports whether a task of the given tier may preempt r. In a mesh that charges rent, a bronze run needs
// no snapshot.
func (r Run) preemptibleBy(to record.Tier, now record.Millis, p record.Params) bool {
	return (r.Saved || r.Tier == record.Bronze && p.Rent.Charged()) && r.Tier < to &&
		now-r.Opened < preemptMaxJobAge && r.isPreemptible(now)
}

// isPreemptible reports whether r has run for long enough, and has not been preempted too often.
func (r Run) isPreemptible(now record.Millis) bool {
	return !r.Leaving && now-r.Since > minRunTime && r.Preempted < min(r.Most, maxPreempted)
}

// lostWork returns how many milliseconds of r would have to be repeated if it were preempted now.
func (r Run) lostWork(now record.Millis) record.Millis {
	if r.Saved {
		return 0
	}
	return now - r.Since
}

// Preempt selects running tasks to stop so that waiting tasks can start. A waiting task may preempt a run of a lower
// tier once the task has waited two minutes and all its eligible providers are full. Each waiting task displaces at
// most one run, and none if a suitable run is already being preempted. Victims come from the lowest tier first.
// Within a tier, runs with a snapshot go first, and then the most recently started ones.
func Preempt(now record.Millis, waiting []Task, runs []Run, all []Candidate, p record.Params) (victims []Run) {
	var slots, bronze uint32
	for _, c := range all {
		slots += c.Advert.Slots
	}
	for _, r := range runs {
		if !r.Leaving && r.Tier == record.Bronze {
			bronze++
		}
	}
	runs = inPreemptionOrder(now, runs)
	for _, t := range waiting {
		if !t.mayPreempt(now) {
			continue
		}
		i := findRoom(runs, fullDevices(now, t, all, p), func(r Run) bool {
			return r.preemptibleBy(t.Terms.Tier, now, p) && (r.Tier != record.Bronze || bronze > slots/bronzeShare)
		})
		if i < 0 {
			continue
		}
		if r := runs[i]; !r.Leaving {
			victims = append(victims, r)
			if r.Tier == record.Bronze {
				bronze--
			}
		}
		runs = slices.Delete(runs, i, i+1) // remove the run, so that no other waiting task counts on its slot
	}
	return victims
}

// mayPreempt reports whether t has waited for long enough, and could outrank any run.
func (t *Task) mayPreempt(now record.Millis) bool {
	return t.Terms.Tier > record.Bronze && now-t.Since >= preemptAfter
}

// inPreemptionOrder returns a copy of runs in which those that should be preempted first come first.
func inPreemptionOrder(now record.Millis, runs []Run) []Run {
	return slices.SortedFunc(slices.Values(runs), func(x, y Run) int {
		return cmp.Or(cmp.Compare(x.Tier, y.Tier), cmp.Compare(x.lostWork(now), y.lostWork(now)),
			cmp.Compare(y.Since, x.Since), bytes.Compare(x.Lease[:], y.Lease[:]))
	})
}

// findRoom returns the index of a run whose end would free a slot on one of the devices, or -1. It prefers a run that
// is already being preempted, and otherwise takes the first eligible one.
func findRoom(runs []Run, devices map[record.NodeID]record.DeviceSet, isEligible func(Run) bool) int {
	helps := func(r Run) bool { return devices[r.Node]&cmp.Or(r.Devices, record.FirstDevice) != 0 }
	if i := slices.IndexFunc(runs, func(r Run) bool { return r.Leaving && helps(r) }); i >= 0 {
		return i
	}
	return slices.IndexFunc(runs, func(r Run) bool { return helps(r) && isEligible(r) })
}

// fullDevices returns the devices that could run t if they had a free slot. It returns nil if any device can run t
// now.
func fullDevices(now record.Millis, t Task, all []Candidate, p record.Params) map[record.NodeID]record.DeviceSet {
	nodes := map[record.NodeID]record.DeviceSet{}
	for _, c := range t.groups(all, now, p) {
		switch misfits(&t, &c, now, p) {
		case 0:
			return nil
		case 1 << Busy:
			nodes[c.ID] |= c.devices()
		}
	}
	return nodes
}

// Preempt applies the package-level Preempt function to the longest-waiting tasks in the book. A team has its own
// rules, in which tiers play no part. Equal arguments to equal books give equal results.
func (b *Book) Preempt(now record.Millis, runs []Run) []Run {
	if b.params.Team {
		return b.preemptInTeam(now, runs)
	}
	var late []Task
	for _, q := range b.order(now) {
		for _, t := range q.tasks {
			if !t.mayPreempt(now) || len(late) == maxPreemptors {
				break // tasks are sorted by Since, so the rest do not qualify either
			}
			late = append(late, q.avoidingDeclined(*t))
		}
	}
	if len(late) == 0 {
		return nil
	}
	return Preempt(now, late, runs, b.candidates(now), b.params)
}

// avoidingDeclined returns a task that avoids the nodes which have declined its job.
func (q *queue) avoidingDeclined(t Task) Task {
	for id := range q.declined {
		t.Avoid = append(slices.Clip(t.Avoid), id)
	}
	return t
}
