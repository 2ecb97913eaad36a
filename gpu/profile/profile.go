// Package profile describes where a run has spent its time and its metered work.
//
// It holds only data, which workers, nodes and tenants exchange. No receipt or check covers a profile.
package profile

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// MaxKernels limits the length of Run.Kernels.
const MaxKernels = 256

// A Run is the profile of one attempt of a task. Its durations come from the provider's clock.
type Run struct {
	// Elapsed is the time from the module's start to its end, without compiling it.
	Elapsed time.Duration `cbor:"1,keyasint"`
	// Wasm is the part of Elapsed outside device calls and sleeps. It includes file access and snapshots.
	Wasm time.Duration `cbor:"2,keyasint"`
	Fuel uint64        `cbor:"3,keyasint"`
	// Transfers is the time for allocating, freeing and copying buffers, apart from stalls.
	Transfers time.Duration `cbor:"4,keyasint"`
	Submits   uint64        `cbor:"5,keyasint"`
	// Stalls counts the reads and waits that were the first after a submission, and Stalled is their time.
	Stalls  uint64        `cbor:"6,keyasint"`
	Stalled time.Duration `cbor:"7,keyasint"`
	Kernels []Kernel      `cbor:"8,keyasint,omitempty"`
}

// A Kernel holds the sums over a run's commands with one kernel.
type Kernel struct {
	Name  string        `cbor:"1,keyasint"`
	Calls uint64        `cbor:"2,keyasint"`
	Busy  time.Duration `cbor:"3,keyasint"` // on the actual device
	Work  uint64        `cbor:"4,keyasint"` // nanoseconds on the reference GPU
	FLOP  uint64        `cbor:"5,keyasint"`
	Bytes uint64        `cbor:"6,keyasint"`
	// ItemFuel is the most fuel that an item of an own kernel has used. It is zero for the kernels of the table.
	ItemFuel uint64 `cbor:"7,keyasint,omitempty"`
}

// OnCPU names a row that only counts the calls of own kernels which a GPU has left to the CPU. Their time and work are
// in the kernels' own rows.
const OnCPU = "(own kernels that fell back to the CPU)"

// maxName limits the length of Kernel.Name in bytes.
const maxName = 64

// OwnName returns the name of an own kernel's row, which differs from those of the table's kernels.
func OwnName(name string) string {
	const suffix = "()"
	return strings.ToValidUTF8(name[:min(len(name), maxName-len(suffix))], "") + suffix
}

// TaggedName returns the name under which a device counts the own kernel with a tag.
func TaggedName(tag uint32) string { return fmt.Sprint("custom ", tag) }

// Minus returns k without the commands that part counts.
func (k Kernel) Minus(part Kernel) Kernel {
	k.Calls -= part.Calls
	k.Busy -= part.Busy
	k.Work -= part.Work
	k.FLOP -= part.FLOP
	k.Bytes -= part.Bytes
	return k
}

// Add adds another profile to r.
func (r *Run) Add(other Run) {
	r.Elapsed += other.Elapsed
	r.Wasm += other.Wasm
	r.Fuel += other.Fuel
	r.Transfers += other.Transfers
	r.Submits += other.Submits
	r.Stalls += other.Stalls
	r.Stalled += other.Stalled
	for _, k := range other.Kernels {
		i := slices.IndexFunc(r.Kernels, func(have Kernel) bool { return have.Name == k.Name })
		if i < 0 {
			r.Kernels = append(r.Kernels, k)
			continue
		}
		sum := &r.Kernels[i]
		sum.Calls += k.Calls
		sum.Busy += k.Busy
		sum.Work += k.Work
		sum.FLOP += k.FLOP
		sum.Bytes += k.Bytes
		sum.ItemFuel = max(sum.ItemFuel, k.ItemFuel)
	}
}

// WithinLimits reports whether a profile from an untrusted source is small enough to keep.
func (r *Run) WithinLimits() bool {
	hasLongName := slices.ContainsFunc(r.Kernels, func(k Kernel) bool { return len(k.Name) > maxName })
	return len(r.Kernels) <= MaxKernels && !hasLongName
}
