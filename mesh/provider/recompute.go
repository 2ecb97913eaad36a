package provider

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"time"

	"idlemesh/gpu/kernel"
	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/internal/check"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
	"idlemesh/sandbox/trace"
)

// recompute handles the Recompute RPC. The run takes a slot like a task, and ends when the owner reclaims the device.
func (p *Provider) recompute(ctx context.Context, c wire.Caller, q wire.RecomputeRequest) (got wire.Recomputed, _ error) {
	run := check.Run{Job: q.Job, Shard: q.Lease.Value.Shard, Probe: q.Probe}
	plain, err := p.opener.Open(q.Task, wire.SealRecomputation)
	if err == nil {
		err = record.Decode(plain, &run.Recomputation)
	}
	own := q.Lease.Value.Bid.By() == p.cfg.Key.ID()
	switch {
	case err != nil:
		return got, wire.Refuse(wire.Invalid, "recompute: "+err.Error())
	case q.Lease.Value.Job != q.Job.Ref() || len(q.Probe.Calls) > trace.MaxProbes || !slices.IsSorted(q.Probe.Calls):
		return got, wire.Refuse(wire.Invalid, "recompute: the lease or the probe is invalid")
	case !p.ledger.MayHire(ctx, c.ID, q.Job):
		return got, wire.Refuse(wire.Denied, "recompute: the job's tenant chose another gateway")
	case !own && (q.Job.Value.NoRetention || run.Reproduce != nil):
		return got, wire.Refuse(wire.Denied, "recompute: only the lease's provider may be given this task")
	}
	ctx, a, release, err := p.holdForRecompute(ctx, q, own)
	if run.Reproduce != nil {
		p.noteEvidenceSlot(err)
	}
	if err != nil {
		return got, err
	}
	defer release()
	for _, b := range run.Blobs() {
		if b.Size > 0 && err == nil && !p.cfg.Blobs.Has(b.Ref) {
			err = p.cfg.Blobs.Fetch(ctx, b.Ref, int64(b.Size), nil, c.ID)
		}
	}
	if p.yieldChallenges(a.devices); err == nil {
		err = p.admitWorkload(p.workloadRules(), run.Body)
	}
	var opening record.Blob
	if !own && q.Probe.Open > 0 {
		run.Opening = &opening
	}
	if err != nil {
		return got, lost(err)
	}
	run.Worker, run.Devices, run.VRAM = a.name, a.devices, a.vram
	if q.Job.Value.HasDigests() {
		run.Message = func(ctx context.Context, d trace.Digest) ([]byte, error) {
			rep, err := wire.Call(ctx, p.cfg.Open, c.ID, wire.PoolMessage, wire.MessageRequest{Lease: q.Lease.Ref(), Digest: d})
			return rep.Data, err
		}
	}
	runner := &check.Runner{Pool: p.cfg.Pool, Blobs: p.cfg.Blobs, Params: p.cfg.Mesh.Params}
	if run.Reproduce != nil {
		return p.reproduce(ctx, c.ID, runner, run)
	}
	got, err = runner.Recompute(ctx, run)
	got.Opening = opening
	if err == nil && opening.Size > 0 {
		err = p.push(ctx, []record.Ref{opening.Ref}, c.ID)
	}
	if err != nil {
		return got, lost(err)
	} else if own {
		err = p.signCall(q, &got)
	}
	return got, err
}

// holdForRecompute takes a slot on the requested devices. Checking another provider must pay this node's price. The
// returned context ends when the owner reclaims a device or the provider stops.
func (p *Provider) holdForRecompute(
	ctx context.Context, q wire.RecomputeRequest, own bool,
) (_ context.Context, _ *allotment, release func(), _ error) {
	drafts, err := p.reserve(p.now(), wire.Solicitation{Job: q.Job, Devices: []record.DeviceSet{q.Devices}}, forSale)
	if err != nil {
		return nil, nil, nil, err
	}
	d := drafts[0]
	ctx, cancel := context.WithCancel(ctx)
	p.mu.Lock()
	p.slots.recomputing[d.allotment] = cancel
	stop := context.AfterFunc(p.runCtx, cancel)
	p.mu.Unlock()
	release = func() {
		stop()
		cancel()
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.slots.recomputing, d.allotment)
		if delete(p.slots.active, d.allotment); p.slots.advertisedFull {
			p.advertiseSoon()
		}
	}
	if ask := d.Device.Rate(d.Ask); !own && ask > q.Lease.Value.Rate {
		release()
		return nil, nil, nil, wire.Refuse(wire.Denied, fmt.Sprintf("recompute: the node asks %v for an hour", ask))
	}
	return ctx, d.allotment, release, nil
}

// signCall states what an opened kernel call gave on this node. The keepers test such a statement on a CPU, so the node
// makes none about a call whose bits may differ there.
func (p *Provider) signCall(q wire.RecomputeRequest, got *wire.Recomputed) error {
	a, device := got.Answer, q.Lease.Value.Bid.Value.Device
	op := kernel.Op(a.Kernel)
	if q.Probe.Open == 0 || kernel.Find(op) == nil || q.Devices != q.Lease.Value.Bid.Value.Devices() ||
		!isCPU(device) && !(sandbox.KernelsOf(q.Job.Value).IsExact(op) && p.isExact(q.Devices)) {
		return nil
	}
	call, err := record.Sign(p.cfg.Key, record.KernelCall{
		Lease: q.Lease.Ref(), Index: q.Probe.Open, Kernel: a.Kernel, Before: a.Before, After: a.After,
	})
	got.Call = &call
	select {
	case p.accused <- q.Lease.Ref():
	default: // The owner can still appeal by hand.
	}
	return err
}

const (
	// maxAccused is the number of appeals that can wait their turn.
	maxAccused = 256
	// A node tries to appeal for appealTries times appealEvery, because the finding follows the signed call.
	appealEvery = 5 * time.Second
	appealTries = 12
)

// appealFindings appeals each finding for which the node has signed a kernel call, until ctx is cancelled. The node
// stands by what it computed, and an appeal costs nothing.
func (p *Provider) appealFindings(ctx context.Context) {
	for p.cfg.Post != nil {
		var lease record.Ref
		select {
		case <-ctx.Done():
			return
		case lease = <-p.accused:
		}
		e := record.Entry{
			Kind: record.TypeAppeal, Idem: sha256.Sum256(append([]byte("appeal"), lease[:]...)),
			Appeal: &record.Appeal{Lease: lease},
		}
		for try := 0; try < appealTries && delay.Sleep(ctx, appealEvery); try++ {
			if p.cfg.Post(ctx, e) == nil {
				p.cfg.Log.Warn("a result failed its check, and the node has appealed; test the device with meshctl doctor",
					"lease", lease)
				break
			}
		}
	}
}
