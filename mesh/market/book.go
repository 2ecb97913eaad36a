package market

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"iter"
	"slices"

	"idlemesh/ledger/record"
)

// Limits on the adverts that a Book accepts and the state that it keeps.
const (
	maxNodes          = 1 << 16
	maxTenantsTracked = 1 << 16 // maximum number of tenants in the round-robin history
	maxWindows        = 64
	maxText           = 128
	maxSlots          = 4096   // slots per device
	maxAdvertTTL      = 85_000 // ms: 80 s plus an allowance for clock skew
	// AdvertRetention is how long a node remains a candidate after its advert has expired, in ms.
	AdvertRetention = 300_000
	slotHoldTimeout = 5_000 // slotHoldTimeout is how long a Step holds its slots while waiting for Decide, in ms.
	// noBidBackoff is how long a node counts as busy after it fails to answer a bid request, in ms.
	noBidBackoff     = 1_000
	suspendThreshold = 5_000 // a gap of this many ms between Next calls means the process was suspended
)

// ErrAdvert is returned for an advert that is malformed, expired, older than the stored one, or valid for too long.
var ErrAdvert = errors.New("advert refused")

// A Book is the order book of one market: the known providers and the waiting tasks. Its methods take the current
// time as an argument and have no effects outside the Book; Next returns the actions that the caller must perform. A
// Book is not safe for concurrent use.
type Book struct {
	params      record.Params
	reference   record.Params // the first parameters, by which providers state their speeds
	gracePeriod record.Millis
	singleNode  bool
	startedAt   record.Millis // time of the first call, or of the first call after a suspension
	lastNext    record.Millis // time of the last Next call
	beacon      record.Ref    // random seed for shortlists; changes with each observed ledger entry
	stepSeq     uint64
	nodes       map[record.NodeID]*node
	jobs        map[record.Ref]*queue
	lastServed  map[record.NodeID]uint64 // for each tenant, the value of stepSeq when it was last served
	lastSaved   lease                    // the last to end as record.Saved; a renewal follows at once
	shares      *shareTable              // set by Book.order
	roster      Roster
	uses        map[record.Ref]use                // by lease; empty outside a team
	usage       map[record.NodeID]Usage           // by tenant; empty outside a team
	owned       map[record.NodeID][]record.NodeID // nodes by owner
	ownerWaits  map[record.Ref]ownerWait          // by job; empty outside a team
	holds       map[taskKey]hold
	leases      map[record.Ref]lease
	streaks     map[record.NodeID]lossStreak
	index       index
}

// A node is the book's state for one provider. A node known only from the ledger has no advert.
type node struct {
	id             record.NodeID
	devices        []*device     // never empty
	since          record.Millis // time since which the node has advertised without a gap
	rtt            record.Millis
	lacks          record.Features
	owner          record.NodeID
	poolHeldUntil  record.Millis // until this time, the node is kept for a gang-scheduled job (a pool)
	reputation     Reputation
	suspendedUntil record.Millis // counts as busy until this time, regardless of adverts
	drained        string        // the reason for which a team's operator has drained the node, or empty
}

// isBarred reports whether the node gets no tasks, whatever its adverts say.
func (n *node) isBarred(now record.Millis) bool { return n.suspendedUntil > now || n.drained != "" }

type taskKey struct {
	job   record.Ref
	shard uint32
}

// A hold sets aside one slot on each of a task's devices, so that the slot is not offered twice. It lasts from the
// request for bids until the lease appears in the ledger.
type hold struct {
	node    record.NodeID
	devices record.DeviceSet
	until   record.Millis
	tenant  record.NodeID
}

type lease struct {
	node    record.NodeID
	devices record.DeviceSet
	task    taskKey
	tenant  record.NodeID // zero if this book has not awarded the lease
	paused  bool          // the lease occupies no slot
}

// NewBook returns an empty book with the parameters p.
//
// For the length of gracePeriod, jobs wait for adverts to arrive instead of failing for lack of providers. The grace
// period starts when the book is first used, and restarts when the process wakes from a suspension. If no node is
// advertising, each job gets its own grace period, starting when the job is enqueued.
func NewBook(p record.Params, gracePeriod record.Millis) *Book {
	return &Book{params: p, reference: p, gracePeriod: gracePeriod, nodes: map[record.NodeID]*node{},
		jobs: map[record.Ref]*queue{}, lastServed: map[record.NodeID]uint64{},
		owned: map[record.NodeID][]record.NodeID{}, holds: map[taskKey]hold{}, leases: map[record.Ref]lease{},
		streaks: map[record.NodeID]lossStreak{}, ownerWaits: map[record.Ref]ownerWait{},
		roster: keysAsMembers{}, uses: map[record.Ref]use{}, usage: map[record.NodeID]Usage{}}
}

// Suspend stops assigning tasks to the node until the given time.
func (b *Book) Suspend(id record.NodeID, until record.Millis) {
	n := b.node(id)
	n.suspendedUntil = max(n.suspendedUntil, until)
}

// Suspended reports whether the node gets no tasks because of Suspend or SetDrained.
func (b *Book) Suspended(now record.Millis, id record.NodeID) bool {
	n := b.nodes[id]
	return n != nil && n.isBarred(now)
}

// Reinstate ends a node's suspension.
func (b *Book) Reinstate(id record.NodeID) { b.node(id).suspendedUntil = 0 }

// SetDrained keeps new tasks off a team's node for a reason. An empty reason ends that.
func (b *Book) SetDrained(id record.NodeID, reason string) { b.node(id).drained = reason }

// SetParams replaces the market parameters.
func (b *Book) SetParams(p record.Params) { b.params = p }

// Advert stores a provider's latest advert. Call Next afterwards, since waiting tasks may now be placeable.
func (b *Book) Advert(now record.Millis, id record.NodeID, a record.Advert) error {
	return b.Adverts(now, id, []record.Advert{a})
}

// Adverts is like Advert for a provider with several devices. It takes one advert for each of them.
func (b *Book) Adverts(now record.Millis, id record.NodeID, all []record.Advert) error {
	b.markStarted(now)
	if len(all) == 0 || len(all) > record.MaxDevices {
		return fmt.Errorf("%w: it lists %d devices, want 1 to %d", ErrAdvert, len(all), record.MaxDevices)
	}
	for i := range all {
		if err := checkAdvert(now, &all[i]); err != nil {
			return err
		}
	}
	switch n := b.nodes[id]; {
	case n != nil && n.devices[0].advert.Expires > now && all[0].Seq <= n.devices[0].advert.Seq:
		return fmt.Errorf("%w: sequence number %d is not greater than the previous one, %d",
			ErrAdvert, all[0].Seq, n.devices[0].advert.Seq)
	case n == nil && len(b.nodes) >= maxNodes && !b.purge(now):
		return fmt.Errorf("%w: this gateway has reached its limit of %d nodes; use another gateway",
			ErrAdvert, len(b.nodes))
	}
	n := b.node(id)
	if n.devices[0].advert.Expires <= now {
		n.since = now
	}
	n.device(len(all) - 1)
	for i, d := range n.devices {
		d.advert, d.backoffUntil = record.Advert{}, 0
		if i < len(all) {
			d.advert = all[i]
		}
		d.speeds = speedsOf(&d.advert, b.reference)
	}
	return nil
}

// Withdraw forgets a node's adverts.
func (b *Book) Withdraw(id record.NodeID) {
	for _, d := range b.node(id).devices {
		d.advert = record.Advert{}
	}
}

func checkAdvert(now record.Millis, a *record.Advert) error {
	switch {
	case a.Expires <= now || a.Expires > now+maxAdvertTTL:
		return fmt.Errorf("%w: it expires in %d ms, but the limit is 80 s", ErrAdvert, a.Expires-now)
	case a.Slots == 0 || a.Slots > maxSlots || a.Free > a.Slots || len(a.Windows) > maxWindows:
		return fmt.Errorf("%w: it offers %d of %d slots (limit %d) and %d time windows (limit %d)",
			ErrAdvert, a.Free, a.Slots, maxSlots, len(a.Windows), maxWindows)
	case len(a.Region) > maxText || len(a.Device.Model) > maxText || len(a.Device.Backend) > maxText ||
		len(a.Tiers) > maxText:
		return fmt.Errorf("%w: a string or list exceeds the length limit of %d", ErrAdvert, maxText)
	}
	return nil
}

// The purge method frees space by forgetting nodes whose advert expired long ago. It keeps nodes that are busy, are
// suspended or have a reputation. It reports whether any node was removed.
func (b *Book) purge(now record.Millis) bool {
	was := len(b.nodes)
	for id, n := range b.nodes {
		if n.devices[0].advert.Expires+AdvertRetention <= now && !n.busy() && n.suspendedUntil <= now &&
			n.reputation == (Reputation{}) {
			delete(b.nodes, id)
			b.index = index{}
		}
	}
	return len(b.nodes) < was
}

// SetRTT records the round-trip time that the caller measured to the node.
func (b *Book) SetRTT(id record.NodeID, rtt record.Millis) {
	if n := b.nodes[id]; n != nil {
		n.rtt = rtt
		b.index.markDirty(n)
	}
}

// SetFeatures records the features that the node advertises. Until then, the node counts as having all of them.
func (b *Book) SetFeatures(id record.NodeID, has record.Features) {
	if n := b.nodes[id]; n != nil {
		n.lacks = ^has
	}
}

// Observe updates the nodes' reputations and slot counts from a ledger entry and its timestamp. A lease entry
// occupies a slot, and the entry that ends the lease (Settle or Cut) frees the slot. Observing an entry twice has no
// effect. Call Next afterwards, since waiting tasks may now be placeable.
func (b *Book) Observe(at record.Millis, e record.Entry) {
	switch {
	case e.Kind == record.TypeLease && e.Lease != nil:
		v := e.Lease.Value
		b.begin(at, e.Lease.Ref(),
			lease{node: v.Bid.By(), devices: v.Bid.Value.Devices(), task: taskKey{v.Job, v.Shard}}, e)
	case e.Kind == record.TypeSettle && e.Settle != nil:
		b.end(at, e.Settle.Receipt.Value.Lease, e)
	case e.Kind == record.TypeCut && e.Cut != nil:
		b.end(at, e.Cut.Lease, e)
	}
}

// Resolved applies the verdict of a dispute to a node's reputation. It is separate from Observe because the caller
// must identify the node: the book forgets a lease once it has ended.
func (b *Book) Resolved(at record.Millis, id record.NodeID, e record.Entry) {
	b.updateReputation(at, id, e)
}

// Reputations yields the reputation of every node that has one.
func (b *Book) Reputations() iter.Seq2[record.NodeID, Reputation] {
	return func(yield func(record.NodeID, Reputation) bool) {
		for id, n := range b.nodes {
			if n.reputation != (Reputation{}) && !yield(id, n.reputation) {
				return
			}
		}
	}
}

// SetReputation replaces a node's reputation with one that Reputations returned earlier.
func (b *Book) SetReputation(id record.NodeID, r Reputation) { b.node(id).reputation = r }

// AdvertisedSince overrides the time since which the node has been advertising without a gap. It exists for the
// simulator, which does not send periodic adverts.
func (b *Book) AdvertisedSince(id record.NodeID, since record.Millis) { b.node(id).since = since }

// Leased is the simulator's equivalent of calling Observe with a lease entry. It needs no signed records.
func (b *Book) Leased(at record.Millis, ref record.Ref, id record.NodeID, t Task) {
	l := lease{node: id, devices: record.FirstDevice, task: taskKey{t.Job, t.Shard}}
	b.begin(at, ref, l, record.Entry{Kind: record.TypeLease, Idem: ref})
}

// Ended ends a lease that was started with Leased, as either lost or completed.
func (b *Book) Ended(at record.Millis, ref record.Ref, lost bool) {
	var s record.Settle
	s.Receipt.Value.End = record.Exited
	if lost {
		s.Receipt.Value.End = record.NodeLost
	}
	b.end(at, ref, record.Entry{Kind: record.TypeSettle, Settle: &s})
}

func (b *Book) begin(at record.Millis, ref record.Ref, l lease, e record.Entry) {
	if _, known := b.leases[ref]; known {
		return
	}
	l.tenant = b.holds[l.task].tenant
	if e.Lease != nil && e.Lease.Value.Renews != (record.Ref{}) && b.lastSaved.task == l.task {
		l.tenant = b.lastSaved.tenant
	}
	b.release(l.task)
	b.leases[ref] = l
	b.occupy(l.node, l.devices, 1)
	b.updateReputation(at, l.node, e)
}

func (b *Book) end(at record.Millis, ref record.Ref, e record.Entry) {
	l, known := b.leases[ref]
	if !known {
		return
	}
	b.SetPaused(ref, true)
	delete(b.leases, ref)
	b.backOff(l.node, l.devices, 0)
	b.trackLosses(at, l.node, e)
	if e.Settle != nil && e.Settle.Receipt.Value.End.Paid() {
		b.FreedOn(l.node, l.devices)
	}
	if e.Settle != nil && e.Settle.Receipt.Value.End == record.Saved {
		b.lastSaved = l
	}
	b.updateReputation(at, l.node, e)
}

// SetPaused frees the slot of an open lease whose task is not running, or occupies it again. It is idempotent.
func (b *Book) SetPaused(ref record.Ref, paused bool) {
	l, known := b.leases[ref]
	if !known || l.paused == paused {
		return
	}
	l.paused = paused
	b.leases[ref] = l
	if paused {
		b.occupy(l.node, l.devices, -1)
	} else {
		b.occupy(l.node, l.devices, 1)
	}
}

// Freed marks the node's first device as having a free slot, without waiting for its next advert to say so.
func (b *Book) Freed(id record.NodeID) { b.FreedOn(id, record.FirstDevice) }

// FreedOn is like Freed for the given devices.
func (b *Book) FreedOn(id record.NodeID, on record.DeviceSet) {
	for d := range b.node(id).each(on) {
		d.advert.Free, d.backoffUntil = max(d.advert.Free, 1), 0
	}
}

func (b *Book) updateReputation(at record.Millis, id record.NodeID, e record.Entry) {
	n := b.node(id)
	n.reputation = n.reputation.After(at, e)
	b.beacon = sha256.Sum256(slices.Concat(b.beacon[:], e.Idem[:]))
}

// Release frees the slot that was set aside for task t. Call it if a Step or an Award did not lead to a lease.
func (b *Book) Release(t Task) { b.release(taskKey{t.Job, t.Shard}) }

func (b *Book) release(p taskKey) {
	if h, ok := b.holds[p]; ok {
		delete(b.holds, p)
		b.occupy(h.node, h.devices, -1)
	}
}

func (b *Book) holdSlot(t *Task, id record.NodeID, on record.DeviceSet, until record.Millis) {
	p := taskKey{t.Job, t.Shard}
	b.release(p)
	b.holds[p] = hold{id, on, until, t.Tenant}
	b.occupy(id, on, 1)
}

// The node method returns the state of the given node, creating it if necessary. It also marks the node for
// reindexing, because the caller may modify it.
func (b *Book) node(id record.NodeID) *node {
	n := b.nodes[id]
	if n == nil {
		n = &node{id: id, rtt: -1}
		b.nodes[id] = n
		n.device(0)
	}
	b.index.markDirty(n)
	return n
}

// Candidate returns the book's view of a node and its first device, or the zero Candidate if the node is unknown.
func (b *Book) Candidate(now record.Millis, id record.NodeID) Candidate {
	return b.DeviceCandidate(now, id, 0)
}

// candidates returns the devices whose advert is valid or expired only recently. Those of one node are adjacent.
func (b *Book) candidates(now record.Millis) []Candidate {
	all := make([]Candidate, 0, len(b.nodes))
	for _, n := range b.nodes {
		for _, d := range n.devices {
			if d.advert.Expires+AdvertRetention > now {
				all = append(all, d.candidate(now))
			}
		}
	}
	return all
}

// The census method classifies all candidates by whether they can run task t. Nodes that have declined the job are
// permanently ineligible.
func (b *Book) census(now record.Millis, t Task, all []Candidate, declined map[record.NodeID]bool) *census {
	n := &census{t: t, now: now, p: b.params, counts: map[Reason]int{}, single: map[Reason][]Candidate{}}
	n.all, n.declined = all, declined
	if q := b.jobs[t.Job]; q != nil && len(declined) > 0 {
		n.refusal = q.refusal
	}
	n.fits = make([]fit, 0, min(len(all), 32))
	for devices := range byNode(t.groups(all, now, b.params)) {
		n.add(devices, declined[devices[0].ID])
	}
	if len(n.fits) == 0 && !n.worthWaiting {
		n.fits = n.avoided
	}
	slices.SortFunc(n.fits, func(x, y fit) int {
		if x.score != y.score {
			return cmp.Compare(x.score, y.score)
		}
		return cmp.Or(cmp.Compare(x.Standing.Filled, y.Standing.Filled), bytes.Compare(x.ID[:], y.ID[:]),
			x.Index-y.Index)
	})
	return n
}

func (b *Book) markStarted(now record.Millis) {
	if b.startedAt == 0 {
		b.startedAt = now
	}
}

// detectSuspend restarts the grace period after a long gap between calls of Next, which means that the process was
// suspended. All adverts expire during a suspension, so jobs would otherwise fail before new adverts arrive.
func (b *Book) detectSuspend(now record.Millis) {
	b.markStarted(now)
	if b.lastNext != 0 && now-b.lastNext > suspendThreshold {
		b.startedAt = now
	}
	b.lastNext = now
}

// A Quote describes the providers and prices that a job would get if it were submitted now.
type Quote struct {
	Nodes     int
	Fits      int            // nodes that could start a task now
	Busy      int            // nodes that could start a task later
	Counts    map[Reason]int // nodes that cannot start now, by reason
	Low, High record.Amount  // expected rates per hour of reference-GPU work; 0 if no node fits now
	Ceiling   record.Amount  // highest rate that the job may pay
	Most      record.Amount  // highest rate that the known nodes can win, whichever of them bid; 0 with NoMatch
	NoMatch   *NoMatchError  // set if no node can ever fit
	// Paused and Closed are the nodes under Counts[Busy] that their owners have paused, or that are outside their hours.
	Paused, Closed int
}

// Rates returns the range that a tenant is quoted: from the lowest expected rate to the highest possible one. A job
// that has to wait goes to the first node that becomes free, which has no competitor.
func (q Quote) Rates() (low, high record.Amount) {
	if q.High == 0 {
		return q.Most, q.Most
	}
	return q.Low, q.Most
}

// Quote simulates an auction for a job with these terms, in which every node bids its advertised ask. The work
// parameter is the estimate per task; zero means DefaultWork. Quote does not modify the book.
func (b *Book) Quote(now record.Millis, terms record.Job, work record.Work) Quote {
	return b.QuoteFor(now, Task{Terms: terms, Work: work})
}

// QuoteFor is like Quote for a job whose tasks are like t.
func (b *Book) QuoteFor(now record.Millis, t Task) Quote {
	all := b.candidates(now)
	n := b.census(now, t, all, nil)
	q := Quote{Nodes: n.nodes, Fits: len(bestPerNode(n.fits)), Busy: n.busy, Counts: n.counts,
		Ceiling: Ceiling(t, b.params), Paused: n.absent.paused, Closed: n.absent.under[Busy] - n.absent.paused}
	if n.neverFits() {
		q.NoMatch = n.noMatch()
		return q
	}
	q.Most = t.highestRate(all, now, b.params)
	k := min(max(t.Terms.Shards, 1), 1000)
	var bids []Bid
	for _, f := range n.fits {
		for i := range min(f.free(), k) {
			nonce := record.BidNonce(f.Index, f.devices(), uint64(i))
			bids = append(bids,
				Bid{f.ID, record.Bid{Job: t.Job, Device: t.device(f.Candidate), Ask: f.Advert.Ask, Nonce: nonce}})
		}
	}
	of := func(x *Bid) Candidate { return b.bidder(now, Step{}, x) }
	res, err := DecideDevices(slices.Repeat([]Task{t}, int(k)), bids, of, record.Ref{1}, b.params)
	if err != nil || len(res.Awards) == 0 {
		return q
	}
	q.Low = q.Ceiling
	for _, a := range res.Awards {
		q.Low, q.High = min(q.Low, a.Rate), max(q.High, a.Rate)
	}
	return q
}
