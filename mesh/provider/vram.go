package provider

import (
	"cmp"
	"runtime"

	"idlemesh/ledger/record"
)

// minDefaultShare is the GPU memory that the default number of slots leaves for each task.
const minDefaultShare = 4 << 30

// defaultSlots returns the number of slots if the policy sets none. Every task needs a CPU thread, and on a GPU it also
// needs a useful share of the memory.
func defaultSlots(d record.Device) uint32 {
	threads := uint64(runtime.NumCPU())
	if d.Backend == "" || d.Backend == "cpu" || d.Simulated {
		return uint32(threads)
	}
	return uint32(min(threads, max(d.VRAM/minDefaultShare, 1)))
}

// vramShare returns how much device memory a task of job j gets. It uses the first of these that is set: the job's
// memory limit, the job's minimum memory requirement, or the device's memory divided by the number of slots. Memory
// is never overcommitted, so one task cannot make another run out.
//
// On a CPU device, tenants do not share memory, so only the job's limit applies. Zero then means unlimited.
func (p *Provider) vramShare(j record.Job) uint64 {
	if p.device.Backend == "cpu" {
		return j.Limits.VRAM
	}
	slot := cmp.Or(p.spareLocked(), p.device.VRAM) / uint64(max(p.cfg.Policy.Slots, 1))
	return min(cmp.Or(j.Limits.VRAM, j.Needs.VRAM, slot), p.device.VRAM)
}

// spareLocked returns the bytes of device memory that other programs are not using.
func (p *Provider) spareLocked() uint64 {
	return p.device.VRAM - min(p.device.VRAM, p.owner.reading.Held)
}

// vramCapacityLocked returns how many tasks of job j fit in the free device memory. Memory that is leased or promised
// in a bid is not free.
func (p *Provider) vramCapacityLocked(j record.Job) uint32 {
	if p.device.Backend == "cpu" {
		return p.cfg.Policy.Slots
	}
	if j.Needs.VRAM > p.spareLocked() && p.owner.reading.Held > 0 {
		return 0
	}
	taken := p.slots.vram
	for _, h := range p.slots.reserved {
		taken += h.vram
	}
	left, one := p.spareLocked()-min(p.spareLocked(), taken), p.vramShare(j)
	if one == 0 {
		return p.cfg.Policy.Slots
	}
	return uint32(min(left/one, uint64(p.cfg.Policy.Slots)))
}
