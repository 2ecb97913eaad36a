package market

import (
	"cmp"
	"math/bits"
	"slices"

	"idlemesh/ledger/record"
)

// In a team every score is zero, and nobody pays to be served first. This file holds what takes the place of prices
// there: the order of equal bids, and the turn of a pool.

const (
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

// withinShare returns the devices that a team's pool may take. A pool does not pass through the queue, so it must leave
// alone those for which a member with a lower load waits.
func (b *Book) withinShare(now record.Millis, pool []Task, fits []fit) []fit {
	own := b.teamShares(now).of(pool[0].Tenant)
	if !own.hasRoom(len(pool) * pool[0].Terms.Needs.DeviceCount()) {
		return nil
	}
	waiting := b.order(now)
	return slices.DeleteFunc(slices.Clone(fits), func(f fit) bool {
		return slices.ContainsFunc(waiting, func(q *queue) bool {
			return q.share.load < own.load && q.share.hasRoom(1) && !q.declined[f.ID] &&
				q.terms.Needs.DeviceCount() == 1 && misfits(q.tasks[0], f.Candidate, now, b.params) == 0
		})
	})
}
