package market

import (
	"cmp"
	"math/bits"
	"slices"

	"idlemesh/ledger/record"
)

// In a team every score is zero, and nobody pays to be served first. This file holds what takes the place of prices
// there: the order of equal bids, and two more reasons to preempt a run.

const (
	// ownerPatience is how long a task waits for its tenant's own node before it preempts another member's run there,
	// in ms. A node that is not full may refuse briefly, and this wait outlasts such refusals.
	ownerPatience = 3_000
	// rttPerDelay is the round trip, in ms, that counts as much as a halving of speed, for a job that prefers nearby
	// nodes.
	rttPerDelay = 10
	// unknownRTT stands in for a round trip that has not been measured, in ms.
	unknownRTT = 50
	// sqrt2 is the square root of two in ppm. As a factor, it rounds a binary logarithm to the nearest integer.
	sqrt2 = 1_414_214
)

// setDelays ranks a team's bids by how long their tasks would take. A bid's delay is the rounded binary logarithm of
// its slowdown against the fastest device, so devices of similar speed tie and are used in turn. Each further bid of
// one device counts as slower, because its tasks would share that device.
func (a *auction) setDelays() {
	var fastest uint64
	for _, r := range a.ranked {
		fastest = max(fastest, uint64(r.Device.Speed))
	}
	type deviceKey struct {
		node  record.NodeID
		index int
	}
	tasks := map[deviceKey]uint64{}
	slices.SortFunc(a.ranked, func(r, s *rankedBid) int { return cmp.Compare(r.Nonce, s.Nonce) })
	for _, r := range a.ranked {
		device := deviceKey{r.By, r.DeviceIndex()}
		tasks[device]++
		slowdown := record.MulDiv(fastest*tasks[device], ppm, uint64(max(r.Device.Speed, 1)))
		r.delay = bits.Len64(record.MulDiv(slowdown, sqrt2, ppm) / ppm)
		switch {
		case !a.t.near():
		case r.rtt < 0:
			r.delay += unknownRTT / rttPerDelay
		default:
			r.delay += int(r.rtt / rttPerDelay)
		}
	}
}

// An ownerWait describes the tasks of one job that wait for nodes which their tenant owns.
type ownerWait struct {
	tasks   int
	devices map[record.NodeID]record.DeviceSet
	until   record.Millis
}

// noteOwnerWait records the tasks for which none of their tenant's own devices has room.
func (b *Book) noteOwnerWait(now record.Millis, job record.Ref, tasks []Task, held []Candidate) {
	if !b.params.Team || len(tasks) == 0 || len(held) == 0 || now-tasks[0].Since < ownerPatience {
		delete(b.ownerWaits, job)
		return
	}
	w := ownerWait{tasks: len(tasks), devices: map[record.NodeID]record.DeviceSet{}, until: now + claimHold}
	for _, c := range held {
		w.devices[c.ID] |= c.devices()
	}
	b.ownerWaits[job] = w
}

// preemptForOwners selects another member's run to preempt for each task that waits for its tenant's own nodes. It
// returns the victims, and the remaining runs, whose slots no owner is waiting for. A run is spared only if its job has
// reached its limit on preemptions.
func (b *Book) preemptForOwners(now record.Millis, runs []Run) (victims, rest []Run) {
	rest = inPreemptionOrder(now, runs)
	for job, w := range b.ownerWaits {
		if w.until <= now {
			delete(b.ownerWaits, job)
			continue
		}
		for range w.tasks {
			i := findRoom(rest, w.devices, func(r Run) bool { return !r.ByOwner && r.Preempted < r.Most })
			if i < 0 {
				break
			}
			if !rest[i].Leaving {
				victims = append(victims, rest[i])
			}
			rest = slices.Delete(rest, i, i+1)
		}
	}
	return victims, rest
}

// exceedsFairShare reports whether the run r should give its slot to the task t of the same tier, given how many slots
// each tenant holds. Afterwards r's tenant must still have at least as many as t's, so that the two never preempt each
// other back and forth. Only a run with a snapshot qualifies, because it loses no work.
func (r Run) exceedsFairShare(t *Task, slots map[record.NodeID]int, now record.Millis) bool {
	return r.Tier == t.Terms.Tier && slots[r.Tenant] > slots[t.Tenant]+1 && r.Saved && r.isPreemptible(now)
}
