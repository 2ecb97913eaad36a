// Package executor takes a lease that has a slot to its receipt: it stages the inputs, runs the task, and stores and
// uploads the snapshots and results. It knows nothing of bids, slots or the state of devices.
//
// An Executor is safe for concurrent use. Each run has a lock of its own.
//
// # Terms
//
//   - A lease is the contract for one attempt at a task, and a run is its execution on this node.
//   - A slot is a device's capacity for one run, and a receipt is the provider's signed bill for it.
//   - A manifest lists a run's outputs and its trace, the record against which the run can be checked.
//   - An interim receipt bills the work of a task that its provider gives up unfinished.
//   - A service is a task that answers calls. A durable service saves its state in snapshots, and a plain one does not.
//   - A durable service runs under a chain of leases, each of which ends at a snapshot and is then renewed.
//   - A handover uploads such a snapshot to the gateway, and signs the receipt that ends the lease.
//   - A delivery is the upload of what a check needs, such as a snapshot. The gateway may ask for it after the run.
//   - To waive a lease is to give up the pay that the ledger already holds for it.
package executor

import (
	"context"
	"errors"
	"fmt"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/internal/taskspec"
	"idlemesh/mesh/provider/internal/env"
	"idlemesh/mesh/provider/internal/erasure"
	"idlemesh/mesh/provider/internal/journal"
	"idlemesh/mesh/provider/internal/lease"
	"idlemesh/mesh/provider/internal/telemetry"
	"idlemesh/mesh/provider/internal/tenants"
	"idlemesh/mesh/provider/policy"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
)

// A Host is what an Executor needs from the provider. Each method takes the provider's lock, so none may be called
// under the lock of a run.
type Host interface {
	// Lifetime returns the parent context of all runs, and whether the provider is shutting down.
	Lifetime() (_ context.Context, closed bool)
	Limits() policy.Limits
	// OccupiedSlots returns the number of running leases and recomputations.
	OccupiedSlots() uint32
	// BusyTime converts the nanoseconds that a lease's kernels have taken to the part that is due to its device.
	BusyTime(l *lease.Lease, kernels uint64) uint64
	// IsExact reports whether all of the devices have passed their self-test.
	IsExact(record.DeviceSet) bool
	SensorsOf(*lease.Lease) telemetry.Totals
	// Versions returns the versions of the software that runs a lease.
	Versions(*lease.Lease) string
	// YieldChallenges stops the gateways' device tests on some devices, except for tests that a job is waiting for.
	YieldChallenges(record.DeviceSet)
	// TestCompilers returns an error if the lease has own kernels, and one of its devices cannot be trusted with them.
	TestCompilers(context.Context, *lease.Lease) error
	// RunFailed draws conclusions about a lease's devices from an error of its worker, and returns the error to report.
	RunFailed(*lease.Lease, error) error
}

// Config holds the other parts of the provider that an Executor writes to.
type Config struct {
	Journal  *journal.Journal
	Erasures *erasure.Table
	Classes  *tenants.Classes
	// SaveEvery is the interval between snapshots of a task that supports them.
	SaveEvery time.Duration
}

// An Executor runs the tasks of one provider.
type Executor struct {
	env       *env.Env
	host      Host
	journal   *journal.Journal
	erasures  *erasure.Table
	classes   *tenants.Classes
	saveEvery time.Duration
}

// New returns an executor.
func New(e *env.Env, h Host, c Config) *Executor {
	return &Executor{env: e, host: h, journal: c.Journal, erasures: c.Erasures, classes: c.Classes, saveEvery: c.SaveEvery}
}

// Execute runs a lease's task, and returns the event with its receipt.
// After the fault of a GPU's fast kernel, or a wrong result of an own kernel, the task starts again under the same
// lease, which uses none of its retries.
func (ex *Executor) Execute(ctx context.Context, l *lease.Lease, q wire.StartRequest) (wire.LeaseEvent, error) {
	if err := ex.host.TestCompilers(ctx, l); err != nil {
		return wire.LeaseEvent{}, lease.Lost(err)
	}
	for isSearching := false; ; {
		end, err := ex.executeOnce(ctx, l, q, isSearching)
		faulty, runsAgain := errors.AsType[*sandbox.KernelError](err)
		if !runsAgain {
			return end, err
		}
		isSearching = faulty.Kernel == ""
		ex.env.Log.Warn("a task starts again after a fault", "job", l.Signed.Value.Job.JobID(), "why", faulty)
	}
}

// executeOnce runs a lease's task once. It returns a *sandbox.KernelError if a faulty GPU kernel may have ended the
// run, and the task should start again. The last argument says that the previous run ended with a fault that could not
// be attributed to a kernel.
func (ex *Executor) executeOnce(
	ctx context.Context, l *lease.Lease, q wire.StartRequest, isSearching bool,
) (wire.LeaseEvent, error) {
	begin := ex.env.Now()
	life, _ := ex.host.Lifetime()
	body, err := ex.openBody(q.Body, l.Job)
	if err != nil {
		return wire.LeaseEvent{}, err
	}
	ex.enter(l, wire.Staging)
	run, spec, err := ex.stage(ctx, l, body, q)
	defer run.close()
	if err == nil {
		err = run.checkWorkload(body)
	}
	if err != nil && !errors.Is(err, taskspec.ErrBody) {
		return wire.LeaseEvent{}, lease.Lost(fmt.Errorf("stage: %w", err))
	}
	staged := ex.env.Now()
	ex.enter(l, 0)
	res := sandbox.Result{End: sandbox.BadModule}
	if err != nil {
		res.Error = err.Error()
	} else if res, err = ex.env.Pool.ExecuteOn(ctx, lease.WorkerName(l.Job), l.Devices, spec, run); err != nil {
		faulty, isKernels := errors.AsType[*sandbox.KernelError](err)
		if isKernels && (faulty.Kernel != "" || !isSearching) && run.shouldStartAgain() {
			return wire.LeaseEvent{}, faulty
		}
		failed, why := errors.As(err, new(*sandbox.DeviceError)), ex.host.RunFailed(l, err)
		run.senders.Wait() // wait for snapshot uploads, because a preempted run may still be sending its last one
		if run.chain != nil {
			_ = run.chain.finish() // The run is lost whether or not its last snapshot is paid.
		} else if failed && run.shouldWaive() {
			return ex.waive(run, body, why)
		}
		return wire.LeaseEvent{}, lease.Lost(why)
	}
	ex.enter(l, 0)
	run.early.stop()
	l.SetProfile(res.Profile)
	ex.classes.AddRun(l.Job, res.Usage, ex.env.MeshFile.Params)
	ran := ex.env.Now()
	if res.End == sandbox.Cancelled {
		l.AwaitStop(run.ctx, run.uploadLast)
	}
	if res.End == sandbox.Cancelled && context.Cause(ctx) == lease.ErrSpent {
		res.End, res.Error = sandbox.OverLimit, lease.ErrSpent.Error()
	}
	if run.chain != nil && res.End == sandbox.Cancelled && !l.WasStopped(ctx) {
		_, why := ex.interruption(ctx, l)
		return run.chain.endInterrupted(res, why)
	}
	if run.chain != nil {
		if res.Usage, err = run.chain.endForGood(res.Usage); err != nil {
			return wire.LeaseEvent{}, lease.Lost(err)
		}
	}
	var interrupted error
	if res.End == sandbox.Cancelled && !l.WasStopped(ctx) {
		run.senders.Wait() // A preempted run may still be sending its last snapshot.
		var interim bool
		if interim, interrupted = ex.interruption(ctx, l); !interim {
			return wire.LeaseEvent{}, lease.Lost(interrupted)
		}
		var end context.CancelFunc
		life, end = context.WithTimeout(context.WithoutCancel(life), interimUpload)
		defer end()
	}
	sealed, err := ex.manifest(run, l, res)
	if err != nil {
		return wire.LeaseEvent{}, lease.Lost(fmt.Errorf("manifest: %w", err))
	}
	if err := ex.erasures.AddOutput(l.Job, blob.Sum(sealed)); err != nil {
		return wire.LeaseEvent{}, lease.Lost(err)
	}
	r := ex.receipt(l, run, body, res)
	r.Outputs = blob.Sum(sealed)
	r.Relaxed = isRelaxed(res)
	r.Usage = run.billedUsage(res, interrupted)
	if interrupted != nil {
		r.End = record.NodeLost
	}
	r.Started, r.Phases = begin, record.Phases{Stage: staged - begin, Run: ran - staged}
	if run.chain != nil {
		r.Started, r.Phases = run.chain.timesUntil(ran)
	}
	// Deliver under the provider's context, not the run's, so that results are uploaded even if the tenant stopped
	// the run.
	end, err := ex.deliver(life, l, r, run.refs(), sealed)
	if interrupted != nil {
		end.Text = interrupted.Error()
	} else if err == nil && res.End != sandbox.Exited && run.chain == nil {
		run.uploadLast(life) // The receipt is ready by now, so a slow upload cannot cost the node its pay.
	}
	return end, err
}

// shouldStartAgain reports whether a run that a kernel fault has ended should restart under the same lease. A run that
// has taken requests cannot, because they would not be sent again. A run with a snapshot loses less work by failing, so
// that the task resumes from the snapshot, provided that the job has a retry left.
func (r *run) shouldStartAgain() bool {
	if r.chain != nil && r.chain.hasSaved() {
		return false
	}
	r.mu.Lock()
	saved := r.latest != nil
	r.mu.Unlock()
	hasRetry := r.l.Signed.Value.Attempt <= r.l.Job.Value.Retries
	return !r.l.WasCalled() && !(saved && hasRetry)
}

// shouldWaive reports whether the tenant could be billed for a run whose device has failed, unless the provider waives
// its vouchers. A run with a snapshot is billed only for the saved work, which the next attempt builds on.
func (r *run) shouldWaive() bool {
	r.mu.Lock()
	saved := r.latest != nil
	r.mu.Unlock()
	vouched := r.l.Payment().Claims.Paid.Amount > 0
	return !saved && vouched
}

// waive returns the final event of a run that is lost, with a receipt that gives up all payment for it.
func (ex *Executor) waive(r *run, body record.Body, why error) (wire.LeaseEvent, error) {
	receipt := ex.receipt(r.l, r, body, sandbox.Result{End: sandbox.NodeLost})
	receipt.Root, receipt.Issued = record.Ref{}, uint64(ex.env.Now()/1000)
	signed, err := record.Sign(ex.env.Key, receipt)
	return wire.LeaseEvent{Receipt: &signed, Text: why.Error()}, err
}
