package gateway

import (
	"sync"

	"idlemesh/ledger/record"
	"idlemesh/mesh/plan"
	"idlemesh/mesh/wire"
)

// A job is one that the log has open, or that this gateway remembers.
type job struct {
	ref    record.Ref
	signed record.Signed[record.Job]
	seen   record.Millis // when this process first heard of it

	mu sync.Mutex
	// What the log says.
	state  plan.State
	logged logged
	// What this process does about it.
	body     record.Body // only its summary once the job has ended
	stage    stage
	attempts map[uint32]*attempt // by shard, from award to settlement
	trouble  trouble
	placing  placing
	// What there is to see.
	tasks  []task
	feed   feed
	served serviceStats
}

// logged is what the log says of a job beside its plan.
type logged struct {
	index          uint64        // of the entry that admitted it
	created, ended record.Millis // ledger time
	supervisor     record.NodeID
	ours           bool   // this gateway is that, or was
	delegation     uint64 // index of the entry that lets this gateway stand by; zero without
}

type stage uint8

const (
	unstarted stage = iota // nothing is done about it yet
	started
	closing // its Close is on the way
)

// trouble is what has gone wrong with a job.
type trouble struct {
	cause    *wire.Error   // why it ends badly
	lastLoss string        // how the last attempt was lost
	refusals int           // entries that the ledger would not have, in a row
	retryAt  record.Millis // nothing is tried sooner
}

// A task is what is known of a shard's last attempt beside its plan.Task.
type task struct {
	done, total uint64
	text        string
	paused      bool // for want of funds
	receipt     *record.Signed[record.Receipt]
	settledAt   uint64 // index
	audit       string // what a replay showed
	snapshot    *snapshot
}

func newJob(signed record.Signed[record.Job], now record.Millis) *job {
	return &job{ref: signed.Ref(), signed: signed, seen: now, attempts: map[uint32]*attempt{}, tasks: make([]task, signed.Value.Shards),
		feed: feed{grown: make(chan struct{}), subscribers: map[*subscriber]bool{}}}
}

// summary is what there is to see of a body.
func summary(b record.Body) record.Body {
	return record.Body{Name: b.Name, Labels: b.Labels, Service: b.Service}
}

func (j *job) endedLocked() bool { return j.state.Closed != 0 }

func (j *job) roleLocked(gateway record.NodeID) role {
	switch {
	case j.endedLocked() && j.logged.ours:
		return remembering
	case j.endedLocked():
		return none
	case j.logged.supervisor == gateway:
		return supervising
	case j.logged.ours || j.logged.delegation != 0:
		return standingBy
	}
	return observing
}

// unwanted reports whether the job has ended or is cancelled.
func (j *job) unwanted() bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.endedLocked() || j.state.Cancelled()
}

// runningLocked returns the leases that run, by shard.
func (j *job) runningLocked() (list []record.Signed[record.Lease]) {
	for i := 0; len(list) < j.state.Live(); i++ {
		if t := &j.state.Tasks[i]; t.Phase == plan.Leased {
			list = append(list, *t.Signed)
		}
	}
	return list
}
