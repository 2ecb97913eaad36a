package gateway

import (
	"sync"
	"sync/atomic"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/verifier"
	"idlemesh/mesh/internal/plan"
	"idlemesh/mesh/wire"
)

// A job is the in-memory state of an open or recently ended job.
type job struct {
	ref    record.Ref
	signed record.Signed[record.Job]
	seen   record.Millis // when this process first saw the job
	// The vouched field is true if a gateway wrote the Job entry, and so has checked that the tenant may use the blobs.
	vouched bool
	// The offering field is set while the job is being offered to its standbys.
	offering atomic.Bool

	mu    sync.Mutex
	state jobState
	// These fields are derived from the ledger.
	plan   plan.State
	logged ledgerInfo
	// These fields are local to this process.
	body      record.Body         // reduced to its summary once the job has ended
	attempts  map[uint32]*attempt // active attempts by shard, from award to settlement
	disputed  map[record.Ref]bool // leases with a contradicted result whose verdict is not in the ledger yet
	failure   failureState
	placement placementState
	outputs   retainedOutputs
	calls     keptCalls
	// The pendingCancel field is set while a cancellation waits for the tasks' last steps.
	pendingCancel *pendingCancel
	// These fields are reported to clients.
	tasks  []task
	feed   feed
	served serviceStats
}

// ledgerInfo holds the facts about a job that come from the ledger and are not part of its plan.State.
type ledgerInfo struct {
	index          uint64        // index of the entry that admitted the job
	created, ended record.Millis // ledger time
	adopted        record.Millis // ledger time of the last takeover
	supervisor     record.NodeID
	ours           bool   // the job names this gateway, or this gateway has supervised it
	stopped        bool   // the job's Cancel entry is a stop
	delegation     uint64 // index of the Delegate entry that names this gateway; zero if there is none
	// The operatorsReason field is set if a team's operator has cancelled or stopped the job.
	operatorsReason string
}

// failureState tracks a job's errors and its backoff.
type failureState struct {
	cause    *wire.Error   // why the job is failing
	isLost   bool          // the job's data was lost, so it fails although it ends like a cancelled one
	lastLoss string        // error of the last lost attempt
	refusals int           // consecutive entries that the ledger rejected
	retryAt  record.Millis // the job is not scheduled before this time
}

// A task holds the details of a shard's latest attempt that are not in its plan.Task.
type task struct {
	done, total uint64
	text        string
	paused      bool // paused because its funds ran out
	receipt     *record.Signed[record.Receipt]
	settledAt   uint64 // ledger index of the settlement
	audit       string // result of the audit, if any
	snapshot    *snapshot
	vouched     record.Amount // a recent voucher of the running lease that is not in the ledger
	leavesBy    record.Millis // see attempt.preemptDeadline, which a renewal inherits
	slow        *slowRun      // the run from which the task was moved, until it is proven slow
}

func newJob(signed record.Signed[record.Job], now record.Millis) *job {
	return &job{ref: signed.Ref(), signed: signed, seen: now, attempts: map[uint32]*attempt{},
		disputed: map[record.Ref]bool{},
		tasks:    make([]task, signed.Value.Shards),
		feed:     feed{grown: make(chan struct{}), subscribers: map[*subscriber]bool{}}}
}

// summary returns only the fields of a body that job listings show.
func summary(b record.Body) record.Body {
	return record.Body{Name: b.Name, Labels: b.Labels, Service: b.Service}
}

func (j *job) endedLocked() bool { return j.state == ended }

// startedLocked reports whether this process has begun to schedule the job since it became its supervisor.
func (j *job) startedLocked() bool { return j.state == active || j.state == closing }

// usesLocked reports whether the job names a gateway or is supervised by it.
func (j *job) usesLocked(gateway record.NodeID) bool {
	return j.signed.Value.HasGateway(gateway) || j.logged.supervisor == gateway
}

// roleLocked returns the role under which the job table lists the job.
func (j *job) roleLocked() role {
	switch {
	case j.state.supervised():
		return roleSupervisor
	case j.state == standingBy:
		return roleStandby
	case j.state == observing:
		return roleObserver
	case j.logged.ours:
		return roleCache
	}
	return roleNone
}

// settledLocked returns a copy of the facts about a task that has a receipt.
func (j *job) settledLocked(s plan.Settlement) verifier.Task {
	return verifier.Task{
		Job: j.signed, Created: j.logged.created, Lease: *s.Lease, Receipt: *s.Receipt, Paid: s.Paid,
		Settled: s.At, Drawn: s.Drawn, Origin: s.Origin,
		HasRefutedOrigin: j.plan.Tasks[s.Lease.Value.Shard].ResumedFromRefutedWork(s.Receipt.Value),
	}
}

// runningCostLocked returns what a task's running lease has cost so far, according to its vouchers.
func (j *job) runningCostLocked(shard int) record.Amount {
	if t := &j.plan.Tasks[shard]; t.Phase == plan.Leased {
		return max(t.Vouched, j.tasks[shard].vouched)
	}
	return 0
}

// stopping reports whether the job has ended or been cancelled.
func (j *job) stopping() bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.endedLocked() || j.plan.Cancelled()
}

// runningLocked returns the running leases in shard order.
func (j *job) runningLocked() (list []record.Signed[record.Lease]) {
	for i := 0; len(list) < j.plan.Live(); i++ {
		if t := &j.plan.Tasks[i]; t.Phase == plan.Leased {
			list = append(list, *t.Signed)
		}
	}
	return list
}
