package market

import (
	"bytes"
	"cmp"
	"slices"

	"idlemesh/ledger/record"
)

// A Step is something the holder of a Book must do: tell Err, or ask each of Ask for
// as many live bids as there are Tasks and call Decide, even with no bids.
type Step struct {
	Tasks []Task // of one job, of equal work
	Ask   []record.NodeID
	// Err is why the tasks cannot be served: a *NoMatchError, or ErrExpired. The
	// Book has forgotten them.
	Err error
}

// A queue is what waits of one job.
type queue struct {
	job      record.Ref
	terms    record.Job
	tenant   record.NodeID
	tasks    []*Task         // by Since, then shard
	asked    map[uint32]bool // shards that wait (false) or are in a step (true)
	steps    int             // not yet decided
	declined map[record.NodeID]bool
	wanted   record.Millis
	turn     uint64 // of its last step: of equal ratios, who was served longest ago comes first
	place    int    // among its tenant's jobs of the tier, as order has them
	ratio    uint64 // as order has it
}

// Want adds tasks that want a provider. A task that waits already, or is in a Step,
// is not added again.
func (b *Book) Want(now record.Millis, tasks ...Task) {
	b.birth(now)
	for _, t := range tasks {
		q := b.jobs[t.Job]
		if q == nil {
			q = &queue{job: t.Job, terms: t.Terms, tenant: t.Tenant, asked: map[uint32]bool{}, declined: map[record.NodeID]bool{}, wanted: now}
			b.jobs[t.Job] = q
		}
		q.put(t)
	}
}

func (q *queue) put(t Task) {
	if _, known := q.asked[t.Shard]; known {
		return
	}
	at, _ := slices.BinarySearchFunc(q.tasks, &t, func(x, y *Task) int {
		return cmp.Or(cmp.Compare(x.Since, y.Since), cmp.Compare(x.Shard, y.Shard))
	})
	q.tasks = slices.Insert(q.tasks, at, &t)
	q.asked[t.Shard] = false
}

// Drop forgets what waits of a job, which was cancelled or has ended.
func (b *Book) Drop(job record.Ref) {
	delete(b.jobs, job)
	for p, h := range b.holds {
		if p.job == job {
			delete(b.holds, p)
			b.node(h.node).busy--
		}
	}
}

// Decline notes that a node's owner does not take a job: it is not asked again.
func (b *Book) Decline(job record.Ref, id record.NodeID) {
	if q := b.jobs[job]; q != nil {
		q.declined[id] = true
	}
}

// Next returns what must be done at now. Best tiers come first; within a tier the
// free places go round the tenants, one task each at a time, and each tenant's round its jobs,
// starting with the tenant who was served longest ago and its job of the highest response ratio: neither
// ten thousand jobs nor one of as many tasks starve anybody else's. Call it again after
// every Want, Advert and Observe, and at least each second while something waits.
func (b *Book) Next(now record.Millis) []Step {
	b.wakes(now)
	for p, h := range b.holds {
		if h.until <= now {
			b.release(p)
		}
	}
	waiting := b.order(now)
	if len(waiting) == 0 {
		return nil
	}
	all := b.contenders(now, waiting)
	places := uint32(0)
	for i := range all {
		places += all[i].free()
	}
	var steps []Step
	var asking []*want
	for _, q := range waiting {
		// Each of those before gets a place: what is left for this one, if anything,
		// is for a later call.
		full := uint32(len(asking)) >= places
		if now <= q.terms.Expires && b.waits(now, q, all, full) {
			continue
		}
		n, err := b.look(now, q, all)
		if err != nil {
			steps = append(steps, q.give(err))
			b.tidy(q)
		} else if len(n.fits) > 0 && !full {
			asking = append(asking, &want{queue: q, census: n, group: q.group(n.places())})
		}
	}
	for len(asking) > 0 {
		tier := slices.IndexFunc(asking, func(w *want) bool { return w.terms.Tier != asking[0].terms.Tier })
		if tier < 0 {
			tier = len(asking)
		}
		b.share(now, asking[:tier])
		for _, w := range asking[:tier] {
			if w.got > 0 {
				steps = append(steps, b.step(w))
			}
		}
		asking = asking[tier:]
	}
	return steps
}

// order is the jobs that wait, in the order in which they are served.
func (b *Book) order(now record.Millis) []*queue {
	var qs []*queue
	for _, q := range b.jobs {
		if len(q.tasks) > 0 {
			q.ratio = q.responseRatio(now)
			qs = append(qs, q)
		}
	}
	slices.SortFunc(qs, func(x, y *queue) int {
		return cmp.Or(cmp.Compare(y.terms.Tier, x.terms.Tier), cmp.Compare(y.ratio, x.ratio), cmp.Compare(x.turn, y.turn),
			cmp.Compare(x.tasks[0].Since, y.tasks[0].Since), bytes.Compare(x.job[:], y.job[:]))
	})
	type lane struct {
		tenant record.NodeID
		tier   record.Tier
	}
	jobs := map[lane]int{}
	for _, q := range qs {
		l := lane{q.tenant, q.terms.Tier}
		q.place = jobs[l]
		jobs[l]++
	}
	slices.SortStableFunc(qs, func(x, y *queue) int {
		return cmp.Or(cmp.Compare(y.terms.Tier, x.terms.Tier), cmp.Compare(x.place, y.place), cmp.Compare(b.served[x.tenant], b.served[y.tenant]))
	})
	return qs
}

// responseRatio is q's wait in proportion to the work that waits. Highest first (HRRN), small jobs
// overtake large ones until those have waited as many times longer.
func (q *queue) responseRatio(now record.Millis) uint64 {
	t := q.tasks[0]
	return record.MulDiv(uint64(max(now-t.Since, 0)), hour*1000/uint64(len(q.tasks)), uint64(cmp.Or(t.Past.work(), t.work())))
}

// waits reports whether q can only wait: somebody fits, but not now. It looks no
// farther than it must, for it is asked of every job at every turn.
func (b *Book) waits(now record.Millis, q *queue, all []Candidate, full bool) bool {
	later := false
	for i := range all {
		c := &all[i]
		if later && (full || c.free() == 0) || q.declined[c.ID] {
			continue
		}
		switch bad := misfits(q.tasks[0], c, now, b.params); {
		case bad == 0 && !full:
			return false
		case bad&^(1<<Busy|1<<Stale) == 0:
			if later = true; full {
				return true
			}
		}
	}
	return later
}

// look returns who fits the first group of a queue, or why nobody ever will.
func (b *Book) look(now record.Millis, q *queue, all []Candidate) (*census, error) {
	if now > q.terms.Expires {
		return nil, ErrExpired
	}
	n := b.census(now, *q.tasks[0], all, q.declined)
	heard := b.born
	if n.nodes == 0 {
		heard = max(heard, q.wanted)
	}
	if n.never() && n.gone == 0 && now >= heard+b.patience {
		return nil, n.noMatch()
	}
	return n, nil
}

// Explain returns why tasks of a job wait at now: nil when somebody could start one,
// a *NoMatchError that counts the reasons otherwise.
func (b *Book) Explain(now record.Millis, job record.Ref) error {
	q := b.jobs[job]
	if q == nil || len(q.tasks) == 0 {
		return nil
	}
	if n := b.census(now, *q.tasks[0], b.candidates(now), q.declined); len(n.fits) == 0 {
		return n.noMatch()
	}
	return nil
}

// A want is a queue whose first group can be placed.
type want struct {
	*queue
	*census
	group []Task
	got   int
	at    int // in fits: those before are full
}

// group is the oldest tasks, at most so many, that one auction can place: of equal
// work, kept from the same nodes.
func (q *queue) group(most int) []Task {
	first := q.tasks[0]
	var g []Task
	for _, t := range q.tasks {
		if len(g) < most && t.work() == first.work() && t.Past == first.Past && t.Terms.MaxPrice == first.Terms.MaxPrice && slices.Equal(t.Avoid, first.Avoid) {
			g = append(g, *t)
		}
	}
	return g
}

// give hands all tasks back with err.
func (q *queue) give(err error) Step {
	s := Step{Err: err}
	for _, t := range q.tasks {
		delete(q.asked, t.Shard)
		s.Tasks = append(s.Tasks, *t)
	}
	q.tasks = nil
	return s
}

// places is how many tasks those that fit can take.
func (n *census) places() (sum int) {
	for _, f := range n.fits {
		sum += int(f.free())
	}
	return sum
}

// share gives free places to jobs of one tier, round after round of their tenants, and keeps them.
func (b *Book) share(now record.Millis, ws []*want) {
	var tenants [][]*want // the jobs of each that may get more, the next in front
	of := map[record.NodeID]int{}
	for _, w := range ws {
		i, known := of[w.tenant]
		if !known {
			i = len(tenants)
			of[w.tenant], tenants = i, append(tenants, nil)
		}
		tenants[i] = append(tenants[i], w)
	}
	for more := true; more; {
		more = false
		for i, jobs := range tenants {
			for len(jobs) > 0 && !b.grant(now, jobs[0]) {
				jobs = jobs[1:]
			}
			if len(jobs) > 0 {
				jobs, more = append(jobs[1:], jobs[0]), true
			}
			tenants[i] = jobs
		}
	}
}

// grant keeps one more free place for a job, and reports whether there was one that it can use.
func (b *Book) grant(now record.Millis, w *want) bool {
	if w.got == len(w.group) {
		return false
	}
	for w.at < len(w.fits) && new(b.Candidate(now, w.fits[w.at].ID)).free() == 0 {
		w.at++
	}
	if w.at == len(w.fits) {
		return false
	}
	b.keep(place{w.job, w.group[w.got].Shard}, w.fits[w.at].ID, now+stepHold)
	w.got++
	return true
}

func (b *Book) step(w *want) Step {
	s := Step{Tasks: w.group[:w.got], Ask: w.shortlist(w.got, b.beacon)}
	for _, t := range s.Tasks {
		w.asked[t.Shard] = true
	}
	w.tasks = slices.DeleteFunc(w.tasks, func(t *Task) bool { return w.asked[t.Shard] })
	w.steps++
	b.turn++
	w.turn = b.turn
	if len(b.served) >= maxServed {
		clear(b.served)
	}
	b.served[w.tenant] = b.turn
	return s
}

// Decide closes the auction of a step. Winners' places are kept until their bids
// expire or the lease entry is observed; unplaced tasks wait again; who was asked and
// neither bid nor declined counts as busy for a second. Bids that have expired or
// whose window is too short are lost. On ErrTie nothing has changed: call it again
// with a beacon.
func (b *Book) Decide(now record.Millis, s Step, bids []Bid, beacon record.Ref) (Result, error) {
	if len(s.Tasks) == 0 {
		return Result{}, nil
	}
	of := func(id record.NodeID) Candidate { return b.Candidate(now, id) }
	live, bid := bids, make(map[record.NodeID]bool, len(bids))
	var late []Loss
	for _, x := range bids {
		if bid[x.By] = true; s.void(&x, now) {
			late = append(late, Loss{ID: x.By, Why: OtherOffer})
		}
	}
	if len(late) > 0 {
		live = slices.DeleteFunc(slices.Clone(bids), func(x Bid) bool { return s.void(&x, now) })
	}
	res, err := Decide(s.Tasks, live, of, beacon, b.params)
	if err != nil {
		return res, err
	}
	res.Lost = append(res.Lost, late...)
	q := b.jobs[s.Tasks[0].Job]
	for _, t := range s.Tasks {
		b.Release(t)
		if q != nil {
			delete(q.asked, t.Shard)
		}
	}
	for _, a := range res.Awards {
		b.keep(place{a.Task.Job, a.Task.Shard}, a.Bid.By, a.Bid.Expires)
	}
	for _, id := range s.Ask {
		if n := b.nodes[id]; n != nil && !bid[id] && (q == nil || !q.declined[id]) {
			n.quiet = now + quiet
		}
	}
	if q != nil {
		q.steps--
		for _, t := range res.Unplaced {
			q.put(t)
		}
		b.tidy(q)
	}
	return res, nil
}

// tidy forgets a queue of which nothing waits or is asked for.
func (b *Book) tidy(q *queue) {
	if len(q.tasks) == 0 && q.steps <= 0 {
		delete(b.jobs, q.job)
	}
}
