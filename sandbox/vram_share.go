package sandbox

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"idlemesh/sandbox/frame"
)

// shareTimeout is how long a worker may take to evict cached buffers after its device memory limit is lowered.
const shareTimeout = 10 * time.Second

// SetAvailable tells the pool how many bytes of the device's memory other programs have left for buffers. Workers keep
// cached buffers only within that amount. Zero means all of the memory.
func (d *Device) SetAvailable(bytes uint64) {
	d.p.mu.Lock()
	defer d.p.mu.Unlock()
	d.available = bytes
}

// reserveVRAM reserves memory for a run on each device of the tenant's worker, and then updates the memory limit of
// every worker on them. If workers share a device's memory, it waits until the requested number of bytes is available.
// A request for zero bytes reserves a whole device. The returned function releases the reservation.
func (p *Pool) reserveVRAM(ctx context.Context, tw *tenantWorker, vram uint64) (release func(), err error) {
	memories := tw.w.memories()
	for _, m := range memories {
		if m.VRAM == 0 {
			return func() {}, nil
		}
		vram = min(cmp.Or(vram, m.VRAM), m.VRAM)
	}
	for {
		p.mu.Lock()
		freed, free := p.vramFreed, true
		for i, d := range tw.w.devices {
			free = free && d.leasedLocked() <= memories[i].VRAM-vram && (!memories[i].Exclusive || d.vacateLocked(tw))
		}
		if free {
			tw.vram += vram
			for _, d := range tw.w.devices {
				d.holder = tw
			}
		}
		p.mu.Unlock()
		if free {
			break
		}
		select {
		case <-freed:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	release = func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		tw.vram -= vram
		p.wakeWaitingRunsLocked()
	}
	for _, d := range tw.w.devices {
		if err := d.rebalance(ctx); err != nil {
			release()
			return nil, err
		}
	}
	return release, nil
}

// wakeWaitingRunsLocked makes the runs that wait in reserveVRAM try again.
func (p *Pool) wakeWaitingRunsLocked() {
	close(p.vramFreed)
	p.vramFreed = make(chan struct{})
}

// leasedLocked returns the total device memory reserved for runs, in bytes.
func (d *Device) leasedLocked() (sum uint64) {
	for _, tw := range d.p.tenants {
		if tw.devices.Has(d.index) {
			sum += tw.vram
		}
	}
	return sum
}

// rebalance divides the device memory among the workers and sends each its new limit (share). A worker gets the
// memory reserved for its runs, plus an equal part of the unreserved memory for cached buffers. To avoid
// overcommitting the device, rebalance first waits for killed workers to exit, then lowers limits, and raises limits
// last.
func (d *Device) rebalance(ctx context.Context) error {
	select {
	case d.sharing <- struct{}{}:
		defer func() { <-d.sharing }()
	case <-ctx.Done():
		return ctx.Err()
	}
	shares := d.shares()
	if err := d.awaitDying(ctx); err != nil {
		return err
	}
	for _, less := range []bool{true, false} {
		for w, share := range shares {
			at := slices.Index(w.devices, d)
			if share == w.shares[at] || share < w.shares[at] != less {
				continue
			}
			if err := w.setShare(at, share); err != nil && less { // killing the worker frees its memory
				w.end(err)
				<-w.gone
			}
		}
	}
	return nil
}

// shares returns each worker's share. It stops idle workers while their contexts take memory that runs need.
func (d *Device) shares() map[*worker]uint64 {
	d.p.mu.Lock()
	defer d.p.mu.Unlock()
	total := min(cmp.Or(d.available, d.memory.VRAM), d.memory.VRAM)
	for {
		shares := map[*worker]uint64{}
		for _, tw := range d.p.tenants {
			select {
			case <-tw.ready:
				if total > 0 && tw.devices.Has(d.index) && tw.w != nil && !tw.w.isGone() {
					shares[tw.w] = tw.vram
				}
			default:
			}
		}
		taken := d.leasedLocked() + d.memory.Context*uint64(max(len(shares)+d.checking-1, 0))
		if taken > total && d.p.dropOldestLocked(d.set()) {
			continue
		}
		for w := range shares {
			shares[w] += (total - min(total, taken)) / uint64(len(shares))
		}
		return shares
	}
}

// setShare sends the worker a new memory limit for one of its devices, and waits until its usage is within that limit.
func (w *worker) setShare(device int, share uint64) error {
	w.sharing <- struct{}{}
	defer func() { <-w.sharing }()
	if err := w.conn.Send(frame.TypeShare, 0, frame.Share{VRAM: share, Device: uint8(device)}); err != nil {
		return err
	}
	w.shares[device] = share
	late := time.NewTimer(shareTimeout)
	defer late.Stop()
	select {
	case <-w.shared:
		return nil
	case <-w.gone:
		return ErrWorkerLost
	case <-late.C:
		return fmt.Errorf("%w: timed out releasing device memory", errProtocol)
	}
}
