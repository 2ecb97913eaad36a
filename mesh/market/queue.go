package market

import (
	"bytes"
	"cmp"
	"slices"

	"idlemesh/ledger/record"
)

// A Step is an action that the Book's caller must perform. If Err is set, the caller reports it. Otherwise it asks
// each node in Ask for up to len(Tasks) bids and then calls Decide, even if there are no bids.
type Step struct {
	Tasks []Task // tasks of one job, with equal work
	Ask   []record.NodeID
	// Err is why the tasks cannot be placed: a *NoMatchError or ErrExpired. The Book has already removed them.
	Err error
	// Missing holds the Candidate.Missing of each bidder. The caller may set it before it calls Decide.
	Missing map[record.NodeID]uint64
	// Devices holds, for each node in Ask that has several devices, the sets of devices that it may bid on, best first.
	Devices map[record.NodeID][]record.DeviceSet
}

// bidder returns the device of a bid as the auction of a step sees it.
func (b *Book) bidder(now record.Millis, s Step, x *Bid) Candidate {
	c := b.DeviceCandidate(now, x.By, x.DeviceIndex())
	c.Missing = s.Missing[x.By]
	return c
}

// A queue holds the waiting tasks of one job.
type queue struct {
	job    record.Ref
	terms  record.Job
	tenant record.NodeID
	tasks  []*Task // sorted by Since, then by shard
	// This map is keyed by shard number. The value is true while bids are being collected for the shard, and false
	// while the shard waits in the queue.
	asked        map[uint32]bool
	steps        int // steps awaiting Decide
	declined     map[record.NodeID]bool
	refusal      Refusal // the reason given by the node that declined last
	enqueuedAt   record.Millis
	lastStep     uint64 // value of stepSeq when the job was last served; the least recently served job wins ties
	share        *share // the tenant's; set by Book.order
	rankInTenant int64  // the tenant's load, plus a slot for each of its jobs that go before; set by Book.order
	ratio        uint64 // response ratio; set by Book.order
}

// Enqueue adds tasks that need a provider. It ignores tasks that are already waiting or in a Step.
func (b *Book) Enqueue(now record.Millis, tasks ...Task) {
	b.markStarted(now)
	for _, t := range tasks {
		q := b.jobs[t.Job]
		if q == nil {
			q = &queue{
				job: t.Job, terms: t.Terms, tenant: t.Tenant, asked: map[uint32]bool{},
				declined: map[record.NodeID]bool{}, enqueuedAt: now,
			}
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

// Drop removes the waiting tasks and slot holds of a job that was cancelled or has ended.
func (b *Book) Drop(job record.Ref) {
	delete(b.jobs, job)
	delete(b.ownerWaits, job)
	for p, h := range b.holds {
		if p.job == job {
			delete(b.holds, p)
			b.occupy(h.node, h.devices, -1)
		}
	}
}

// Decline records that a node's policy rejects the job, so that the node is not asked to bid on it again.
func (b *Book) Decline(job record.Ref, id record.NodeID) { b.DeclineWith(job, id, Refusal{}) }

// DeclineWith records that a node rejects the job, so that the node is not asked to bid on it again. It keeps the
// latest reason for the job's error.
func (b *Book) DeclineWith(job record.Ref, id record.NodeID, r Refusal) {
	if q := b.jobs[job]; q != nil {
		q.declined[id] = true
		q.refusal = r
	}
}

// Next returns the steps to perform at the given time. Call it after every Enqueue, Advert and Observe, and at least
// once a second while tasks are waiting.
//
// Higher tiers are served first. Within a tier, tenants get max-min fair shares: each free slot goes to the tenant
// that holds the fewest, and among equals to the least recently served. Each tenant's slots go round-robin to its jobs,
// starting with the highest response ratio. A tenant therefore cannot starve others with many, large or long jobs.
//
// In a team, recent use also counts, and a tier orders only the jobs of one member.
func (b *Book) Next(now record.Millis) []Step {
	b.detectSuspend(now)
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
	slots := 0
	for i := range all {
		slots += int(all[i].free())
	}
	var steps []Step
	var asking []*allocation
	for _, q := range waiting {
		// Each job that was selected earlier in this loop will get at least one slot. If they could use up all free
		// slots, this job must wait for a later call.
		full := len(asking) >= slots
		isAtLimit := !q.share.hasRoom(q.terms.Needs.DeviceCount())
		if now <= q.terms.Expires && (isAtLimit || b.mustWait(now, q, all, full)) {
			continue
		}
		n, err := b.match(now, q, all)
		if err != nil {
			steps = append(steps, q.drain(err))
			b.removeIfEmpty(q)
		} else if len(n.fits) > 0 && !full {
			asking = append(asking, &allocation{queue: q, census: n, group: q.group(n.freeSlots())})
		}
	}
	for len(asking) > 0 {
		tier := slices.IndexFunc(asking, func(w *allocation) bool { return b.class(w.queue) != b.class(asking[0].queue) })
		if tier < 0 {
			tier = len(asking)
		}
		b.allocateSlots(now, asking[:tier])
		for _, w := range asking[:tier] {
			if w.got > 0 {
				steps = append(steps, b.step(w))
			}
		}
		asking = asking[tier:]
	}
	return steps
}

// order returns the jobs that have waiting tasks, in scheduling order.
func (b *Book) order(now record.Millis) []*queue {
	var qs []*queue
	for _, q := range b.jobs {
		if len(q.tasks) > 0 {
			q.ratio = q.responseRatio(now)
			qs = append(qs, q)
		}
	}
	slices.SortFunc(qs, func(x, y *queue) int {
		return cmp.Or(cmp.Compare(y.terms.Tier, x.terms.Tier), cmp.Compare(y.ratio, x.ratio),
			cmp.Compare(x.lastStep, y.lastStep),
			cmp.Compare(x.tasks[0].Since, y.tasks[0].Since), bytes.Compare(x.job[:], y.job[:]))
	})
	type lane struct {
		tenant *share
		class  record.Tier
	}
	jobs := map[lane]int64{}
	b.shares = b.countShares(now, qs)
	for _, q := range qs {
		q.share = b.shares.of(q.tenant)
		l := lane{q.share, b.class(q)}
		q.rankInTenant = q.share.load + jobs[l]*slotLoad
		jobs[l]++
	}
	slices.SortStableFunc(qs, func(x, y *queue) int {
		return cmp.Or(cmp.Compare(b.class(y), b.class(x)), cmp.Compare(x.rankInTenant, y.rankInTenant),
			cmp.Compare(b.lastServed[x.tenant], b.lastServed[y.tenant]))
	})
	return qs
}

// class returns the tier by which a job competes with other tenants. In a team, all jobs have the same.
func (b *Book) class(q *queue) record.Tier {
	if b.params.Team {
		return record.Bronze
	}
	return q.terms.Tier
}

// countShares returns the tenants' shares. Outside a team, it skips the count if the queues have only one tenant.
func (b *Book) countShares(now record.Millis, qs []*queue) *shareTable {
	if b.params.Team && len(qs) > 0 {
		return b.teamShares(now)
	}
	t := newShareTable(keysAsMembers{})
	if !slices.ContainsFunc(qs, func(q *queue) bool { return q.tenant != qs[0].tenant }) {
		return t
	}
	for _, l := range b.leases {
		t.of(l.tenant).take(1, true)
	}
	for _, h := range b.holds {
		t.of(h.tenant).take(1, true)
	}
	return t
}

// responseRatio returns how long the job has waited, divided by the amount of work it has queued. Serving the highest
// ratio first (HRRN) favours small jobs, but a large job cannot starve, because its ratio grows as it waits.
func (q *queue) responseRatio(now record.Millis) uint64 {
	t := q.tasks[0]
	return record.MulDiv(uint64(max(now-t.Since, 0)), hour*1000/uint64(len(q.tasks)),
		uint64(cmp.Or(t.Past.work(), t.work())))
}

// mustWait reports whether the job has eligible nodes but none of them is available now. It is a fast pre-check that
// stops scanning as soon as the answer is known, because Next calls it for every job.
func (b *Book) mustWait(now record.Millis, q *queue, all []Candidate, full bool) bool {
	later := false
	all = q.tasks[0].groups(all, now, b.params)
	for i := range all {
		c := &all[i]
		if later && (full || c.free() == 0) || q.declined[c.ID] {
			continue
		}
		switch bad := misfits(q.tasks[0], c, now, b.params); {
		case bad == 0 && !full:
			return false
		case bad&^(1<<Busy|1<<Stale) == 0:
			later = true
			if full {
				return true
			}
		}
	}
	return later
}

// The match method classifies the nodes by whether they can run the job's first task. It returns an error if the job
// has expired or no node will ever be able to run the task.
func (b *Book) match(now record.Millis, q *queue, all []Candidate) (*census, error) {
	if now > q.terms.Expires {
		return nil, ErrExpired
	}
	n := b.census(now, *q.tasks[0], all, q.declined)
	if b.awaitsOwnNode(n) {
		return n, nil
	}
	since := b.startedAt
	if n.nodes == 0 {
		since = max(since, q.enqueuedAt)
	}
	if n.neverFits() && n.expired == 0 && (now >= since+b.gracePeriod || b.knowsHardware(all) && n.lacksHardware()) {
		return nil, n.noMatch()
	}
	return n, nil
}

// SetSingleNode declares that no second provider will connect, so that a job which needs other hardware fails without a
// grace period. Until the only provider has advertised, jobs wait for it without a limit.
func (b *Book) SetSingleNode() { b.singleNode = true }

// awaitsOwnNode reports whether the only provider is still starting. A GPU's first check compiles all kernels, which
// can take much longer than the grace period.
func (b *Book) awaitsOwnNode(n *census) bool { return b.singleNode && n.nodes == 0 }

// knowsHardware reports whether every device that there will be has been described. One that is still being opened has
// no window.
func (b *Book) knowsHardware(all []Candidate) bool {
	return b.singleNode && !slices.ContainsFunc(all, func(c Candidate) bool { return len(c.Advert.Windows) == 0 })
}

// lacksHardware reports whether a node fails for a reason that no benchmark or self-test can change. A single node
// offers own kernels until their test has failed.
func (n *census) lacksHardware() bool {
	lacksKernels := n.counts[NoOwnKernels]+n.counts[NoArrayKernels] > 0
	return lacksKernels || n.counts[WrongRegion]+n.counts[WrongModel]+n.counts[TooSmall]+n.counts[TooFewGPUs] > 0
}

// Explain returns a *NoMatchError that says why the job's tasks are waiting, or nil if a node could start one now.
func (b *Book) Explain(now record.Millis, job record.Ref) error {
	q := b.jobs[job]
	if q == nil || len(q.tasks) == 0 {
		return nil
	}
	if why := b.Obstacle(now, *q.tasks[0]); why != nil {
		return why
	}
	return nil
}

// An allocation tracks the slots granted to one job during a call of Next.
type allocation struct {
	*queue
	*census
	group []Task
	got   int
	at    int // index into fits; all earlier nodes are full
}

// The group method returns the oldest tasks that can share an auction, up to the given limit. Tasks can share an
// auction if they have the same work, run history, price limit and avoided nodes.
func (q *queue) group(most int) []Task {
	first := q.tasks[0]
	var g []Task
	for _, t := range q.tasks {
		if len(g) < most && t.work() == first.work() && t.Past == first.Past && t.Tiered == first.Tiered &&
			t.Terms.MaxPrice == first.Terms.MaxPrice && slices.Equal(t.Avoid, first.Avoid) {
			g = append(g, *t)
		}
	}
	return g
}

// drain removes all waiting tasks and returns them in a Step with err.
func (q *queue) drain(err error) Step {
	s := Step{Err: err}
	for _, t := range q.tasks {
		delete(q.asked, t.Shard)
		s.Tasks = append(s.Tasks, *t)
	}
	q.tasks = nil
	return s
}

// freeSlots returns the total number of free slots on the eligible nodes.
func (n *census) freeSlots() (sum int) {
	for _, f := range n.fits {
		sum += int(f.free())
	}
	return sum
}

// allocateSlots distributes the free slots among the jobs of one class, by progressive filling: the tenants with the
// lowest load get one more each. Each slot is set aside for its job until the auction ends.
func (b *Book) allocateSlots(now record.Millis, ws []*allocation) {
	var tenants [][]*allocation // for each tenant, the jobs that can use more slots, in the order they will be served
	of := map[*share]int{}
	for _, w := range ws {
		i, known := of[w.share]
		if !known {
			i = len(tenants)
			of[w.share], tenants = i, append(tenants, nil)
		}
		tenants[i] = append(tenants[i], w)
	}
	loadOf := func(jobs []*allocation) int64 { return jobs[0].share.load }
	for len(tenants) > 0 {
		lowest := loadOf(slices.MinFunc(tenants, func(x, y []*allocation) int { return cmp.Compare(loadOf(x), loadOf(y)) }))
		for i, jobs := range tenants {
			if loadOf(jobs) > lowest {
				continue
			}
			for len(jobs) > 0 && !b.grant(now, jobs[0]) {
				jobs = jobs[1:]
			}
			if len(jobs) > 0 {
				jobs[0].share.take(b.slotsCounted(jobs[0].queue), true)
				rotateTier(jobs)
			}
			tenants[i] = jobs
		}
		tenants = slices.DeleteFunc(tenants, func(jobs []*allocation) bool { return len(jobs) == 0 })
	}
}

// slotsCounted returns by how much a task of the job adds to its tenant's share.
func (b *Book) slotsCounted(q *queue) int {
	if b.params.Team {
		return q.terms.Needs.DeviceCount()
	}
	return 1
}

// rotateTier moves the first job behind the others of its tier, so that those take turns.
func rotateTier(jobs []*allocation) {
	for i := 1; i < len(jobs) && jobs[i].terms.Tier == jobs[i-1].terms.Tier; i++ {
		jobs[i-1], jobs[i] = jobs[i], jobs[i-1]
	}
}

// The grant method sets aside one more slot for the job. It returns false if no eligible node has a free slot, or
// the tenant has reached its limit.
func (b *Book) grant(now record.Millis, w *allocation) bool {
	if w.got == len(w.group) || !w.share.hasRoom(w.terms.Needs.DeviceCount()) {
		return false
	}
	for w.at < len(w.fits) && !b.hasSlot(now, w.fits[w.at].Candidate) {
		w.at++
	}
	if w.at == len(w.fits) {
		return false
	}
	b.holdSlot(&w.group[w.got], w.fits[w.at].ID, w.fits[w.at].devices(), now+slotHoldTimeout)
	w.got++
	return true
}

func (b *Book) step(w *allocation) Step {
	devices := w.fits
	w.fits = bestPerNode(devices)
	s := Step{Tasks: w.group[:w.got], Ask: w.withWarm(w.shortlist(w.got, b.beacon), w.got)}
	b.setDevices(&s, devices)
	for _, t := range s.Tasks {
		w.asked[t.Shard] = true
	}
	w.tasks = slices.DeleteFunc(w.tasks, func(t *Task) bool { return w.asked[t.Shard] })
	w.steps++
	b.stepSeq++
	w.lastStep = b.stepSeq
	if len(b.lastServed) >= maxTenantsTracked {
		clear(b.lastServed)
	}
	b.lastServed[w.tenant] = b.stepSeq
	return s
}

// Decide runs the auction for a step. The winners' slots stay held until their bids expire or their leases are
// observed. Unplaced tasks return to the queue. A node that neither bid nor declined is treated as busy for a second.
// A bid loses if it has expired or its window is too short. If Decide returns ErrTie, the book is unchanged, and the
// caller must call again with a random beacon value.
func (b *Book) Decide(now record.Millis, s Step, bids []Bid, beacon record.Ref) (Result, error) {
	if len(s.Tasks) == 0 {
		return Result{}, nil
	}
	of := func(x *Bid) Candidate { return b.bidder(now, s, x) }
	live, bid := bids, make(map[record.NodeID]bool, len(bids))
	var late []Loss
	for _, x := range bids {
		bid[x.By] = true
		if s.void(&x, now) {
			late = append(late, Loss{ID: x.By, Why: OtherOffer})
		}
	}
	if len(late) > 0 {
		live = slices.DeleteFunc(slices.Clone(bids), func(x Bid) bool { return s.void(&x, now) })
	}
	res, err := DecideDevices(s.Tasks, live, of, beacon, b.params)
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
		b.holdSlot(&a.Task, a.Bid.By, a.Bid.Devices(), a.Bid.Expires)
	}
	for _, id := range s.Ask {
		if b.nodes[id] != nil && !bid[id] && (q == nil || !q.declined[id]) {
			for _, set := range s.asked(id) {
				b.backOff(id, set, now+noBidBackoff)
			}
		}
	}
	if q != nil {
		q.steps--
		for _, t := range res.Unplaced {
			q.put(t)
		}
		b.removeIfEmpty(q)
	}
	return res, nil
}

// removeIfEmpty deletes a queue that has no waiting tasks and no undecided steps.
func (b *Book) removeIfEmpty(q *queue) {
	if len(q.tasks) == 0 && q.steps <= 0 {
		delete(b.jobs, q.job)
	}
}
