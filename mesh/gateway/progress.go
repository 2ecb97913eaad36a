package gateway

import (
	"context"
	"fmt"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// This file ends the runs that make no progress, and moves those that are far slower than their device's advert. A
// module controls how it spends its time, so none of these rules compares work with the wall clock.

const (
	// stagingLimit is how long the download of inputs may take, besides the time for their bytes at minTransferRate.
	stagingLimit    = 2 * time.Minute
	minTransferRate = wire.MinTransferRate // which all of the gateway's leases share
	// stallLimit is how long a module may show no activity. A device gives up a kernel launch sooner, unless OpenCL
	// simulates it.
	stallLimit          = 6 * time.Minute
	simulatedStallLimit = time.Hour + stallLimit
	minRestoreRate      = 10 << 20 // bytes per second at which a worker reads a snapshot

	// A run is slow once its kernels have taken minBusy, and slowFactor times as long as the advert promises.
	minBusy    = 30 * time.Second
	slowFactor = 10
	// launchTime is the device time in nanoseconds that each unit of fuel excuses. A kernel call costs at least 100 fuel,
	// so this covers the overhead of calls that are too small to reach the advertised speed.
	launchTime = 50
	// blameFactor is how much closer to its own advert the next provider must come to prove the first one slow.
	blameFactor = 8
	// moveLimit is how long a provider has to give up a slow task before its lease is cut.
	moveLimit = time.Minute
	// slowPeriod is how long such a provider gets no tasks from this gateway, in ms.
	slowPeriod = 3_600_000
)

// A progressState is the last activity that an attempt's provider has reported.
type progressState struct {
	last    wire.Activity
	changed time.Time
	slow    *slowRun // set once the gateway has asked the provider to give up the task
	moveBy  time.Time
}

// A slowRun is the part of a task that a provider has done before the task was moved.
type slowRun struct {
	node   record.NodeID
	device record.Device
	did    wire.Activity
}

// referenceTime returns the nanoseconds of reference-GPU work that a device's advert promises for a run's busy time.
func referenceTime(did wire.Activity, d record.Device) float64 {
	return float64(did.Busy) * float64(max(d.Speed, 1)) / 1000 / float64(max(did.Sharing, 1))
}

// isSlow reports whether a run's kernels are far slower than its device's advert.
func isSlow(did wire.Activity, d record.Device) bool {
	expected := float64(did.Work)*1000/float64(max(d.Speed, 1)) + float64(did.Fuel)*launchTime
	return did.Busy >= uint64(minBusy) && float64(did.Busy) > slowFactor*float64(max(did.Sharing, 1))*expected
}

// provenBy reports whether another run of the same task shows that the device was slow, and not the module. Only
// devices that look the same to a module are compared, because it could otherwise give one of them less efficient
// kernels.
func (s slowRun) provenBy(did wire.Activity, d record.Device) bool {
	did.Sharing = 1
	alike := d.Model == s.device.Model && d.Backend == s.device.Backend && d.VRAM == s.device.VRAM &&
		d.Simulated == s.device.Simulated
	return alike && did.Work >= s.did.Work &&
		blameFactor*referenceTime(did, d) <= referenceTime(s.did, s.device)
}

// patience returns how long a run may stay in a stage without activity, or zero for no limit. The last argument is the
// number of leases that share the gateway's link.
func (a *attempt) patience(did wire.Activity, leases int) time.Duration {
	var resumed uint64
	if a.From != nil {
		resumed = a.From.Blob.Size
	}
	seconds := func(s float64) time.Duration { return time.Duration(min(s, 1e9)) * time.Second }
	limit := stallLimit
	switch d := a.Lease.Value.Bid.Value.Device; {
	case did.Stage == wire.Staging:
		size := float64(resumed)
		for _, b := range a.Body.Blobs() {
			size += float64(b.Size)
		}
		return stagingLimit + seconds(size*float64(max(leases, 1))/minTransferRate)
	case did.Stage != wire.Running:
		return 0
	case d.Simulated && d.Backend == "opencl":
		limit = simulatedStallLimit
	}
	return seconds(limit.Seconds()*float64(max(did.Sharing, 1)) + float64(resumed)/minRestoreRate)
}

// watchProgress returns an error if a run has stalled, and starts to move it if it is slow.
func (g *Gateway) watchProgress(a *attempt, did wire.Activity) error {
	p := &a.progress
	if p.changed.IsZero() || did.Stage != p.last.Stage || did.Ticks != p.last.Ticks {
		p.changed = time.Now()
	}
	p.last = did
	if limit := a.patience(did, g.jobs.leaseCount()); limit > 0 && time.Since(p.changed) > limit {
		return wire.Refuse(wire.Internal, fmt.Sprintf("the task has made no progress for %v", limit))
	}
	g.blameSlowRun(a, did)
	switch device := g.fleet.PromisedDevice(a.Terms, a.Lease.Value.Bid); {
	case p.slow != nil && did.Stage == wire.Running && time.Now().After(p.moveBy):
		return wire.Refuse(wire.Internal, "the provider did not give up a slow task")
	case p.slow != nil: // The request is repeated, in case it was lost.
	case did.Stage != wire.Running || !isSlow(did, device) || !g.mayMove(a):
		return nil
	default:
		p.slow, p.moveBy = &slowRun{a.provider(), device, did}, time.Now().Add(moveLimit)
		g.env.Log.Warn("moving a slow task", "job", a.job.ref.JobID(), "node", a.provider().Short(),
			"work", did.Work, "took", time.Duration(did.Busy))
	}
	g.env.Work.Go(func(ctx context.Context) { _ = g.stop(ctx, a.Lease, 1) })
	return nil
}

// mayMove reports whether a task can go to another provider without using a retry.
func (g *Gateway) mayMove(a *attempt) bool {
	task, leased := a.task()
	return leased && task.Moved == 0 && !a.preempted() && !a.Body.Pool && a.Body.Secrets == nil &&
		g.fleet.HasOtherOffer(a.job.signed, a.provider())
}

// rememberSlowRun records the progress of a run that was moved for being slow, for comparison with the next run. It
// does so only if the run began the task, and drops the snapshot, so that both runs do the same work. It skips a
// service, whose work depends on its requests, and a CPU, which is slow whenever it yields to its owner.
func (a *attempt) rememberSlowRun() {
	isCPU := a.Lease.Value.Bid.Value.Device.Backend == "cpu"
	if a.From != nil || a.logged == leaseRecovered || a.Body.Service || isCPU {
		return
	}
	j, shard := a.job, a.Lease.Value.Shard
	j.mu.Lock()
	defer j.mu.Unlock()
	j.tasks[shard].slow, j.tasks[shard].snapshot = a.progress.slow, nil
}

// blameSlowRun suspends the provider from which a task was moved, once this attempt has done the same work much faster.
func (g *Gateway) blameSlowRun(a *attempt, did wire.Activity) {
	j, l := a.job, a.Lease.Value
	j.mu.Lock()
	s := j.tasks[l.Shard].slow
	proven := s != nil && a.From == nil && s.node != a.provider() && s.provenBy(did, l.Bid.Value.Device)
	if proven {
		j.tasks[l.Shard].slow = nil
	}
	j.mu.Unlock()
	if proven {
		g.env.Log.Warn("provider suspended", "node", s.node.Short(), "job", j.ref.JobID(),
			"why", "it ran a task far below its advertised speed")
		g.fleet.Suspend(s.node, g.env.Now()+slowPeriod)
	}
}
