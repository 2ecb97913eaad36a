// Package machine traces and replays tensor expressions.
//
// Large floating-point tensors stay on the device, and their operations become kernel commands. Integers and small
// tensors are computed in the module's own memory, which this package calls the host. The first run with certain input
// shapes is traced: shape arithmetic is evaluated once, and only commands and host steps that depend on the inputs'
// elements are recorded. Later runs replay the trace, as long as its guards hold.
//
// Functions report errors through package abort. A Machine is not safe for concurrent use.
//
// # Terms
//
//   - A Value is a tensor or a view of one. It is dense if its elements are in row-major order without gaps.
//   - To donate a value is to allow a kernel to overwrite it, as in JAX.
//   - The arena is the device memory for intermediate results.
//   - A plan is the trace of one run, and a guard is a condition under which that trace holds.
//   - A Store keeps tensors between runs. Each of those is called a resident.
//   - A frozen resident is a constant weight, which plans may refer to directly.
//   - A slot is a placeholder buffer for an input or output of a Store's run, so that a plan fits other tensors too.
//   - A signature describes the shapes and places of a run's inputs, and selects the plan to replay.
package machine

import (
	"errors"
	"math"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/kernel"
)

// A Device runs kernels and can release their buffers.
type Device interface {
	kernel.Device
	Free(kernel.Buffer)
}

// ErrNotFixed ends a dry run that needs the result of a kernel, or loops for too long.
var ErrNotFixed = errors.New("the work is not known before the run")

// A Machine owns the device memory of one session.
type Machine struct {
	Target
	// Dry says that the device computes nothing, so that only the outputs of a run may be read from it.
	Dry bool
	// FixedShapes says that the current operator's commands do not depend on the elements that it computes on the host.
	// A dry run can then continue with zeros in place of a kernel's results.
	FixedShapes bool
	// Guessed reports whether a dry run has done so, after which an error may be due to those zeros.
	Guessed bool
	// KeepsHalves makes float16 and bfloat16 weights float32 values, of which the large ones stay 16-bit on the device.
	KeepsHalves bool
	// DropsOutgrown trades further traces for less device memory, if tensors grow within a run.
	DropsOutgrown bool
	// Decodes says that the weights will be multiplied by a few rows many times.
	Decodes bool
	// LargeProducts describes all products so far to which int8 applies, or would apply.
	LargeProducts Products
	// CurrentNode names the node that is being traced or, in a run of a Store, replayed. An abort leaves it set.
	CurrentNode string

	device  Device
	arena   arena
	buffers []kernel.Buffer // of constants
	folding bool            // within Fold, whose results are constants
	unused  []*storage      // storages that had no references when they were added

	storages int // that newStorage has made
	work     int // see Work

	spares        spares
	hostBytes     int
	one, invSqrt2 *Value
	iota          *Value // see Iota
	winograd      winogradState
	narrow        narrowWeights
	numbers       []*Value // see Literal
	packed        []packedLayer
	variables     []Variable
	store         *Store // nil unless the machine belongs to one

	sharesVariables bool // see ShareVariables

	checker kernel.Checker
	pending []kernel.Command
	patches []pendingPatch
	cost    kernel.Cost // of pending

	inputs    []*Value // of the run that is being traced
	inputHash *Value   // nil until a random operator needs it
	changed   bool     // the current run has begun to change variables

	plan  *plan   // being traced; nil outside a run, or if the trace has grown too large
	plans []*plan // most recently used first
}

// New returns a machine that has allocated nothing yet.
func New(d Device) *Machine {
	m := &Machine{device: d, arena: arena{device: d}}
	m.checker.Size = func(kernel.Buffer) uint64 { return math.MaxUint64 } // The device checks the bounds.
	m.one = m.Constant(&array.Array{Type: array.Float32, F: []float32{1}})
	m.invSqrt2 = m.Constant(&array.Array{Type: array.Float32, F: []float32{1 / math.Sqrt2}})
	return m
}

// Close frees all device memory.
func (m *Machine) Close() {
	m.Trim()
	for _, b := range m.buffers {
		m.device.Free(b)
	}
	m.buffers = nil
}

// Fold calls do, and makes everything that it computes a constant. A constant lives until its last Release.
func (m *Machine) Fold(do func()) {
	m.folding = true
	do()
	m.flush()
	m.folding = false
}

// Retain adds a reference to v, which may be nil.
func (m *Machine) Retain(v *Value) { m.count(v, 1) }

// Release drops a reference to v, which may be nil. The value stays usable until a Collect that covers this call.
func (m *Machine) Release(v *Value) { m.count(v, -1) }

func (m *Machine) count(v *Value, delta int) {
	if v == nil {
		return
	}
	for _, item := range v.Items {
		m.count(item, delta)
	}
	if s := v.store; s != nil && (m.folding || !s.constant) {
		if s.refs += delta; s.refs == 0 {
			m.unused = append(m.unused, s)
		}
	}
}

// Mark starts a scope that ends with Collect. Scopes nest.
func (m *Machine) Mark() int { return len(m.unused) }

// Collect frees the device memory of the values without references that were created or released since the mark.
func (m *Machine) Collect(mark int) {
	for _, s := range m.unused[mark:] {
		if s.refs > 0 {
			continue
		}
		m.hostBytes -= s.hostBytes
		s.hostBytes = 0
		if s.block.buffer == 0 {
			continue
		}
		switch {
		case s.readOnly:
			m.flush() // Queued commands may still read the buffer.
			m.freeBuffer(s.block.buffer)
		case s.constant:
			m.freeBuffer(s.block.buffer)
		default:
			m.arena.free(s.block)
		}
		s.block = block{}
	}
	clear(m.unused[mark:])
	m.unused = m.unused[:mark]
}

func (m *Machine) newStorage(s storage) *storage {
	m.storages++
	s.id, s.constant = m.storages, m.folding
	m.unused = append(m.unused, &s)
	return &s
}

// emit queues commands for one list. It splits the queue where a list would exceed the device's limits.
func (m *Machine) emit(cmds ...kernel.Command) {
	cost, _, err := m.checker.List(cmds, kernel.Reference{})
	abort.On(err)
	m.work += int(cost.FLOP)
	if len(cmds) == 1 {
		cost = cost.InList(cmds[0].Op)
	}
	m.makeRoom(len(cmds), cost)
	m.pending = append(m.pending, cmds...)
}

// makeRoom accounts for some commands in the current command list. If they do not fit, it starts a new list first.
func (m *Machine) makeRoom(commands int, cost kernel.Cost) {
	total := m.cost.Add(cost)
	if len(m.pending)+commands > kernel.MaxCommands || total.FLOP > kernel.MaxFLOP || total.Bytes > kernel.MaxBytes {
		m.flush()
		total = cost
	}
	m.cost = total
}

func (m *Machine) flush() {
	if list := m.pending; len(list) > 0 {
		patches := m.patches
		m.pending, m.patches, m.cost = nil, nil, kernel.Cost{}
		m.step(len(list)*kernel.Size, func() {
			for _, p := range patches {
				p.Set(&list[p.index], p.From.array())
			}
			m.submit(list...)
		})
	}
}

func (m *Machine) submit(list ...kernel.Command) {
	_, err := m.device.Submit(list)
	abort.On(err)
}
