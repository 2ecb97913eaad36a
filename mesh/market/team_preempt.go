package market

import (
	"bytes"
	"cmp"
	"maps"
	"slices"

	"idlemesh/ledger/record"
)

// A team preempts a run for a drain, for the owner of its node, and for fair shares.

const (
	// ownerPatience is how long a task waits for its tenant's own node before it preempts another member's run there,
	// in ms. A node that is not full may refuse briefly, and this wait outlasts such refusals.
	ownerPatience = 3_000
	// timeSlice is the lead in use, in slot-milliseconds, that a member may have before it gives way to another with as
	// many slots. It keeps two members from preempting each other more often.
	timeSlice = 3_600_000
	// lossPatience is how long a task waits before it preempts a run that loses work by it, in ms.
	lossPatience = 30 * 60_000
	// restartMargin is how long a job must still be allowed to start tasks for a preemption not to endanger it, in ms.
	restartMargin = 30 * 60_000
	// maxJobsTried limits for how many jobs of one member a pass looks for a victim.
	maxJobsTried = 16
)

func (b *Book) preemptInTeam(now record.Millis, runs []Run) []Run {
	runs = slices.SortedFunc(slices.Values(runs), func(x, y Run) int {
		return cmp.Or(cmp.Compare(x.lostWork(now), y.lostWork(now)), cmp.Compare(y.Since, x.Since),
			bytes.Compare(x.Lease[:], y.Lease[:]))
	})
	drained, runs := b.preemptForDrains(now, runs)
	owners, runs := b.preemptForOwners(now, runs)
	return slices.Concat(drained, owners, b.preemptForShares(now, runs))
}

// movesWhole reports whether r can continue elsewhere without losing work.
func (r Run) movesWhole(now record.Millis) bool { return r.Saved && now+restartMargin < r.Expires }

// preemptForDrains selects the runs on drained nodes that lose nothing by moving, and the services, which would never
// finish. It also returns the runs on other nodes.
func (b *Book) preemptForDrains(now record.Millis, runs []Run) (victims, rest []Run) {
	for _, r := range runs {
		switch n := b.nodes[r.Node]; {
		case n == nil || n.drained == "":
			rest = append(rest, r)
		case !r.Leaving && (r.movesWhole(now) || r.IsService):
			victims = append(victims, r)
		}
	}
	return victims, rest
}

// An ownerWait describes the tasks of one job that wait for nodes which their tenant owns.
type ownerWait struct {
	job          record.Ref
	tasks        int
	devices      map[record.NodeID]record.DeviceSet
	since, until record.Millis
}

// noteOwnerWait records the tasks for which none of their tenant's own devices has room.
func (b *Book) noteOwnerWait(now record.Millis, job record.Ref, tasks []Task, held []Candidate) {
	if !b.params.Team || len(tasks) == 0 || len(held) == 0 || now-tasks[0].Since < ownerPatience {
		delete(b.ownerWaits, job)
		return
	}
	w := ownerWait{
		job: job, tasks: len(tasks), devices: map[record.NodeID]record.DeviceSet{},
		since: tasks[0].Since, until: now + claimHold,
	}
	for _, c := range held {
		w.devices[c.ID] |= c.devices()
	}
	b.ownerWaits[job] = w
}

// preemptForOwners selects another member's run to preempt for each task that waits for its tenant's own nodes, the
// oldest job first. It returns the victims, and the remaining runs, whose slots no owner is waiting for.
func (b *Book) preemptForOwners(now record.Millis, runs []Run) (victims, rest []Run) {
	maps.DeleteFunc(b.ownerWaits, func(_ record.Ref, w ownerWait) bool { return w.until <= now })
	waits := slices.SortedFunc(maps.Values(b.ownerWaits), func(x, y ownerWait) int {
		return cmp.Or(cmp.Compare(x.since, y.since), bytes.Compare(x.job[:], y.job[:]))
	})
	for _, w := range waits {
		for range w.tasks {
			i := findRoom(runs, w.devices, func(r Run) bool { return !r.ByOwner })
			if i < 0 {
				break
			}
			if !runs[i].Leaving {
				victims = append(victims, runs[i])
			}
			runs = slices.Delete(runs, i, i+1)
		}
	}
	return victims, runs
}

// preemptForShares selects a run of a member that exceeds its share for each task that has waited for preemptAfter.
func (b *Book) preemptForShares(now record.Millis, runs []Run) (victims []Run) {
	waiting := b.order(now)
	if len(waiting) == 0 {
		return nil
	}
	release := func(r Run) { b.shares.of(r.Tenant).take(-r.slots(), !r.ByOwner) }
	for _, r := range runs {
		if r.Leaving {
			release(r)
		}
	}
	all := b.candidates(now)
	tried := map[*share]int{}
	for _, q := range waiting {
		tried[q.share]++
		slots := q.terms.Needs.DeviceCount()
		for _, t := range q.tasks {
			if now-t.Since < preemptAfter || tried[q.share] > maxJobsTried || !q.share.hasRoom(slots) {
				break
			}
			i := b.findExcess(now, q, t, runs, fullDevices(now, q.avoidingDeclined(*t), all, b.params))
			if i < 0 {
				break
			}
			q.share.take(slots, true)
			if !runs[i].Leaving {
				victims = append(victims, runs[i])
				release(runs[i])
			}
			runs = slices.Delete(runs, i, i+1)
		}
	}
	return victims
}

func (r Run) slots() int { return max(r.Devices.Len(), 1) }

// findExcess returns the index of the run on one of the devices that should make room for a task, or -1. It prefers a
// run that is leaving anyway, then one that loses no work, and then one of the member with the highest load.
func (b *Book) findExcess(
	now record.Millis, q *queue, t *Task, runs []Run, devices map[record.NodeID]record.DeviceSet,
) int {
	best := -1
	for i, r := range runs {
		switch {
		case devices[r.Node]&cmp.Or(r.Devices, record.FirstDevice) == 0:
		case r.Leaving:
			return i
		case !r.exceedsShare(now, b.shares.of(r.Tenant), q.share, t):
		case best < 0:
			best = i
		case r.movesWhole(now) != runs[best].movesWhole(now):
			if r.movesWhole(now) {
				best = i
			}
		case b.shares.of(r.Tenant).load > b.shares.of(runs[best].Tenant).load:
			best = i
		}
	}
	return best
}

// exceedsShare reports whether r should give its slot to the task t, given the shares of their members. Without r, its
// member must still have the higher load, so that the slot does not return to it. A run that would lose work gives way
// only after a long wait, and only if its member keeps at least as many slots as the other gets.
func (r Run) exceedsShare(now record.Millis, holder, waiter *share, t *Task) bool {
	if r.ByOwner || now-r.Since <= minRunTime || r.Preempted >= r.Most {
		return false
	}
	lead := holder.load - int64(r.slots())*slotLoad - waiter.load
	if r.movesWhole(now) {
		return lead > timeSlice
	}
	keepsEnough := holder.slots-r.slots() >= waiter.slots+t.Terms.Needs.DeviceCount()
	return lead > timeSlice && keepsEnough && now-t.Since >= lossPatience
}
