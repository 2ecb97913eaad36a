// Package verifier tests a sample of the results that a gateway has settled, and records the verdicts in the ledger.
//
// There are two kinds of case. A check recomputes a task and compares the results, and an audit replays a task's
// transcript and compares the bill. Both are selected by one rule (sample.go) and wait in one queue (queue.go). The
// verdict of a check is a pure function of the answers gathered so far (verdict.go). A drawn lease first has its
// evidence collected (evidence.go), and is then examined in rounds, for as long as some machine may yet decide it
// (rounds.go).
//
// A Service is safe for concurrent use. It calls Jobs, Data and Providers without holding its lock, so a caller may
// hold a job's lock.
//
// # Terms
//
//   - A lease is the contract for one attempt at a task. Its claim is the result and the bill that the provider signed.
//   - A lease is drawn if it has been selected for a check. Its pay is then withheld until the verdict.
//   - A trace is a run's record of hashes. It commits to the task's state, a snapshot, at the end of each interval.
//   - A part is a piece of a task that can be recomputed by itself, such as one interval from the state at its start.
//   - A trace is tolerant if its device is not bit-exact, so that results are compared within a tolerance.
//   - A resumed lease continues from an earlier lease's snapshot, which is called its origin.
//   - The evidence is what a provider must deliver for a drawn lease, such as its trace and its snapshots.
//   - A lease is delivered once the gateway has that evidence.
//   - A dossier lists those blobs of a check to which the receipt does not lead, so that a restart finds them again.
//   - A checker is the machine that recomputes a task. It is the gateway itself, or a provider that the gateway hires.
//   - An opinion is one checker's answer, and a round is one attempt to gather enough of them for a verdict.
//   - A provider is on probation, with all its tasks checked, until it has passed a number of checks.
//   - A durable service keeps its state in snapshots, each of which ends one of its leases.
//   - A team is a mesh of invited members, without payment.
//   - A pool is a job whose tasks, its ranks, send each other messages. A rank is lost if its lease ends early.
package verifier

import (
	"context"
	"maps"
	"math"
	"sync"
	"time"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/gateway/internal/fleet"
	"idlemesh/mesh/gateway/internal/follower"
	"idlemesh/mesh/gateway/internal/relaylog"
	"idlemesh/mesh/gateway/internal/storage"
	"idlemesh/mesh/gateway/internal/work"
	"idlemesh/mesh/internal/check"
	"idlemesh/mesh/wire"
)

// A Task is a copy of the facts about one settled lease.
type Task struct {
	Job     record.Signed[record.Job]
	Created record.Millis // when the ledger admitted the job
	Lease   record.Signed[record.Lease]
	Receipt record.Signed[record.Receipt]
	Paid    record.Amount
	Settled record.Millis // ledger time of the settlement
	Drawn   bool          // the lease awaits its check
	// Origin is the manifest of the snapshot from which a durable service's lease began, or zero.
	Origin record.Ref
	// HasRefutedOrigin is set if the lease has resumed from work that a check has rejected.
	HasRefutedOrigin bool
}

// Jobs is what the service needs from the job supervisor.
type Jobs interface {
	// IsOpen reports whether a job has not ended yet. IsRunning reports the same for one of the job's leases.
	IsOpen(job record.Ref) bool
	IsRunning(job, lease record.Ref) bool
	// Terms returns a job's terms.
	Terms(ctx context.Context, job record.Ref) (record.Job, error)
	// Unchecked returns the task of a receipt, if the receipt is still the task's result and has had no check.
	Unchecked(ctx context.Context, r record.Signed[record.Receipt]) (Task, bool)
	// SetDisputed keeps a job from closing while a lease's result is contradicted and has no verdict in the ledger.
	SetDisputed(job, lease record.Ref, disputed bool)
	// SetAudit shows the result of an audit to the job's tenant.
	SetAudit(job record.Ref, shard uint32, summary string)
}

// Data is what the service needs from the storage.
type Data interface {
	Hold(job record.Ref) (release func(), ok bool)
	IsErased(job record.Ref) bool
	Has([]record.Blob) bool
	LoadResult(context.Context, storage.Job, record.Signed[record.Receipt]) (record.Body, record.Manifest, error)
	FetchEvidence(context.Context, storage.Job, record.NodeID, record.Blob) error
	Retain(job record.Ref, until record.Millis, ref record.Ref) error
	RetainForCheck(_ storage.Job, _ record.Receipt, until record.Millis) error
	Grant(who record.NodeID, until record.Millis, blobs ...record.Blob)
	AllowUploads(who record.NodeID, until record.Millis)
}

// States is what the service needs from the storage for durable services.
type States interface {
	ReadState(manifest record.Ref) (record.Snapshot, error)
	LoadState(_ context.Context, _ storage.Job, manifest record.Ref, providers ...record.NodeID) (record.Snapshot, error)
	HoldEvidence(manifest, origin record.Ref) (release func())
}

// Providers is what the service needs from the fleet.
type Providers interface {
	Checkers(job record.Signed[record.Job], provider record.NodeID) []fleet.Checker
	Suspend(provider record.NodeID, until record.Millis)
	Reinstate(provider record.NodeID)
	SetOwing(provider record.NodeID, lease record.Ref, owing bool)
}

// Config configures a Service.
type Config struct {
	// These fields are required.
	Jobs      Jobs
	Data      Data
	States    States
	Providers Providers
	Quota     func() int64 // returns the bytes that may be kept of one pool's messages

	// Runner recomputes tasks on this node's CPU. Nil disables checks.
	Runner *check.Runner
	// Auditor is the key of the node that replays tasks. Zero disables audits.
	Auditor record.PublicKey
}

// A Service verifies one gateway's results. The pending checks, the passed checks and the findings are derived from the
// ledger, so a restarted gateway resumes its checks. It does not resume audits.
type Service struct {
	env       *env.Env
	jobs      Jobs
	data      Data
	states    States
	providers Providers
	quota     func() int64
	runner    *check.Runner
	auditor   record.PublicKey
	long      chan struct{} // holds a token while a long recomputation is on the gateway's CPU
	dossiers  *dossierTable // nil without a runner
	started   record.Millis

	savingPools sync.Mutex // orders the creation of pools and the writes of their files; taken before mu

	mu          sync.Mutex
	queue       queue
	passed      map[record.NodeID]uint32 // checks that a provider has passed since its last refund
	audited     map[record.NodeID]uint32 // audits of a provider since the gateway started
	collateral  map[record.NodeID]cachedAmount
	delivered   map[record.Ref]bool             // drawn leases that are delivered and have no verdict
	settledHere map[record.Ref]bool             // leases that this gateway has drawn, and whose pay is held
	reports     map[record.Ref]report           // what tenants have received, by job
	findings    map[record.Ref]*finding         // findings without a ruling, by lease
	rechecked   map[record.NodeID]uint64        // ledger index up to which a provider's results have been rechecked
	distrusted  map[record.NodeID]record.Millis // when a checker that gave a wrong answer may check again
	unchecked   map[string]uint64               // results since the gateway started, by check.Cause
	pools       map[record.Ref]*relayedPool     // by job
	readers     map[messageReader]*relaylog.Log

	deadlinesSince record.Millis // ledger time from which drawn leases have deadlines, or never
}

const never record.Millis = math.MaxInt64

// New returns a service without cases.
func New(e *env.Env, c Config) *Service {
	v := &Service{
		env: e, jobs: c.Jobs, data: c.Data, states: c.States,
		providers: c.Providers, runner: c.Runner, auditor: c.Auditor,
		quota: c.Quota, long: make(chan struct{}, 1), queue: newQueue(), started: e.Now(),
		pools: map[record.Ref]*relayedPool{}, readers: map[messageReader]*relaylog.Log{},
		unchecked: map[string]uint64{},
		passed:    map[record.NodeID]uint32{}, audited: map[record.NodeID]uint32{},
		collateral: map[record.NodeID]cachedAmount{}, delivered: map[record.Ref]bool{},
		settledHere: map[record.Ref]bool{},
		findings:    map[record.Ref]*finding{}, rechecked: map[record.NodeID]uint64{},
		distrusted: map[record.NodeID]record.Millis{}, reports: map[record.Ref]report{},
	}
	if !e.MeshFile.FeatureLevel().HoldsDrawnPay() {
		v.deadlinesSince = never
	}
	if c.Runner != nil {
		v.dossiers = openDossiers(e, c.Runner.Blobs)
		v.loadPools()
	}
	return v
}

// Register registers the RPCs about appeals, deliveries, messages and unchecked results.
func (v *Service) Register(m *wire.Mux) {
	wire.Handle(m, wire.Opening, v.showOpening)
	wire.Handle(m, wire.ReportDeliveries, v.reportDeliveries)
	wire.Handle(m, wire.UncheckedResults, v.listUnchecked)
	wire.Handle(m, wire.PoolMessage, v.sendMessage)
}

// Run works off the queue and ends overdue findings until ctx is cancelled.
func (v *Service) Run(ctx context.Context) {
	v.retainPending(v.env.Now()) // A retention may have ended while the gateway was down.
	work.All(ctx, v.runCases, work.Every(time.Minute, v.endFindings))
}

// Apply updates the service with the next ledger entry.
func (v *Service) Apply(e follower.Entry) {
	switch {
	case e.Check != nil:
		v.applyCheck(e)
	case e.Settle != nil && e.Settle.Drawn && e.By == v.env.ID:
		v.mu.Lock()
		defer v.mu.Unlock()
		v.settledHere[e.Settle.Receipt.Value.Lease] = true
	case e.Delivered != nil:
		v.mu.Lock()
		defer v.mu.Unlock()
		v.delivered[e.Delivered.Lease] = true
	case e.Upgrade != nil && e.Upgrade.Level.HoldsDrawnPay():
		v.mu.Lock()
		defer v.mu.Unlock()
		v.deadlinesSince = min(v.deadlinesSince, e.Time)
	case e.Ruling != nil:
		if provider, cleared := v.endFinding(*e.Ruling); cleared {
			v.providers.Reinstate(provider)
		}
	case e.Appeal != nil:
		v.mu.Lock()
		defer v.mu.Unlock()
		if x := v.findings[e.Appeal.Lease]; x != nil {
			x.Appealed, x.Deadline = true, e.Time+record.Judging
		}
	case e.Unstake != nil || e.Vest != nil:
		v.mu.Lock()
		defer v.mu.Unlock()
		clear(v.collateral) // The entry names an account, and the cache has keys.
	}
}

func (v *Service) applyCheck(e follower.Entry) {
	c := e.Check
	if c.Result.Refunds() && c.Result != record.CheckUnproven { // Missing evidence proves no wrong result.
		v.suspend(c.Provider, e.Time, c.Result)
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	v.queue.remove(caseKey{kindCheck, c.Lease})
	wasDelivered := v.delivered[c.Lease]
	delete(v.delivered, c.Lease)
	delete(v.settledHere, c.Lease)
	switch {
	// A delivered task that nobody could check also counts as passed. Otherwise, probation would never end on a mesh
	// that has no suitable checker.
	case !c.Recheck && (c.Result.Accepts() || c.Result == record.CheckSkipped && wasDelivered):
		v.passed[c.Provider] = v.passedLocked(c.Provider) + 1
	case c.Result == record.CheckUnproven && c.Recheck: // A crash says nothing about the provider's other results.
	case c.Result.Refunds():
		v.passed[c.Provider] = 0
		delete(v.collateral, c.Provider)
		if c.Result == record.CheckFailed {
			v.findings[c.Lease] = &finding{account.Finding{
				Accuser: e.By, Provider: c.Provider, Testable: c.Call != nil, Deadline: e.Time + record.AppealPeriod,
			}, c.Job, c.Lease}
		}
		v.recheckLocked(c.Provider, e)
	}
}

// Expire removes the state whose time is over, and keeps what pending checks need.
func (v *Service) Expire(now record.Millis) {
	v.retainPending(now)
	v.expirePools(now)
	if v.dossiers != nil {
		v.dossiers.sweep(v.needsDossier)
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	maps.DeleteFunc(v.collateral, func(_ record.NodeID, c cachedAmount) bool { return c.until < now })
	maps.DeleteFunc(v.reports, func(_ record.Ref, r report) bool { return r.until < now })
	maps.DeleteFunc(v.distrusted, func(_ record.NodeID, until record.Millis) bool { return until < now })
}

// These constants say how long a provider gets no tasks from this gateway, in ms.
const (
	failedPeriod  = env.Day   // after a result or a bill that is proven wrong
	suspectPeriod = 3_600_000 // after a result that is only suspect
)

func (v *Service) suspend(provider record.NodeID, from record.Millis, result record.CheckResult) {
	period := record.Millis(suspectPeriod)
	if result == record.CheckFailed {
		period = failedPeriod
	}
	v.providers.Suspend(provider, from+period)
}
