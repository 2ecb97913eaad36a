package policy

import "idlemesh/ledger/record"

// Tasks run at low priority, so a busy owner can starve them of CPU time. These durations are in ms.
const (
	// drainWhenStarved is how long tasks may be starved before the node starts no further task.
	drainWhenStarved record.Millis = 10_000
	// reclaimWhenStarved is how long tasks may be starved before they are given up. It is longer than a typical long
	// build, but shorter than the time after which a worker reports its CPU as hung, or a gateway the leases as
	// stalled.
	reclaimWhenStarved record.Millis = 240_000
)

// HostMemory describes the RAM of a machine, or of the cgroup that limits the node. The zero value means unknown.
type HostMemory struct {
	Total     uint64 // bytes
	Available uint64 // bytes that programs can still take without swapping
}

// ForSale returns the bytes of device memory that a CPU sells by default, which are half of the RAM. They are rounded
// down, so that the offer stays the same when the kernel keeps a little more after a reboot.
func (m HostMemory) ForSale() uint64 {
	const step = 64 << 20
	return m.Total / 2 / step * step
}

// Spare returns the bytes that tasks can take before the owner runs short.
func (m HostMemory) Spare() uint64 { return m.Available - min(m.Available, m.headroom()) }

// headroom returns the bytes that must stay available to the owner. If less is available, the node starts no task. If
// less than half of it is, the node ends the running ones.
func (m HostMemory) headroom() uint64 { return min(m.Total/10, 4<<30) }

func (m HostMemory) isLow() bool       { return m.Available < m.headroom() }
func (m HostMemory) isExhausted() bool { return m.Available < m.headroom()/2 }
