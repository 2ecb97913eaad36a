package ir

import "idlemesh/gpu/kernel"

// GroupItems is the number of items in a group. The groups of a batch start at its first item.
const GroupItems = kernel.GroupItems

// A Fault says why and where an item has stopped. Zero means that it has finished.
type Fault uint32

// A FaultKind is the cause of a Fault. The numbers appear in reports, and must never change.
type FaultKind uint8

// These are the kinds of fault.
const (
	Invalid FaultKind = iota + 1 // The command's module is no kernel, or has another number of arguments.
	OutOfFuel
	Unreachable
	BadRead
	BadWrite
	Misaligned
	DivisionByZero
	Overflow // The result of a division or a conversion does not fit in its integer.
	BadCell
)

// FaultAt returns the fault of a kind at one of Program.Sites.
func FaultAt(kind FaultKind, site int) Fault { return Fault(site)<<8 | Fault(kind) }

// Kind returns the cause of f.
func (f Fault) Kind() FaultKind { return FaultKind(f) }

// Site returns an index into Program.Sites.
func (f Fault) Site() int { return int(f >> 8) }

// A Report sums up the items of a command. Each field is a maximum or a sum, so the order of the items does not matter.
type Report struct {
	// FirstFault is zero if no item has faulted. Otherwise its high half is the complement of the item's number, so
	// that the maximum selects the first item, and its low half is that item's Fault.
	FirstFault uint64
	// MostFuel is the most fuel that a finished item has used.
	MostFuel uint64
	// Fuel is the sum over all items of the most fuel that an item of the same group has used. An item that faults counts
	// as having used the limit.
	Fuel uint64
}

// AddFault notes that an item has faulted.
func (r *Report) AddFault(item uint32, f Fault) {
	r.FirstFault = max(r.FirstFault, uint64(^item)<<32|uint64(f))
}

// Merge adds the items of another report, which belong to other groups.
func (r *Report) Merge(other Report) {
	r.FirstFault = max(r.FirstFault, other.FirstFault)
	r.MostFuel = max(r.MostFuel, other.MostFuel)
	r.Fuel += other.Fuel
}

// Fault returns the first item that has faulted and its fault, which is zero if there is none.
func (r Report) Fault() (item uint32, f Fault) {
	return ^uint32(r.FirstFault >> 32), Fault(r.FirstFault)
}
