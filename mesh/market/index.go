package market

import (
	"bytes"
	"cmp"
	"slices"
	"strings"

	"idlemesh/ledger/record"
)

// indexThreshold is the largest number of nodes that a Book scans linearly. With more nodes it uses the index.
const indexThreshold = 1024

// An index speeds up the search for the nodes with the lowest scores. It holds the devices that have a free slot,
// grouped by device class and sorted by rate. A node's score is never below its rate, so a search can skip the rest
// of a class once the rates exceed the worst score in its result.
type index struct {
	day     record.Millis // date on which the entries' reliabilities were computed
	buckets map[deviceClass]*bucket
	dirty   map[*node]bool // nodes changed since they were indexed
	found   []Candidate    // scratch buffer for search results
}

type deviceClass struct {
	region, model string
	vram          uint64
}

// A bucket holds the nodes of one device class. The cheapest entries come last, where removal is fastest.
type bucket struct {
	deviceClass
	name    string // normalised model name
	entries []indexEntry
}

// An indexEntry holds a copy of the values needed to score a node, so that a search reads memory sequentially instead
// of following pointers.
type indexEntry struct {
	rate        record.Amount
	since       record.Millis
	device      *device
	minPenalty  uint32 // lower bound on the penalty for any task, in ppm of the ceiling
	reliability uint32
	speed       uint32
	rtt         int32
}

func byRateDescending(x, y indexEntry) int {
	if x.rate != y.rate {
		return cmp.Compare(y.rate, x.rate)
	}
	return y.device.compare(x.device)
}

func (d *device) compare(e *device) int {
	return cmp.Or(bytes.Compare(d.node.id[:], e.node.id[:]), d.index-e.index)
}

// markDirty schedules n for reindexing before the next search.
func (x *index) markDirty(n *node) {
	if x.buckets != nil {
		x.dirty[n] = true
	}
}

func (b *Book) reindex(now record.Millis) {
	x := &b.index
	if x.buckets == nil || x.day != now/day {
		*x = index{day: now / day, buckets: map[deviceClass]*bucket{}}
		for _, n := range b.nodes {
			for _, d := range n.devices {
				if e, ok := x.assign(now, d); ok {
					d.bucket.entries = append(d.bucket.entries, e)
				}
			}
		}
		for _, k := range x.buckets {
			slices.SortFunc(k.entries, byRateDescending)
		}
	}
	for n := range x.dirty {
		for _, d := range n.devices {
			x.update(now, d)
		}
	}
	x.dirty = map[*node]bool{}
}

func (x *index) update(now record.Millis, d *device) {
	if k := d.bucket; k != nil {
		at, _ := slices.BinarySearchFunc(k.entries, indexEntry{rate: d.indexedRate, device: d}, byRateDescending)
		if k.entries = slices.Delete(k.entries, at, at+1); len(k.entries) == 0 {
			delete(x.buckets, k.deviceClass)
		}
	}
	if e, ok := x.assign(now, d); ok {
		at, _ := slices.BinarySearchFunc(d.bucket.entries, e, byRateDescending)
		d.bucket.entries = slices.Insert(d.bucket.entries, at, e)
	}
}

// The assign method picks the bucket for a device and returns the device's index entry. It returns false if the device
// has no valid advert or no free slot.
func (x *index) assign(now record.Millis, d *device) (indexEntry, bool) {
	n, a := d.node, &d.advert
	d.bucket = nil
	if a.Expires <= now || (&Candidate{Advert: *a, Busy: d.busy}).free() == 0 {
		return indexEntry{}, false
	}
	c := deviceClass{a.Region, a.Device.Model, a.Device.VRAM}
	if x.buckets[c] == nil {
		x.buckets[c] = &bucket{deviceClass: c, name: normalizeModel(c.model)}
	}
	d.bucket, d.indexedRate = x.buckets[c], a.Device.Rate(a.Ask)
	q := n.reputation.decayedTo(now).Reliability()
	return indexEntry{rate: d.indexedRate, since: n.since, device: d,
		minPenalty:  uint32(riskPenalty(q, 0, 0) + latencyPenalty(false, n.rtt)),
		reliability: q, speed: a.Device.Speed, rtt: int32(min(max(n.rtt, -1), 1<<30))}, true
}

type scored struct {
	score record.Amount
	*device
}

func (s scored) compare(r scored) int {
	if s.score != r.score {
		return cmp.Compare(s.score, r.score)
	}
	return cmp.Or(cmp.Compare(s.node.reputation.Filled, r.node.reputation.Filled),
		s.device.compare(r.device))
}

// The lowest method returns the nodes with the lowest scores for task t, best first. It searches only the device
// classes that meet the task's requirements.
func (x *index) lowest(now record.Millis, t *Task, ceiling record.Amount, most int) []scored {
	need, near, work := t.Terms.Needs, t.near(), t.work()
	best, top := make([]scored, 0, most+1), ceiling
	ceiling = t.discount(ceiling)
	scan := func(entries []indexEntry) {
		for i := len(entries) - 1; i >= 0 && t.markup(entries[i].rate) <= top; i-- {
			e, rate := &entries[i], t.markup(entries[i].rate)
			if rate+ceiling*record.Amount(e.minPenalty)/ppm > top || e.reliability < need.Reliability {
				continue
			}
			share := riskPenalty(e.reliability, now-e.since, span(work, t.Terms.Limits.Wall, e.speed)) +
				latencyPenalty(near, record.Millis(e.rtt))
			s := scored{rate + ceiling*record.Amount(share)/ppm, e.device}
			if s.score > top {
				continue
			}
			at, _ := slices.BinarySearchFunc(best, s, scored.compare)
			if best = slices.Insert(best, at, s); len(best) >= most {
				best, top = best[:most], best[most-1].score
			}
		}
	}
	// Scan the two cheapest nodes of every device class first. Finding good scores early lets the second pass skip
	// more nodes.
	rests, model := make([][]indexEntry, 0, 64), normalizeModel(need.Model)
	for _, k := range x.buckets {
		if k.vram >= need.VRAM && strings.Contains(k.name, model) && record.InRegion(k.region, need.Region) {
			cut := max(len(k.entries)-2, 0)
			scan(k.entries[cut:])
			rests = append(rests, k.entries[:cut])
		}
	}
	for _, rest := range rests {
		scan(rest)
	}
	return best
}

// The cheapest method uses the index to find the eligible nodes with the lowest scores for a job. It returns enough
// nodes to fill a shortlist of the given size, in the order that a full scan would give. It gives up and returns nil
// if too many of the cheap nodes are ineligible. The result is valid only until the next call.
func (b *Book) cheapest(now record.Millis, q *queue, most int) []Candidate {
	t := q.tasks[0]
	// The index holds only the gateway's round trips and the advertised speeds, and no groups.
	if t.Nearby != nil || t.Terms.Needs.GPUs > 1 || t.Terms.Needs.Class != 0 {
		return nil
	}
	b.index.found = slices.Grow(b.index.found, most)
	for look := most; look <= 4*indexThreshold; look *= 4 {
		var low []scored
		if n := b.nodes[t.Terms.Needs.Node]; n != nil {
			for _, d := range n.devices {
				low = append(low, scored{device: d})
			}
		} else {
			low = b.index.lowest(now, t, Ceiling(*t, b.params), look)
		}
		fits, seats := b.index.found, ownerQuota{}
		for _, s := range low {
			c := s.candidate(now)
			switch bad := misfits(t, &c, now, b.params); {
			case bad.has(Stale):
				b.index.markDirty(s.node)
			case bad == 0 && !q.declined[c.ID]:
				if len(s.node.devices) == 1 ||
					!slices.ContainsFunc(fits, func(f Candidate) bool { return f.ID == c.ID }) {
					seats.add(c.Owner)
				}
				fits = append(fits, c)
				if seats.taken == most {
					return fits
				}
			}
		}
		if len(low) < look {
			return fits
		}
	}
	return nil
}

// The contenders method returns the nodes that Book.Next should consider. In a small book, these are all nodes. In a
// large book, they are only the cheapest nodes for each job, up to 1.5 times the shortlist size. However, if some job
// has no eligible node, all nodes are returned, so that Next can report why each one was excluded.
func (b *Book) contenders(now record.Millis, waiting []*queue) (some []Candidate) {
	tasks := 0
	for _, q := range waiting {
		tasks += len(q.tasks)
	}
	most := shortlistSize(tasks) * 3 / 2
	if len(b.nodes) <= max(indexThreshold, most*len(waiting)) {
		return b.candidates(now)
	}
	b.reindex(now)
	for _, q := range waiting {
		fits := b.cheapest(now, q, most)
		if len(fits) == 0 {
			return b.candidates(now)
		}
		if len(waiting) == 1 {
			return fits
		}
		some = append(some, fits...)
	}
	slices.SortFunc(some, func(x, y Candidate) int { return cmp.Or(bytes.Compare(x.ID[:], y.ID[:]), x.Index-y.Index) })
	return slices.CompactFunc(some, func(x, y Candidate) bool { return x.ID == y.ID && x.Index == y.Index })
}
