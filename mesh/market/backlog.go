package market

import (
	"math"
	"time"

	"idlemesh/ledger/record"
)

const (
	// MinBacklog is the number of jobs that may wait for each gateway, however slowly jobs start. A queue of this length
	// is cheap, and tenants rely on it for long batch jobs.
	MinBacklog = 1024
	// backlogDelay is the queueing delay that a longer backlog may have.
	backlogDelay = 10 * time.Second

	minRetryAfter, maxRetryAfter = time.Second, 30 * time.Second
)

// A Backlog counts the jobs that have yet to start, and decides whose submissions to shed.
//
// The backlog's limit is the number of jobs that start within ten seconds, which by Little's law bounds the queueing
// delay, but at least a given minimum. At the limit, only tenants with an equal share of it or more are shed. The zero
// value is an empty backlog. It is not safe for concurrent use.
type Backlog struct {
	waiting    map[record.Ref]record.NodeID
	byTenant   map[record.NodeID]int
	submitting map[record.NodeID]int
	submits    int

	starts    float64 // number of started jobs, which decays with the time constant backlogDelay
	lastStart time.Time
}

// An Overload says why a submission was shed.
type Overload struct {
	Waiting, Own int // jobs in the backlog, and the tenant's among them
	// RetryAfter is the time in which a quarter of the backlog should start, so that providers stay busy meanwhile.
	RetryAfter time.Duration
}

// Add records that a job waits. Repeating it has no effect.
func (b *Backlog) Add(job record.Ref, tenant record.NodeID) {
	if b.waiting == nil {
		b.waiting, b.byTenant = map[record.Ref]record.NodeID{}, map[record.NodeID]int{}
	}
	if _, known := b.waiting[job]; !known {
		b.waiting[job] = tenant
		b.byTenant[tenant]++
	}
}

// Remove forgets a job, and reports whether it was waiting.
func (b *Backlog) Remove(job record.Ref) bool {
	tenant, known := b.waiting[job]
	if known {
		delete(b.waiting, job)
		decrement(b.byTenant, tenant)
	}
	return known
}

// Start is like Remove for a job that has found a provider.
func (b *Backlog) Start(now time.Time, job record.Ref) {
	if b.Remove(job) {
		b.starts, b.lastStart = b.recentStarts(now)+1, now
	}
}

func (b *Backlog) recentStarts(now time.Time) float64 {
	return b.starts * math.Exp(-max(now.Sub(b.lastStart), 0).Seconds()/backlogDelay.Seconds())
}

// Admit decides on a submission, given the least limit of the backlog. If it returns nil, the submission counts as a
// waiting job until Submitted is called. It does not reduce the shares of others, because its tenant may have no funds.
func (b *Backlog) Admit(now time.Time, tenant record.NodeID, least int) *Overload {
	starts, tenants := b.recentStarts(now), len(b.byTenant)
	if b.byTenant[tenant] == 0 {
		tenants++
	}
	limit, total, own := max(least, int(starts)), len(b.waiting)+b.submits, b.byTenant[tenant]+b.submitting[tenant]
	if total >= limit && own >= limit/tenants {
		wait := min(float64(limit)/4/starts*backlogDelay.Seconds(), maxRetryAfter.Seconds())
		return &Overload{total, own, max(time.Duration(wait)*time.Second, minRetryAfter)}
	}
	if b.submitting == nil {
		b.submitting = map[record.NodeID]int{}
	}
	b.submitting[tenant]++
	b.submits++
	return nil
}

// Submitted ends a submission that Admit has allowed, whether or not it has succeeded.
func (b *Backlog) Submitted(tenant record.NodeID) {
	decrement(b.submitting, tenant)
	b.submits--
}

func decrement(counts map[record.NodeID]int, id record.NodeID) {
	if counts[id]--; counts[id] == 0 {
		delete(counts, id)
	}
}
