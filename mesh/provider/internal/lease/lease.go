// Package lease holds the state of a provider's leases, and serves the requests that need nothing else.
//
// A Lease has its gateway, its listeners, its payment and its result. It runs nothing itself: package executor runs its
// task, and package collector secures its pay. All methods are safe for concurrent use, and call no other part of the
// provider. Locks are taken in the order Provider, Table, Lease.
//
// # Terms
//
//   - The supervisor is the gateway that currently pays for a lease. A standby gateway can take its place.
//   - A listener is a gateway's stream of a lease's events.
//   - A voucher is the gateway's signed payment for the work so far, and a receipt is the provider's final bill.
//   - A service is a task that answers requests, or calls. A durable service also saves its state in snapshots.
//   - A chain is the series of signed leases under which one run of a durable service goes on. Each ends at a snapshot.
//   - A session is a series of consecutive calls of one caller to a durable service.
package lease

import (
	"context"
	"crypto"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"idlemesh/gpu/profile"
	"idlemesh/ledger/record"
	"idlemesh/mesh/market/workload"
	"idlemesh/mesh/provider/internal/messages"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
)

// Terms say what a lease is and what it may use. They do not change.
type Terms struct {
	Signed record.Signed[record.Lease]
	Job    record.Signed[record.Job]
	Began  record.Millis

	Devices    record.DeviceSet
	VRAM       uint64          // bytes on each device; on a CPU, zero means unlimited
	InputBytes uint64          // total size of the job's inputs; zero if the gateway has not said
	Rules      *workload.Rules // the workload rules that were sent with the bid, or nil
	Messages   *messages.Store // nil unless the job is a durable service
}

// A Lease is one run of a task. It streams events to its listeners and keeps its result for listeners that attach
// later. A second Start RPC for the same lease only adds a listener. A durable service's run outlasts the signed lease
// in its Terms; see Current.
type Lease struct {
	Terms
	// Cancel ends the run with one of this package's causes.
	Cancel context.CancelCauseFunc

	key        crypto.Signer        // signs deliveries
	savable    atomic.Bool          // the module will save a snapshot if it gets notice
	preemption chan time.Duration   // delivers a preemption notice: the time that the run has left
	requests   chan sandbox.Request // requests for a service task
	waiting    atomic.Int32         // number of unanswered requests
	wasCalled  atomic.Bool          // the task may have responded to a request
	delivered  record.Ref           // head of the chain of deliveries; only sandbox.Request.Answered uses it
	senders    requestSenders
	order      callOrder
	finish     chan struct{} // closed when the lease ends
	written    atomic.Uint64 // bytes of outputs and snapshots so far
	peerJoined chan struct{} // signals that another provider wants the same inputs
	// The inputs field holds the sizes of the blobs that peers may be granted. It is nil until the body is open.
	inputs atomic.Pointer[map[record.Ref]int64]
	// The profile field is set when a profiled run has ended.
	profile atomic.Pointer[profile.Run]

	mu         sync.Mutex
	supervisor Supervisor
	feed       feed
	payment    Payment
	result     result
	last       lastStep
	chain      chain
	saving     saving
}

// New returns a running lease of the provider with the given key.
func New(t Terms, key crypto.Signer, gateway Supervisor, cancel context.CancelCauseFunc) *Lease {
	queued := 0
	if t.Job.Value.IsDurable() { // A callOrder hands over requests under its lock.
		queued = wire.MaxInFlight
	}
	return &Lease{
		Terms: t, Cancel: cancel, key: key, supervisor: gateway, payment: newPayment(t.Signed), last: newLastStep(),
		chain:      chain{current: t.Signed, changed: make(chan struct{})},
		preemption: make(chan time.Duration, 1), requests: make(chan sandbox.Request, queued),
		order: callOrder{advanced: make(chan struct{})}, peerJoined: make(chan struct{}, 1),
		feed: feed{subscribers: map[chan *wire.LeaseEvent]bool{}}, finish: make(chan struct{}),
	}
}

// Ref returns the hash of the lease with which the run began.
func (l *Lease) Ref() record.Ref { return l.Signed.Ref() }

// IsParty reports whether peer is a party to the lease.
func (l *Lease) IsParty(peer record.NodeID) bool { return IsParty(peer, l.Job, l.Signed) }

// IsParty reports whether peer is a party to a lease: the job's tenant, one of its gateways or the lease's signer.
func IsParty(peer record.NodeID, job record.Signed[record.Job], lease record.Signed[record.Lease]) bool {
	return peer == job.By() || job.Value.HasGateway(peer) || peer == lease.By()
}

// Gateways returns the gateways that may need a lease's data.
func (l *Lease) Gateways() []record.NodeID { return append(l.Job.Value.Gateways(), l.Signed.By()) }

// WorkerName returns the key under which tasks share a worker process and a cache of compiled modules. A job that
// forbids the retention of its data gets a key of its own, so that its worker and cache can be erased while the
// tenant's other jobs run.
func WorkerName(job record.Signed[record.Job]) string {
	if job.Value.NoRetention {
		return job.By().String() + "/" + job.Ref().String()
	}
	return job.By().String()
}

// Done returns a channel that is closed when the lease ends.
func (l *Lease) Done() <-chan struct{} { return l.finish }

// Ended reports whether the lease has ended.
func (l *Lease) Ended() bool { return isClosed(l.finish) }

// LogEnd logs that a lease has ended, with the amount paid through vouchers so far. It does not log the amount on the
// receipt, because that may never be paid if the gateway moved the task while this node was disconnected.
func (l *Lease) LogEnd(log *slog.Logger, end wire.LeaseEvent, err error) {
	l.mu.Lock()
	vouched := l.payment.Claims.Paid.Amount
	l.mu.Unlock()
	if err != nil {
		log.Debug("lease ended without a receipt", "why", err, l.AmountAttr("vouched", vouched))
		return
	}
	r := end.Receipt.Value
	exit := slog.Any("exit", r.ExitCode())
	if r.End == record.Saved { // The service has not exited, and has not failed either.
		exit = slog.Attr{}
	}
	log.Debug("lease ended", exit, "end", r.End, "work", r.Usage.Work, "took", r.Phases.Run.Duration(),
		l.AmountAttr("vouched", vouched), "receipt", "to be settled")
}

// AmountAttr returns a log attribute for an amount of credits. In a team, where nothing is paid, the attribute is
// empty, so the log leaves it out.
func (l *Lease) AmountAttr(key string, a record.Amount) slog.Attr {
	if l.Job.Value.IsFree() {
		return slog.Attr{}
	}
	return slog.Any(key, a)
}
