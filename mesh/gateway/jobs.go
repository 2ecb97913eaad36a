package gateway

import (
	"sync"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/gateway/internal/follower"
)

// A role groups the states of a job for the job table, which must not take a job's lock.
type role uint8

const (
	roleNone role = iota // the job has ended, and never concerned this gateway
	roleObserver
	roleStandby
	roleSupervisor
	roleCache // the job has ended and is cached
)

// These constants bound the cache of ended jobs. Evicted jobs can be reloaded from the ledger.
const (
	endedJobTTL  = 10 * 60_000 // milliseconds
	maxEnded     = 1024        // jobs
	maxEndedSize = 1 << 16     // total tasks of the cached jobs
)

// A jobTable indexes the jobs that are in memory.
type jobTable struct {
	mu         sync.Mutex
	all        map[record.Ref]*job
	roles      map[*job]role // roles for open jobs only
	leases     map[record.Ref]runningLease
	loads      map[record.NodeID]load
	ended      []endedJob // cache of ended jobs, in eviction order
	endedTasks int
}

// A runningLease links a lease to its job and to the ledger entry that started it.
type runningLease struct {
	job   *job
	entry follower.Entry
}

type endedJob struct {
	job   *job
	since record.Millis
}

// A load is the number of open jobs and tasks that one tenant has on this gateway.
type load struct {
	jobs, tasks int
	trusted     bool // the tenant had enough funds for its last job
}

func newJobTable() *jobTable {
	return &jobTable{
		all: map[record.Ref]*job{}, roles: map[*job]role{}, leases: map[record.Ref]runningLease{},
		loads: map[record.NodeID]load{},
	}
}

func (t *jobTable) get(ref record.Ref) *job {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.all[ref]
}

// withRole lists the open jobs for which the gateway has role r.
func (t *jobTable) withRole(r role) (list []*job) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for j, is := range t.roles {
		if is == r {
			list = append(list, j)
		}
	}
	return list
}

// openJobs lists the jobs that have not ended.
func (t *jobTable) openJobs() (list []record.Ref) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for j := range t.roles {
		list = append(list, j.ref)
	}
	return list
}

// assign sets the gateway's role for a job.
func (t *jobTable) assign(j *job, r role, now record.Millis) {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch was := t.roles[j]; {
	case was == r:
		return
	case r == roleSupervisor:
		t.countLocked(j, 1)
	case was == roleSupervisor:
		t.countLocked(j, -1)
	}
	delete(t.roles, j)
	switch r {
	case roleNone:
		delete(t.all, j.ref)
	case roleCache:
		t.cacheEndedLocked(j, now)
	default:
		t.all[j.ref], t.roles[j] = j, r
	}
}

// countLocked updates the tenant's load for a job that starts (sign 1) or ends (sign -1).
func (t *jobTable) countLocked(j *job, sign int) {
	l := t.loads[j.signed.By()]
	l.jobs += sign
	l.tasks += sign * len(j.tasks)
	l.trusted = true
	t.loads[j.signed.By()] = l
	for id, l := range t.loads {
		if len(t.loads) <= env.MaxTenants {
			break
		}
		if l.jobs == 0 {
			delete(t.loads, id)
		}
	}
}

func (t *jobTable) loadOf(tenant record.NodeID) load {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.loads[tenant]
}

func (t *jobTable) distrust(id record.NodeID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if l, known := t.loads[id]; known {
		l.trusted = false
		t.loads[id] = l
	}
}

func (t *jobTable) beginLease(j *job, e follower.Entry) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.leases[e.Lease.Ref()] = runningLease{j, e}
}

// endLease removes a running lease and returns the entry that started it.
func (t *jobTable) endLease(lease record.Ref) follower.Entry {
	t.mu.Lock()
	defer t.mu.Unlock()
	defer delete(t.leases, lease)
	return t.leases[lease].entry
}

// leaseCount returns the number of running leases.
func (t *jobTable) leaseCount() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.leases)
}

// leaseEntry returns the entry that started a running lease.
func (t *jobTable) leaseEntry(lease record.Ref) follower.Entry {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.leases[lease].entry
}

func (t *jobTable) ofLease(lease record.Ref) *job {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.leases[lease].job
}

// runsOn reports whether a tenant has a lease on a node.
func (t *jobTable) runsOn(tenant, node record.NodeID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, l := range t.leases {
		if l.entry.Lease.Value.Bid.By() == node && l.job.signed.By() == tenant {
			return true
		}
	}
	return false
}

// outputLimits returns the output limit of each lease that a provider runs for this gateway.
func (t *jobTable) outputLimits(provider record.NodeID) (limits []uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, l := range t.leases {
		if t.roles[l.job] == roleSupervisor && l.entry.Lease.Value.Bid.By() == provider {
			limits = append(limits, l.job.signed.Value.Limits.Output)
		}
	}
	return limits
}

// budgetsOf returns the sum of the budgets of a tenant's open jobs.
func (t *jobTable) budgetsOf(tenant record.NodeID) (sum record.Amount) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for j := range t.roles {
		if j.signed.By() == tenant {
			sum += j.signed.Value.MaxTotal
		}
	}
	return sum
}

// cacheEnded caches an ended job that was loaded from the ledger, unless it is already in memory.
func (t *jobTable) cacheEnded(j *job, now record.Millis) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.all[j.ref] == nil {
		t.cacheEndedLocked(j, now)
	}
}

// cacheEndedLocked caches an ended job and evicts the oldest ones if the cache is full.
func (t *jobTable) cacheEndedLocked(j *job, now record.Millis) {
	t.all[j.ref], t.ended = j, append(t.ended, endedJob{j, now})
	t.endedTasks += len(j.tasks)
	for len(t.ended) > maxEnded || t.endedTasks > maxEndedSize && len(t.ended) > 1 {
		t.evictOldestLocked()
	}
}

func (t *jobTable) evictOldestLocked() {
	old := t.ended[0].job
	t.ended[0] = endedJob{}
	t.ended, t.endedTasks = t.ended[1:], t.endedTasks-len(old.tasks)
	if t.all[old.ref] == old {
		delete(t.all, old.ref)
	}
}

func (t *jobTable) expire(now record.Millis) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for len(t.ended) > 0 && t.ended[0].since+endedJobTTL < now {
		t.evictOldestLocked()
	}
}
