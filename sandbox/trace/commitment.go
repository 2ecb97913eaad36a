package trace

import (
	"encoding/binary"
	"math"
)

// A Commitment binds a provider to the whole state of a run between two calls of the module's step function. A checker
// that is given that state can recompute the part of the run up to the next commitment.
//
// Where a run commits follows from its work and the size of its state alone, so the provider has no choice in it.
type Commitment struct {
	Step uint64 `cbor:"1,keyasint,omitempty"` // last step before the state
	// Fuel, Work and Slept are the task's totals so far. Work is that of the kernels, in nanoseconds of the reference
	// GPU, and Slept is in nanoseconds.
	Fuel  uint64 `cbor:"2,keyasint,omitempty"`
	Work  uint64 `cbor:"3,keyasint,omitempty"`
	Slept uint64 `cbor:"4,keyasint,omitempty"`
	// Size is the number of bytes that are hashed, and Scratch the number that are zeroed instead.
	Size    uint64   `cbor:"5,keyasint,omitempty"`
	Scratch uint64   `cbor:"6,keyasint,omitempty"`
	Digest  [32]byte `cbor:"7,keyasint,omitzero"`
}

// These constants space a run's commitments, in nanoseconds of effort. They are part of the trace's format. The two
// rates keep commitments within 3 % of a run's time if a byte is read and hashed in 0.96 ns and zeroed in 0.09 ns.
const (
	minCommitInterval    = 100e6
	effortPerHashedByte  = 32
	effortPerScratchByte = 3
	// An interval is at least this fraction of the effort so far, which keeps the events of a long run small.
	commitDensity = 10_000
)

// Never is the State.NextCommit of a run that makes no further commitment.
const Never = math.MaxUint64

// Effort estimates the nanoseconds for which the task has run on the reference GPU and a CPU core.
func (c Commitment) Effort() uint64 { return c.Fuel + c.Work }

// Next returns the effort from which the commitment after c is due, if the state then has the given sizes.
func (c Commitment) Next(size, scratch uint64) uint64 {
	forState := size*effortPerHashedByte + scratch*effortPerScratchByte
	return c.Effort() + max(minCommitInterval, forState, c.Effort()/commitDensity)
}

// Encode returns the data of the commitment's event.
func (c Commitment) Encode() []byte {
	data, _ := binary.Append(nil, binary.LittleEndian, c) // It cannot fail for a type of fixed size.
	return data
}

// Commitment returns the commitment that an event holds, if it holds one.
func (e Event) Commitment() (c Commitment, ok bool) {
	if e.Kind != Commit {
		return c, false
	}
	n, err := binary.Decode(e.Data, binary.LittleEndian, &c)
	return c, err == nil && n == len(e.Data) && c.Step == e.Step
}
