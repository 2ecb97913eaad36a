// Package market implements the market rules: which providers can run a task, how their bids are scored, who wins the
// VCG auction and at what price, and in which order jobs wait.
//
// The package uses no network, clock or disk. Time is an argument, reputations are computed from ledger entries, and
// adverts carry concrete availability windows. A Book holds the state of one market and returns the actions that the
// gateway or simulator must perform. A Book is not safe for concurrent use.
//
// All arithmetic uses integers (µcredits, milliseconds, ppm and nanoseconds of work) and rounds down after a 128-bit
// product, so equal inputs give equal awards on every machine.
//
// # Terms
//
//   - A task's ceiling is the highest rate that it may pay. A device's ask is the lowest that its owner accepts.
//   - A Reason is why a device cannot take a task. It is lasting if waiting does not remove it.
//   - A census collects those reasons over all devices, to explain why nothing matches.
//   - A remedy is a change of the job's flags after which some node would fit.
//   - A team is a mesh of invited members, in which nothing costs anything.
package market

import (
	"cmp"
	"errors"
	"math"
	"math/bits"

	"idlemesh/ledger/record"
)

// DefaultWork is the work assumed for a task without an estimate: one minute on the reference GPU.
const DefaultWork record.Work = 60e9

// hour is one hour of reference-GPU work in nanoseconds. Rates are in µcredits per such hour.
const hour = 3_600_000_000_000

// maxRate caps every rate at about a million credits an hour, so that sums over all tasks of a job cannot overflow.
const maxRate record.Amount = 1 << 40

// ErrExpired says that a task found no provider before its job expired.
var ErrExpired = errors.New("the job expired before a provider was found; submit it again with a longer --timeout")

// A Task is one shard of a job that needs a provider.
type Task struct {
	Job     record.Ref // hash of the signed job
	Terms   record.Job
	Tenant  record.NodeID // free slots are shared fairly among tenants, not among jobs
	Shard   uint32
	Attempt uint32
	Since   record.Millis // when the task began to wait
	Work    record.Work   // estimated work; zero means DefaultWork
	// Avoid lists the nodes on which earlier attempts of this task were lost, and those of Book.CoolingDown. Such a node
	// is chosen only if no other node is eligible.
	Avoid []record.NodeID
	Past  RunHistory // earlier runs of the same module
	// Requires holds the provider features that this attempt needs in addition to those of Terms.
	Requires record.Features
	// Warm holds the bytes of public inputs that nodes have cached. Some of these nodes are always asked to bid.
	Warm map[record.NodeID]uint64
	// Nearby, if not nil, holds the tenant's round trips, which replace Candidate.RTT. See Task.Distance.
	Nearby *record.Nearby
	// Tiered makes prices depend on the tier, as every gateway has them. The simulator also runs without that.
	Tiered bool
}

func (t *Task) requires() record.Features { return t.Requires | t.Terms.Requires() }

// A Candidate is one device of a provider, as one gateway sees it.
type Candidate struct {
	ID       record.NodeID
	Owner    record.NodeID // owning account; zero means that the node owns itself
	Advert   record.Advert
	Standing Reputation
	Age      record.Millis   // how long the node has advertised without interruption
	RTT      record.Millis   // measured by this gateway; negative if unknown
	Busy     uint32          // slots taken by leases and holds known to this gateway
	Missing  uint64          // Missing is the number of input bytes that the node would have to download.
	Lacks    record.Features // features that the node does not advertise
	Index    int             // position of the device in the node's adverts
	Evidence Evidence

	speeds classSpeeds
	group  *group // set if the candidate stands for several devices
}

func (c *Candidate) owner() record.NodeID { return cmp.Or(c.Owner, c.ID) }

// askFor converts a rate (price per hour of reference-GPU work) to a price per device-hour, rounding down. It is the
// inverse of record.Device.Rate.
func askFor(rate record.Amount, speed uint32) record.Amount {
	return record.Amount((record.MulDiv(uint64(rate)+1, uint64(max(speed, 1)), 1) - 1) / 1000)
}

// Span returns the expected run time of t on c: its work divided by the device's speed, capped by the job's wall-time
// limit.
func Span(t Task, c Candidate) record.Millis { return t.span(&c) }

func (t *Task) span(c *Candidate) record.Millis {
	return span(t.work(), t.Terms.Limits.Wall, t.device(c).Speed)
}

func span(work record.Work, wall uint64, speed uint32) record.Millis {
	ms := record.MulDiv(uint64(work), 1000, 1e6*uint64(max(speed, 1)))
	if wall > 0 {
		ms = min(ms, wall)
	}
	return record.Millis(min(ms, 1<<52))
}

func (t *Task) work() record.Work { return cmp.Or(t.Work, DefaultWork) }

func (t *Task) near() bool { return t.Terms.Needs.Near != record.NodeID{} }

// CanStart reports whether candidate c passes every hard filter for task t at the given time and has a free slot.
func CanStart(t Task, c Candidate, now record.Millis, p record.Params) bool {
	return misfits(&t, &c, now, p) == 0
}

// Ceiling returns the highest price per hour of reference-GPU work that t may pay. It is the lowest of the job's
// MaxPrice, the mesh's reserve price, and the task's equal share of MaxTotal.
func Ceiling(t Task, p record.Params) record.Amount { return t.ceiling(p.Reserve) }

func (t *Task) ceiling(reserve record.Amount) record.Amount {
	share := t.Terms.MaxTotal / record.Amount(max(t.Terms.Shards, 1))
	return min(t.Terms.MaxPrice, reserve, record.Amount(record.MulDiv(uint64(share), hour, uint64(t.work()))), maxRate)
}

// amount returns the total cost of t's estimated work at the given rate.
func (t *Task) amount(rate record.Amount) record.Amount {
	return record.Amount(record.MulDiv(uint64(rate), uint64(t.work()), hour))
}

// The score function returns the value by which bids are ranked: the bid's rate plus its penalty, per hour of
// reference-GPU work. All tasks in an auction have equal work, so ranking by total cost would give the same order.
// Total costs are not used because they lose precision for tasks that cost only a few µcredits.
func score(t *Task, c *Candidate, ask, ceiling record.Amount) record.Amount {
	return saturatingAdd(t.markup(t.device(c).Rate(ask)), penalty(t, c, ceiling))
}

// These constants weight the penalty that is added to a bid's score. They are in ppm of the job's price ceiling,
// which approximates what the work is worth to the tenant. The total penalty is always less than the ceiling, so any
// node can qualify by lowering its price.
const (
	lossWeight = 100_000 // share of the work's value that a failure wastes
	rttFree    = 2       // ms of round-trip time without penalty
	rttWeight  = 100     // penalty per ms of round-trip time
	rttCap     = 50_000
	nearWeight = 10_000 // penalty per ms of round-trip time if the job prefers nearby nodes
	nearCap    = 500_000
	dataPrice  = 1000 // µcredits per GB of input to transfer
	dataCap    = 100_000
	ppm        = 1_000_000
)

// The penalty function returns the amount added to a bid's rate for failure risk, latency and input data that the
// node must download. It must not depend on the node's asking price, because a node could then profit from bidding
// above its true cost.
func penalty(t *Task, c *Candidate, ceiling record.Amount) record.Amount {
	ceiling = t.discount(ceiling)
	share := riskPenalty(c.Standing.Reliability(), c.Age, t.span(c)) + latencyPenalty(t.near(), t.Distance(c))
	var data uint64
	if c.Missing > 0 {
		data = record.MulDiv(record.MulDiv(c.Missing, dataPrice, 1e9), hour, uint64(t.work()))
		data = min(data, record.MulDiv(uint64(ceiling), dataCap, ppm))
	}
	return record.Amount(record.MulDiv(uint64(ceiling), share, ppm) + data)
}

// riskPenalty returns the expected loss from a node failure, (1 − reliability·survival)·lossWeight, in ppm of the
// ceiling.
func riskPenalty(reliability uint32, age, span record.Millis) uint64 {
	return (ppm - uint64(reliability)*survival(age, span)/ppm) * lossWeight / ppm
}

func latencyPenalty(near bool, rtt record.Millis) uint64 {
	weight, most := uint64(rttWeight), uint64(rttCap)
	if near {
		weight, most = nearWeight, nearCap
	}
	if rtt < 0 {
		return most
	}
	return min(min(uint64(max(rtt-rttFree, 0)), most)*weight, most)
}

// survivalByAge maps how long a machine has been idle to the probability, in ppm, that it stays idle for another
// hour. The values were measured on real machines.
var survivalByAge = [...]struct {
	age   record.Millis
	lives uint64
}{{0, 370_000}, {3_600_000, 660_000}, {4 * 3_600_000, 820_000}, {12 * 3_600_000, 890_000}}

// The survival function returns the probability, in ppm, that a node stays available for a further period (span),
// given how long it has already been idle (age).
func survival(age, span record.Millis) uint64 {
	lives := survivalByAge[0].lives
	for i := 1; i < len(survivalByAge) && age > 0; i++ {
		lo, hi := survivalByAge[i-1], survivalByAge[i]
		lives = hi.lives
		if age < hi.age {
			lives = lo.lives + (hi.lives-lo.lives)*uint64(age-lo.age)/uint64(hi.age-lo.age)
			break
		}
	}
	return ppm - (ppm-lives)*uint64(min(max(span, 0), 3_600_000))/3_600_000
}

func saturatingAdd(a, b record.Amount) record.Amount {
	sum, carry := bits.Add64(uint64(a), uint64(b), 0)
	if carry > 0 {
		return math.MaxUint64
	}
	return record.Amount(sum)
}
