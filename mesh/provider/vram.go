package provider

import (
	"cmp"
	"fmt"
	"math"
	"runtime"

	"idlemesh/ledger/record"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/market/workload"
	"idlemesh/mesh/provider/internal/lease"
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

// An allotment is what one task gets: a slot and the same amount of memory on each of its devices.
type allotment struct {
	workerKey
	vram uint64 // bytes; on a CPU, zero means unlimited
	// The need field is the job's minimum device memory in bytes, which a CPU sets aside within the worker's quota.
	need uint64
	// A recomputation shares the weights of a running task of the same model, and its provider is not paid without it.
	// A CPU therefore tries one even if its need does not fit.
	isRecomputation bool
	outgrown        bool // the task has been preempted for memory, which it is about to free
	// The tasks of a job share its inputs, whose size is zero if the gateway has not told it.
	inputsOf   record.Ref
	inputBytes uint64
	// The rules field holds the workload rules that were sent with the bid, or nil.
	rules *workload.Rules
}

// A workerKey identifies the worker of a task. Each worker has one context on each of its devices.
type workerKey struct {
	name    string
	devices record.DeviceSet
}

func (p *Provider) allotLocked(job record.Signed[record.Job], set record.DeviceSet) allotment {
	a := allotment{workerKey: workerKey{lease.WorkerName(job), set}, vram: math.MaxUint64, need: job.Value.Needs.VRAM}
	if reached, found := p.outgrown.Get(job.Ref()); found {
		a.need = max(a.need, reached)
	}
	for _, d := range p.devices.in(set) {
		a.vram = min(a.vram, d.vramShare(job.Value))
		a.need = min(a.need, d.info.VRAM)
	}
	return a
}

// vramShare returns how much device memory a task of job j gets. It uses the first of these that is set: the job's
// memory limit, the job's minimum memory requirement, or an equal share for each slot that leaves room for a context
// per slot. Memory is never overcommitted, so one task cannot make another run out.
//
// On a CPU device, each worker has a quota of its own, within which only the job's limit applies. Zero then means
// unlimited.
func (d *device) vramShare(j record.Job) uint64 {
	if d.info.Backend == "cpu" {
		return j.Limits.VRAM
	}
	all, slots := cmp.Or(d.spare(), d.info.VRAM), uint64(max(d.policy.Slots, 1))
	slot := (all - min((slots-1)*d.context, all/2)) / slots
	return min(cmp.Or(j.Limits.VRAM, j.Needs.VRAM, slot), d.info.VRAM)
}

// spare returns the bytes of device memory that other programs are not using, less one worker's context.
func (d *device) spare() uint64 {
	return min(d.info.VRAM-min(d.info.VRAM, d.reading.Held), cmp.Or(d.available, d.info.VRAM))
}

// A usage sums the allotments on one device.
type usage struct {
	tasks   uint32
	vram    uint64
	workers map[workerKey]uint64 // the sum of the needs of each worker's tasks
	// The allocated field holds the bytes that each worker has reported, if the device shares its memory.
	allocated map[workerKey]uint64
}

// usages holds the usage of each device.
type usages []usage

// usageLocked returns what leases and bids hold. It first drops the bids that have expired.
func (p *Provider) usageLocked(now record.Millis) usages {
	all := make(usages, len(p.devices))
	for i, d := range p.devices {
		if d.sharesMemory() {
			all[i].allocated = p.allocatedMemory()
		}
	}
	for a := range p.slots.active {
		all.add(a)
	}
	for ref, h := range p.slots.reserved {
		if h.expires < now {
			delete(p.slots.reserved, ref)
		} else {
			all.add(&h.allotment)
		}
	}
	return all
}

func (all usages) add(a *allotment) {
	for i := range a.devices.All() {
		u := &all[i]
		if u.workers == nil {
			u.workers = map[workerKey]uint64{}
		}
		u.tasks++
		u.vram += a.vram
		u.workers[a.workerKey] += a.need
	}
}

func (all usages) tasks(on record.DeviceSet) (sum uint32) {
	for i := range on.All() {
		sum += all[i].tasks
	}
	return sum
}

// freeVRAM returns the most memory that one more task of the given worker could get.
func (d *device) freeVRAM(u usage, w workerKey) uint64 {
	if d.info.Backend == "cpu" {
		own := d.info.VRAM - min(d.info.VRAM, u.workers[w])
		if d.sharesMemory() {
			return min(own, d.freeSharedMemory(u))
		}
		return own
	}
	others := uint64(len(u.workers))
	if _, has := u.workers[w]; has {
		others--
	}
	return d.spare() - min(d.spare(), u.vram+others*d.context)
}

// checkMemory returns an error unless the device has the memory for one more allotment.
func (d *device) checkMemory(u usage, a *allotment) error {
	free := d.freeVRAM(u, a.workerKey)
	switch isCPU := d.info.Backend == "cpu"; {
	case isCPU && a.isRecomputation:
	case d.sharesMemory() && (a.need > free || free == 0):
		return memoryInUse(max(a.need, 1), free)
	case isCPU && a.need > free:
		needed, left := humanize.Sizes(a.need, free)
		return fmt.Errorf("the task needs %s of device memory, and the tenant's other tasks leave %s of %s",
			needed, left, humanize.Size(d.info.VRAM))
	case !isCPU && a.vram > free:
		return memoryInUse(a.vram, free)
	}
	return nil
}

func memoryInUse(need, free uint64) error {
	needed, left := humanize.Sizes(need, free)
	return fmt.Errorf("the task needs %s of device memory, and %s is free", needed, left)
}
