package market

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"

	"idlemesh/ledger/record"
)

// Bounds of what a Book believes and keeps.
const (
	maxNodes   = 1 << 16
	maxServed  = 1 << 16 // tenants whose last turn is remembered
	maxWindows = 64
	maxText    = 128
	maxSlots   = 4096    // of one node: the sum of all fits 32 bits, whatever strangers claim
	advertLife = 35_000  // ms: 30 s, and clocks differ
	forget     = 300_000 // ms after which an expired advert is no longer counted
	stepHold   = 5_000   // ms: a Step keeps its places until Decide, at most so long
	quiet      = 1_000   // ms: who was asked and did not bid counts as busy
	asleep     = 5_000   // ms without a Next after which the holder must have been suspended
)

// ErrAdvert refuses an advert that is malformed, expired, older than the one known,
// or lasts too long.
var ErrAdvert = errors.New("advert refused")

// A Book is the state of one market. Its methods take the time and change nothing
// but the Book; Next says what the holder must do. It is not safe for concurrent
// use.
type Book struct {
	params   record.Params
	patience record.Millis
	born     record.Millis // first call that knows the time, or that after a suspension
	seen     record.Millis // last Next
	beacon   record.Ref    // draws shortlists; moves with the ledger
	turn     uint64
	nodes    map[record.NodeID]*node
	jobs     map[record.Ref]*queue
	served   map[record.NodeID]uint64          // turn of a tenant's last step
	owned    map[record.NodeID][]record.NodeID // nodes by owner
	holds    map[place]hold
	leases   map[record.Ref]lease
	index    index
}

// A node is a provider; those known from the ledger only have no advert.
type node struct {
	id       record.NodeID
	advert   record.Advert
	since    record.Millis // advertised without a break
	rtt      record.Millis
	owner    record.NodeID
	kept     record.Millis // until then it is busy for all but a Claim
	gathered record.Millis // or a pool
	standing Standing
	busy     uint32
	quiet    record.Millis // until then it counts as busy, unless it advertises again
	barred   record.Millis // until then it counts as busy, whatever it says
	bucket   *bucket       // of the index; nil when it is not in it
	filedAt  record.Amount // its rate there
}

type place struct {
	job   record.Ref
	shard uint32
}

// A hold keeps a place of a node between the question and the lease entry.
type hold struct {
	node  record.NodeID
	until record.Millis
}

type lease struct {
	node  record.NodeID
	place place
}

// NewBook returns an empty book under params p. Nobody is told that no provider
// fits before the book is patience old, has been so long back from a suspension, or has
// waited so long while no node at all advertises: adverts may be on their way.
func NewBook(p record.Params, patience record.Millis) *Book {
	return &Book{params: p, patience: patience, nodes: map[record.NodeID]*node{}, jobs: map[record.Ref]*queue{}, served: map[record.NodeID]uint64{},
		owned: map[record.NodeID][]record.NodeID{}, holds: map[place]hold{}, leases: map[record.Ref]lease{}}
}

// Suspend gives a node no tasks until then.
func (b *Book) Suspend(id record.NodeID, until record.Millis) {
	n := b.node(id)
	n.barred = max(n.barred, until)
}

// Rule lets the book go by other parameters from now on.
func (b *Book) Rule(p record.Params) { b.params = p }

// Advert takes a provider's newest advert. It wakes what waits: call Next.
func (b *Book) Advert(now record.Millis, id record.NodeID, a record.Advert) error {
	b.birth(now)
	switch n := b.nodes[id]; {
	case a.Expires <= now || a.Expires > now+advertLife:
		return fmt.Errorf("%w: expires in %d ms, want at most 30 s", ErrAdvert, a.Expires-now)
	case a.Slots == 0 || a.Slots > maxSlots || a.Free > a.Slots || len(a.Windows) > maxWindows:
		return fmt.Errorf("%w: %d of %d slots free (at most %d), %d windows (at most %d)", ErrAdvert, a.Free, a.Slots, maxSlots, len(a.Windows), maxWindows)
	case len(a.Region) > maxText || len(a.Device.Model) > maxText || len(a.Device.Backend) > maxText || len(a.Tiers) > maxText:
		return fmt.Errorf("%w: a text or list of more than %d", ErrAdvert, maxText)
	case n != nil && n.advert.Expires > now && a.Seq <= n.advert.Seq:
		return fmt.Errorf("%w: number %d after %d", ErrAdvert, a.Seq, n.advert.Seq)
	case n == nil && len(b.nodes) >= maxNodes && !b.purge(now):
		return fmt.Errorf("%w: this gateway knows %d nodes already; join another", ErrAdvert, len(b.nodes))
	}
	n := b.node(id)
	if n.advert.Expires <= now {
		n.since = now
	}
	n.advert, n.quiet = a, 0
	return nil
}

// purge drops nodes that nobody would miss, and reports whether there were any.
func (b *Book) purge(now record.Millis) bool {
	was := len(b.nodes)
	for id, n := range b.nodes {
		if n.advert.Expires+forget <= now && n.busy == 0 && n.barred <= now && n.standing == (Standing{}) {
			delete(b.nodes, id)
			b.index = index{}
		}
	}
	return len(b.nodes) < was
}

// Measured takes a round-trip time that the holder measured on its own connection.
func (b *Book) Measured(id record.NodeID, rtt record.Millis) {
	if n := b.nodes[id]; n != nil {
		n.rtt = rtt
		b.index.touch(n)
	}
}

// Observe folds a ledger entry and the ledger's time of it into standings and into
// what is in use: a lease takes a place, its settlement or cut gives it back. It may
// wake what waits: call Next. An entry seen twice changes nothing.
func (b *Book) Observe(at record.Millis, e record.Entry) {
	switch {
	case e.Kind == record.TypeLease && e.Lease != nil:
		v := e.Lease.Value
		b.begin(at, e.Lease.Ref(), lease{v.Bid.By(), place{v.Job, v.Shard}}, e)
	case e.Kind == record.TypeSettle && e.Settle != nil:
		b.end(at, e.Settle.Receipt.Value.Lease, e)
	case e.Kind == record.TypeCut && e.Cut != nil:
		b.end(at, e.Cut.Lease, e)
	}
}

// Resolved folds the end of a dispute about a payout of the node's. Observe cannot: it knows
// no lease that has ended.
func (b *Book) Resolved(at record.Millis, id record.NodeID, e record.Entry) { b.learn(at, id, e) }

// AdvertisedSince stands for the adverts that a simulator leaves out while nothing happens.
func (b *Book) AdvertisedSince(id record.NodeID, since record.Millis) { b.node(id).since = since }

// Leased is Observe of a lease, for a simulator, which signs nothing.
func (b *Book) Leased(at record.Millis, ref record.Ref, id record.NodeID, t Task) {
	b.begin(at, ref, lease{id, place{t.Job, t.Shard}}, record.Entry{Kind: record.TypeLease, Idem: ref})
}

// Ended is Observe of the end of such a lease, which its node has lost or honoured.
func (b *Book) Ended(at record.Millis, ref record.Ref, lost bool) {
	var s record.Settle
	if s.Receipt.Value.End = record.Exited; lost {
		s.Receipt.Value.End = record.NodeLost
	}
	b.end(at, ref, record.Entry{Kind: record.TypeSettle, Settle: &s})
}

func (b *Book) begin(at record.Millis, ref record.Ref, l lease, e record.Entry) {
	if _, known := b.leases[ref]; known {
		return
	}
	b.release(l.place)
	b.leases[ref] = l
	b.node(l.node).busy++
	b.learn(at, l.node, e)
}

func (b *Book) end(at record.Millis, ref record.Ref, e record.Entry) {
	l, known := b.leases[ref]
	if !known {
		return
	}
	delete(b.leases, ref)
	n := b.node(l.node)
	n.busy, n.quiet = n.busy-1, 0
	if e.Settle != nil && e.Settle.Receipt.Value.End.Paid() {
		b.Freed(l.node)
	}
	b.learn(at, l.node, e)
}

// Freed notes that a node has a place again, which its adverts will say only in a while.
func (b *Book) Freed(id record.NodeID) {
	n := b.node(id)
	n.advert.Free, n.quiet = max(n.advert.Free, 1), 0
}

func (b *Book) learn(at record.Millis, id record.NodeID, e record.Entry) {
	n := b.node(id)
	n.standing = n.standing.After(at, e)
	b.beacon = sha256.Sum256(slices.Concat(b.beacon[:], e.Idem[:]))
}

// Release gives back the place that an award or a step kept for a task, when no
// lease came of it.
func (b *Book) Release(t Task) { b.release(place{t.Job, t.Shard}) }

func (b *Book) release(p place) {
	if h, ok := b.holds[p]; ok {
		delete(b.holds, p)
		b.node(h.node).busy--
	}
}

func (b *Book) keep(p place, id record.NodeID, until record.Millis) {
	b.release(p)
	b.holds[p] = hold{id, until}
	b.node(id).busy++
}

// node returns a node to be changed.
func (b *Book) node(id record.NodeID) *node {
	n := b.nodes[id]
	if n == nil {
		n = &node{id: id, rtt: -1}
		b.nodes[id] = n
	}
	b.index.touch(n)
	return n
}

// Candidate returns what the book knows of a node at now; the zero Candidate when it
// never heard of it.
func (b *Book) Candidate(now record.Millis, id record.NodeID) Candidate {
	n := b.nodes[id]
	if n == nil {
		return Candidate{}
	}
	return n.candidate(now)
}

func (n *node) candidate(now record.Millis) Candidate {
	c := Candidate{ID: n.id, Owner: n.owner, Advert: n.advert, Standing: n.standing.on(now), Age: now - n.since, RTT: n.rtt, Busy: n.busy}
	if max(n.quiet, n.barred, n.kept, n.gathered) > now {
		c.Busy = max(c.Busy, c.Advert.Slots)
	}
	return c
}

// candidates are the nodes that advertise, or did lately.
func (b *Book) candidates(now record.Millis) []Candidate {
	all := make([]Candidate, 0, len(b.nodes))
	for _, n := range b.nodes {
		if n.advert.Expires+forget > now {
			all = append(all, n.candidate(now))
		}
	}
	return all
}

// census looks at all candidates for t, an entry of declined being a lasting no.
func (b *Book) census(now record.Millis, t Task, all []Candidate, declined map[record.NodeID]bool) *census {
	n := &census{t: t, now: now, p: b.params, counts: map[Reason]int{}, single: map[Reason][]Candidate{}}
	n.fits = make([]fit, 0, min(len(all), 32))
	for i := range all {
		c := &all[i]
		bad, score := assess(&t, c, now, b.params)
		bad.add(Declined, declined[c.ID])
		n.add(fit{c, score}, bad)
	}
	if len(n.fits) == 0 && n.busy == 0 {
		n.fits = n.avoided
	}
	slices.SortFunc(n.fits, func(x, y fit) int {
		if x.score != y.score {
			return cmp.Compare(x.score, y.score)
		}
		return cmp.Or(cmp.Compare(x.Standing.Filled, y.Standing.Filled), bytes.Compare(x.ID[:], y.ID[:]))
	})
	return n
}

func (b *Book) birth(now record.Millis) {
	if b.born == 0 {
		b.born = now
	}
}

// wakes notes a call of Next. After a suspension all adverts have expired at once, and
// the first new ones take a while.
func (b *Book) wakes(now record.Millis) {
	b.birth(now)
	if b.seen != 0 && now-b.seen > asleep {
		b.born = now
	}
	b.seen = now
}

// A Quote is what a job would meet now.
type Quote struct {
	Nodes     int
	Fits      int            // that could start a task now
	Busy      int            // that fit, later
	Counts    map[Reason]int // the others, by reason
	Low, High record.Amount  // expected rates, per hour of reference-GPU work; 0 when nobody fits
	Ceiling   record.Amount  // R as a rate
	NoMatch   *NoMatchError  // when nobody ever fits
}

// Quote asks what a job of these terms would meet at now, with every node bidding
// what it advertises. Work is a task's estimate; zero means DefaultWork. It changes
// nothing.
func (b *Book) Quote(now record.Millis, terms record.Job, work record.Work) Quote {
	t := Task{Terms: terms, Work: work}
	n := b.census(now, t, b.candidates(now), nil)
	q := Quote{Nodes: n.nodes, Fits: len(n.fits), Busy: n.busy, Counts: n.counts, Ceiling: Ceiling(t, b.params)}
	if n.never() {
		q.NoMatch = n.noMatch()
		return q
	}
	k := min(max(terms.Shards, 1), 1000)
	var bids []Bid
	for _, f := range n.fits {
		for i := range min(f.free(), k) {
			bids = append(bids, Bid{f.ID, record.Bid{Device: f.Advert.Device, Ask: f.Advert.Ask, Nonce: uint64(i)}})
		}
	}
	of := func(id record.NodeID) Candidate { return b.Candidate(now, id) }
	res, err := Decide(slices.Repeat([]Task{t}, int(k)), bids, of, record.Ref{1}, b.params)
	if err != nil || len(res.Awards) == 0 {
		return q
	}
	q.Low = q.Ceiling
	for _, a := range res.Awards {
		q.Low, q.High = min(q.Low, a.Rate), max(q.High, a.Rate)
	}
	return q
}
