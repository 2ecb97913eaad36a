package market

import (
	"bytes"
	"cmp"
	"slices"
	"strings"

	"idlemesh/ledger/record"
)

// indexAbove is the number of nodes up to which a Book looks at every one.
const indexAbove = 1024

// An index has the nodes with a free place, by class and rate. A score is never below the
// rate, so a search leaves a class at the first rate above the scores that it has.
type index struct {
	day     record.Millis // that reliabilities are decayed to
	buckets map[class]*bucket
	changed map[*node]bool // since they were filed
	found   []Candidate    // empty: memory for the result of a search
}

type class struct {
	region, model string
	vram          uint64
}

// A bucket has its cheapest entries last, where it costs least to take one out.
type bucket struct {
	class
	name    string // of the model, as it is compared
	entries []entry
}

// An entry is what a score follows from, so that a search reads memory in order.
type entry struct {
	rate        record.Amount
	since       record.Millis
	node        *node
	least       uint32 // ppm of the ceiling that Q is for any task
	reliability uint32
	speed       uint32
	rtt         int32
}

func dearer(x, y entry) int {
	if x.rate != y.rate {
		return cmp.Compare(y.rate, x.rate)
	}
	return bytes.Compare(y.node.id[:], x.node.id[:])
}

// touch has n filed again before the next search.
func (x *index) touch(n *node) {
	if x.buckets != nil {
		x.changed[n] = true
	}
}

func (b *Book) reindex(now record.Millis) {
	x := &b.index
	if x.buckets == nil || x.day != now/day {
		*x = index{day: now / day, buckets: map[class]*bucket{}}
		for _, n := range b.nodes {
			if e, ok := x.assign(now, n); ok {
				n.bucket.entries = append(n.bucket.entries, e)
			}
		}
		for _, k := range x.buckets {
			slices.SortFunc(k.entries, dearer)
		}
	}
	for n := range x.changed {
		if k := n.bucket; k != nil {
			at, _ := slices.BinarySearchFunc(k.entries, entry{rate: n.filedAt, node: n}, dearer)
			if k.entries = slices.Delete(k.entries, at, at+1); len(k.entries) == 0 {
				delete(x.buckets, k.class)
			}
		}
		if e, ok := x.assign(now, n); ok {
			at, _ := slices.BinarySearchFunc(n.bucket.entries, e, dearer)
			n.bucket.entries = slices.Insert(n.bucket.entries, at, e)
		}
	}
	x.changed = map[*node]bool{}
}

// assign gives n its bucket and returns its entry, unless it has nothing to sell.
func (x *index) assign(now record.Millis, n *node) (entry, bool) {
	a := &n.advert
	if n.bucket = nil; a.Expires <= now || (&Candidate{Advert: *a, Busy: n.busy}).free() == 0 {
		return entry{}, false
	}
	c := class{a.Region, a.Device.Model, a.Device.VRAM}
	if x.buckets[c] == nil {
		x.buckets[c] = &bucket{class: c, name: normal(c.model)}
	}
	n.bucket, n.filedAt = x.buckets[c], a.Device.Rate(a.Ask)
	q := n.standing.on(now).Reliability()
	return entry{rate: n.filedAt, since: n.since, node: n, least: uint32(risk(q, 0, 0) + distance(false, n.rtt)),
		reliability: q, speed: a.Device.Speed, rtt: int32(min(max(n.rtt, -1), 1<<30))}, true
}

type scored struct {
	score record.Amount
	node  *node
}

func (s scored) compare(r scored) int {
	if s.score != r.score {
		return cmp.Compare(s.score, r.score)
	}
	return cmp.Or(cmp.Compare(s.node.standing.Filled, r.node.standing.Filled), bytes.Compare(s.node.id[:], r.node.id[:]))
}

// lowest returns the nodes of lowest score for t in the classes that it can use, in order.
func (x *index) lowest(now record.Millis, t *Task, ceiling record.Amount, most int) []scored {
	need, near, work := t.Terms.Needs, t.near(), t.work()
	best, top := make([]scored, 0, most+1), ceiling
	scan := func(entries []entry) {
		for i := len(entries) - 1; i >= 0 && entries[i].rate <= top; i-- {
			e := &entries[i]
			if e.rate+ceiling*record.Amount(e.least)/ppm > top || e.reliability < need.Reliability {
				continue
			}
			share := risk(e.reliability, now-e.since, span(work, t.Terms.Limits.Wall, e.speed)) + distance(near, record.Millis(e.rtt))
			s := scored{e.rate + ceiling*record.Amount(share)/ppm, e.node}
			if s.score > top {
				continue
			}
			at, _ := slices.BinarySearchFunc(best, s, scored.compare)
			if best = slices.Insert(best, at, s); len(best) >= most {
				best, top = best[:most], best[most-1].score
			}
		}
	}
	// The cheapest few of every class come first: they bring top down soonest.
	rests, model := make([][]entry, 0, 64), normal(need.Model)
	for _, k := range x.buckets {
		if k.vram >= need.VRAM && strings.Contains(k.name, model) && within(k.region, need.Region) {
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

// cheapest returns the first of what a census of all nodes finds fit for q, enough to draw so many.
// It returns none where too many of the cheap ones do not fit. The next call overwrites them.
func (b *Book) cheapest(now record.Millis, q *queue, most int) []Candidate {
	t := q.tasks[0]
	b.index.found = slices.Grow(b.index.found, most)
	for look := most; look <= 4*indexAbove; look *= 4 {
		low := []scored{{node: b.nodes[t.Terms.Needs.Node]}}
		if low[0].node == nil {
			low = b.index.lowest(now, t, Ceiling(*t, b.params), look)
		}
		fits, seats := b.index.found, seats{}
		for _, s := range low {
			c := s.node.candidate(now)
			switch bad := misfits(t, &c, now, b.params); {
			case bad.has(Stale):
				b.index.touch(s.node)
			case bad == 0 && !q.declined[c.ID]:
				fits = append(fits, c)
				if seats.offer(c.Owner); seats.taken == most {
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

// contenders returns the nodes that Next looks at. In a large book they are the cheapest for
// each job, half as many again as would be asked. To say why nobody fits takes all.
func (b *Book) contenders(now record.Millis, waiting []*queue) (some []Candidate) {
	tasks := 0
	for _, q := range waiting {
		tasks += len(q.tasks)
	}
	most := bidders(tasks) * 3 / 2
	if len(b.nodes) <= max(indexAbove, most*len(waiting)) {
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
	slices.SortFunc(some, func(x, y Candidate) int { return bytes.Compare(x.ID[:], y.ID[:]) })
	return slices.CompactFunc(some, func(x, y Candidate) bool { return x.ID == y.ID })
}
