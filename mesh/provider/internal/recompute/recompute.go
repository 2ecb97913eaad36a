// Package recompute runs tasks again for a gateway that checks their results: those of other providers, and the node's
// own up to a state that a check of parts needs. In the second case, a checker then starts from that state.
//
// A Service is safe for concurrent use.
package recompute

import (
	"context"
	"slices"

	"idlemesh/gpu/kernel"
	"idlemesh/ledger/record"
	"idlemesh/mesh/internal/check"
	"idlemesh/mesh/internal/duty"
	"idlemesh/mesh/market/workload"
	"idlemesh/mesh/provider/internal/dispute"
	"idlemesh/mesh/provider/internal/draws"
	"idlemesh/mesh/provider/internal/env"
	"idlemesh/mesh/provider/internal/executor"
	"idlemesh/mesh/provider/internal/lease"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
	"idlemesh/sandbox/trace"
)

// A Host is what a Service needs from the provider.
type Host interface {
	// HoldSlot takes a slot on the requested devices. If isOwed is true, the owner's policy and limits do not apply. The
	// returned context ends when the owner reclaims a device or the provider stops.
	HoldSlot(ctx context.Context, q wire.RecomputeRequest, isOwed bool) (context.Context, Slot, error)
	// NoteEvidenceSlot records whether the node had room to reproduce a state.
	NoteEvidenceSlot(refusal error)
	// WorkloadRules returns the owner's workload rules, or nil.
	WorkloadRules() *workload.Rules
	// YieldChallenges stops the gateways' device tests on some devices, except for tests that a job is waiting for.
	YieldChallenges(record.DeviceSet)
	// IsExact reports whether all of the devices have passed their self-test.
	IsExact(record.DeviceSet) bool
}

// A Slot is what one recomputation may use until it calls Release.
type Slot struct {
	Worker  string
	Devices record.DeviceSet
	VRAM    uint64
	Release func()
}

// A PushFunc uploads blobs to a gateway.
type PushFunc func(ctx context.Context, refs []record.Ref, gateway record.NodeID) error

// A Service serves the Recompute RPC.
type Service struct {
	env      *env.Env
	host     Host
	disputes *dispute.Service
	push     PushFunc
	duties   duty.List
}

// New returns a service.
func New(e *env.Env, h Host, disputes *dispute.Service, push PushFunc) *Service {
	return &Service{env: e, host: h, disputes: disputes, push: push}
}

// Register registers the service's RPC handler on m.
func (r *Service) Register(m *wire.Mux) { wire.Handle(m, wire.Recompute, r.recompute) }

// Duties returns the recomputations that are running.
func (r *Service) Duties() []wire.Duty { return r.duties.Active() }

// recompute handles the Recompute RPC. The run takes a slot like a task, and ends when the owner reclaims the device.
func (r *Service) recompute(
	ctx context.Context, c wire.Caller, q wire.RecomputeRequest,
) (got wire.Recomputed, _ error) {
	run := check.Run{Job: q.Job, Shard: q.Lease.Value.Shard, Probe: q.Probe}
	plain, err := r.env.Opener.Open(q.Task, wire.SealRecomputation)
	if err == nil {
		err = record.Decode(plain, &run.Recomputation)
	}
	own := q.Lease.Value.Bid.By() == r.env.ID
	switch {
	case err != nil:
		return got, wire.Refuse(wire.Invalid, "recompute: "+err.Error())
	case q.Lease.Value.Job != q.Job.Ref() || len(q.Probe.Calls) > trace.MaxProbes || !slices.IsSorted(q.Probe.Calls):
		return got, wire.Refuse(wire.Invalid, "recompute: the lease or the probe is invalid")
	case !r.env.Ledger.MayHire(ctx, c.ID, q.Job):
		return got, wire.Refuse(wire.Denied, "recompute: the job's tenant chose another gateway")
	case !own && (q.Job.Value.NoRetention || run.Reproduce != nil):
		return got, wire.Refuse(wire.Denied, "recompute: only the lease's provider may be given this task")
	}
	rules := r.host.WorkloadRules()
	isOwed := run.Reproduce != nil && draws.OwesState(ctx, r.env, q.Lease.Ref(), run.Body.Module.Ref)
	if isOwed {
		rules = nil
		r.env.Owed.MakeRoom(q.Lease.Ref())
	}
	ctx, slot, err := r.host.HoldSlot(ctx, q, isOwed)
	if run.Reproduce != nil {
		r.host.NoteEvidenceSlot(err)
	}
	if err != nil {
		return got, err
	}
	defer slot.Release()
	kind := wire.DutyCheck
	if own {
		kind = wire.DutyDelivery
	}
	devices := slices.Collect(slot.Devices.All())
	end := r.duties.Begin(wire.Duty{Kind: kind, Job: q.Job.Ref(), Shard: run.Shard, Devices: devices})
	defer end()
	defer r.env.Blobs.Hold(run.Resume.Ref)() // An earlier run may have retired it.
	for _, b := range run.Blobs() {
		if b.Size > 0 && err == nil && !r.env.Blobs.Has(b.Ref) {
			err = r.env.Blobs.Fetch(ctx, b.Ref, int64(b.Size), nil, c.ID)
		}
	}
	r.host.YieldChallenges(slot.Devices)
	if err == nil {
		err = executor.AdmitWorkload(r.env.Blobs, rules, run.Body)
	}
	var opening record.Blob
	if !own && q.Probe.Open > 0 {
		run.Opening = &opening
	}
	if err != nil {
		return got, lease.Lost(err)
	}
	run.Worker, run.Devices, run.VRAM = slot.Worker, slot.Devices, slot.VRAM
	if q.Job.Value.HasDigests() {
		run.Message = func(ctx context.Context, d trace.Digest) ([]byte, error) {
			rep, err := wire.Call(ctx, r.env.Open, c.ID, wire.PoolMessage, wire.MessageRequest{Lease: q.Lease.Ref(), Digest: d})
			return rep.Data, err
		}
	}
	runner := &check.Runner{Pool: r.env.Pool, Blobs: r.env.Blobs, Params: r.env.MeshFile.Params}
	if run.Reproduce != nil {
		return r.reproduce(ctx, c.ID, runner, run)
	}
	got, err = runner.Recompute(ctx, run)
	if !own { // Only this check needs the state from which it has started.
		r.env.RetireSnapshots(append(q.Job.Value.Gateways(), c.ID), []record.Ref{run.Resume.Ref})
	}
	got.Opening = opening
	if err == nil && opening.Size > 0 {
		err = r.push(ctx, []record.Ref{opening.Ref}, c.ID)
	}
	if err != nil {
		return got, lease.Lost(err)
	} else if own {
		err = r.signCall(q, &got)
	}
	return got, err
}

// signCall signs this node's result for the one kernel call that a gateway has asked to see. The keepers test such a
// statement on a CPU, so the node signs nothing for a call whose bits may differ there.
func (r *Service) signCall(q wire.RecomputeRequest, got *wire.Recomputed) error {
	a, device := got.Answer, q.Lease.Value.Bid.Value.Device
	op := kernel.Op(a.Kernel)
	onCPU := kernel.Info{Backend: device.Backend, Simulated: device.Simulated}.OnCPU()
	if q.Probe.Open == 0 || kernel.Find(op) == nil || q.Devices != q.Lease.Value.Bid.Value.Devices() ||
		!onCPU && !(sandbox.KernelsOf(q.Job.Value).IsExact(op) && r.host.IsExact(q.Devices)) {
		return nil
	}
	call, err := record.Sign(r.env.Key, record.KernelCall{
		Lease: q.Lease.Ref(), Index: q.Probe.Open, Kernel: a.Kernel, Before: a.Before, After: a.After,
	})
	got.Call = &call
	r.disputes.QueueAppeal(q.Lease.Ref())
	return err
}

// reproduce runs a task up to a commitment, from the latest earlier snapshot that is still stored here.
func (r *Service) reproduce(
	ctx context.Context, gateway record.NodeID, runner *check.Runner, run check.Run,
) (wire.Recomputed, error) {
	for _, b := range slices.Backward(run.Reproduce.Snapshots) {
		release := r.env.Blobs.Hold(b.Ref)
		if r.env.Blobs.Has(b.Ref) {
			defer release()
			run.Resume = b
			break
		}
		release()
	}
	run.Limit = wire.EvidencePeriod
	state, err := runner.Reproduce(ctx, run, run.Reproduce.Step)
	if err != nil {
		return wire.Recomputed{}, lease.Lost(err)
	}
	r.disputes.GrantState(gateway, state.Ref)
	r.env.Blobs.RetireAfter(wire.EvidencePeriod, state.Ref)
	return wire.Recomputed{State: state}, nil
}
