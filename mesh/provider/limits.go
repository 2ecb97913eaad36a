package provider

import (
	"context"
	"fmt"
	"runtime"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/provider/internal/host"
	"idlemesh/mesh/provider/policy"
	"idlemesh/mesh/wire"
)

// applyLimits enforces the owner's limits on disk, threads and memory. The node's endpoint enforces those on the
// network.
func (p *Provider) applyLimits(l policy.Limits, sharedMemory uint64) {
	if p.cfg.Blobs != nil {
		p.cfg.Blobs.SetLimit(int64(l.Data()))
	}
	if p.cfg.Pool == nil {
		return
	}
	p.cfg.Pool.SetThreads(l.Threads)
	p.cfg.Pool.SetCPUMemory(sharedMemory)
	if err := p.cfg.Pool.SetCache(int64(l.CodeCache())); err != nil {
		p.cfg.Log.Warn("cannot shrink the cache of compiled modules", "err", err)
	}
}

func (p *Provider) limits() policy.Limits {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.policy.Limits
}

// fits handles the Fits RPC.
func (p *Provider) fits(_ context.Context, _ wire.Caller, q wire.FitRequest) (wire.Ack, error) {
	if err := p.limits().Admit(q.Limits, q.Size.Inputs, q.Size.Missing); err != nil {
		return wire.Ack{}, wire.Refuse(wire.Denied, err.Error())
	}
	return wire.Ack{}, nil
}

// checkLimitsLocked returns an error unless the owner's limits allow a task now. The disk must have room for the task
// beside the retained outputs, the inputs of the jobs that hold a bid or a lease, and what deliveries need.
func (p *Provider) checkLimitsLocked(q wire.Solicitation) error {
	limits := p.policy.Limits
	if err := limits.Admit(q.Job.Value.Limits, q.Size.Inputs, q.Size.Missing); err != nil {
		return &wire.Error{Code: wire.Denied, Text: err.Error(), Next: wire.HintLimits}
	}
	if limits.Disk == 0 {
		return nil
	}
	others := p.roomInUseLocked(q.Job.Ref())
	_, kept := p.cfg.Blobs.Usage()
	if taken := others + uint64(kept); taken > limits.Data()-q.Size.Inputs-policy.OutputLimit(q.Job.Value.Limits) {
		return wire.Refuse(wire.Unavailable, fmt.Sprintf(
			"bid: other tasks and retained outputs take %s of the %s of disk",
			humanize.Size(taken), humanize.Size(limits.Data())))
	}
	return nil
}

// roomInUseLocked returns the bytes that bids, leases and deliveries need, except for the inputs of one job.
func (p *Provider) roomInUseLocked(except record.Ref) uint64 {
	inputs, bytes := p.env.Owed.Room()
	for a := range p.slots.active {
		inputs[a.inputsOf] = max(inputs[a.inputsOf], a.inputBytes)
	}
	for _, h := range p.slots.reserved {
		inputs[h.inputsOf] = max(inputs[h.inputsOf], h.inputBytes)
	}
	delete(inputs, except)
	for _, n := range inputs {
		bytes += n
	}
	return bytes
}

// A cpuSize holds the limits on which the description of a CPU depends.
type cpuSize struct {
	threads uint32
	memory  uint64
}

func (p *Provider) sizeOf(d *device) cpuSize {
	p.mu.Lock()
	defer p.mu.Unlock()
	return cpuSize{p.policy.Limits.Threads, d.sharedMemory}
}

// reopenIfResized reopens a CPU device after the owner's limits on its threads or memory have changed, so that its
// advert shows the new size. If the threads have changed, it also discards the benchmark.
func (p *Provider) reopenIfResized(ctx context.Context, d *device) {
	if d.info.Backend != "cpu" || d.info.Simulated || d.bench.size == p.sizeOf(d) {
		return
	}
	was := d.bench.hardware
	if err := p.openDevice(ctx, d); err != nil {
		return // The next round tries again.
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if d.bench.hardware != was {
		d.bench.signed, d.bench.tried = nil, false
	}
	p.updateSpeedLocked(d)
	p.advertiser.Soon()
}

// OldestLease returns when the oldest running lease began, and whether there is one. No running task needs a blob that
// was last used before then.
func (p *Provider) OldestLease() (began time.Time, found bool) {
	for _, l := range p.leases.Running() {
		if at := l.Began.Time(); !found || at.Before(began) {
			began, found = at, true
		}
	}
	return began, found
}

// cpuSample is the time over which the CPU use of the workers is measured.
const cpuSample = 250 * time.Millisecond

// resources handles the Resources RPC.
func (p *Provider) resources(ctx context.Context, _ wire.Caller, _ wire.StatusRequest) (wire.ResourcesReply, error) {
	limits := p.limits()
	stored, _ := p.cfg.Blobs.Usage()
	rep := wire.ResourcesReply{
		Disk:   wire.Use{Used: uint64(stored + p.cfg.Pool.DiskUsed()), Limit: limits.Disk},
		Upload: wire.Use{Limit: limits.Upload}, Download: wire.Use{Limit: limits.Download},
		Threads: wire.Use{Limit: 1000 * uint64(limits.Threads)}, ThreadsMeasured: runtime.GOOS == "linux",
	}
	if p.env.Endpoint != nil {
		rep.Upload.Used, rep.Download.Used = p.env.Endpoint.Rates()
	}
	if p.occupiedSlots() == 0 || !rep.ThreadsMeasured {
		return rep, nil
	}
	workers, began := p.cfg.Pool.Processes(), time.Now()
	before := host.CPUTime(workers)
	if !delay.Sleep(ctx, cpuSample) {
		return rep, ctx.Err()
	}
	rep.Threads.Used = uint64(1000 * max(host.CPUTime(workers)-before, 0) / time.Since(began))
	return rep, nil
}

// noteFreedRoom is called when a delivery no longer needs room on the disk.
func (p *Provider) noteFreedRoom() {
	if p.limits().Disk > 0 { // A gateway whose request was refused waits for the next advert.
		p.advertiser.Soon()
	}
}
