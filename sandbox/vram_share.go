package sandbox

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"idlemesh/sandbox/frame"
)

// shareTimeout is how long a worker may take to evict cached buffers after its device memory limit is lowered.
const shareTimeout = 10 * time.Second

// reserveVRAM reserves device memory for a run in the tenant's worker, and then updates the memory limit of every
// worker. If the workers share one device's memory, it waits until the requested number of bytes is available. A
// request for zero bytes reserves the whole device. The returned function releases the reservation.
func (p *Pool) reserveVRAM(ctx context.Context, tw *tenantWorker, vram uint64) (release func(), err error) {
	total := tw.w.hello.VRAM
	if total == 0 {
		return func() {}, nil
	}
	vram = min(cmp.Or(vram, total), total)
	for {
		p.mu.Lock()
		freed := p.vramFreed
		free := p.leasedLocked() <= total-vram
		if free {
			tw.vram += vram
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
		close(p.vramFreed)
		p.vramFreed = make(chan struct{})
	}
	if err := p.rebalance(ctx, total); err != nil {
		release()
		return nil, err
	}
	return release, nil
}

// leasedLocked returns the total device memory reserved for runs, in bytes.
func (p *Pool) leasedLocked() (sum uint64) {
	for _, tw := range p.tenants {
		sum += tw.vram
	}
	return sum
}

// rebalance divides the device memory among the workers and sends each its new limit (share). A worker gets the
// memory reserved for its runs, plus an equal part of the unreserved memory for cached buffers. To avoid
// overcommitting the device, rebalance first waits for killed workers to exit, then lowers limits, and raises limits
// last.
func (p *Pool) rebalance(ctx context.Context, total uint64) error {
	select {
	case p.sharing <- struct{}{}:
		defer func() { <-p.sharing }()
	case <-ctx.Done():
		return ctx.Err()
	}
	for _, w := range p.dying() {
		select {
		case <-w.gone:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	shares := p.shares(total)
	for _, less := range []bool{true, false} {
		for w, share := range shares {
			if share == w.share || share < w.share != less {
				continue
			}
			if err := w.setShare(share); err != nil && less { // killing the worker frees its memory
				w.end(err)
				<-w.gone
			}
		}
	}
	return nil
}

// dying lists the workers that were killed but have not exited yet.
func (p *Pool) dying() (all []*worker) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for w := range p.alive {
		if w.isGone() {
			all = append(all, w)
		}
	}
	return all
}

func (p *Pool) shares(total uint64) map[*worker]uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	shares := map[*worker]uint64{}
	for _, tw := range p.tenants {
		select {
		case <-tw.ready:
			if tw.w != nil && !tw.w.isGone() {
				shares[tw.w] = tw.vram
			}
		default:
		}
	}
	rest := total - min(total, p.leasedLocked())
	for w := range shares {
		shares[w] += rest / uint64(len(shares))
	}
	return shares
}

// setShare sends the worker a new device memory limit and waits until the worker's usage is within that limit.
func (w *worker) setShare(share uint64) error {
	if err := w.conn.Send(frame.TypeShare, 0, frame.Share{VRAM: share}); err != nil {
		return err
	}
	w.share = share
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
