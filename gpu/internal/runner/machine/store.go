package machine

import (
	"slices"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/kernel"
)

// A Store holds tensors between runs, and runs many programs on them. The programs share one machine, and so one arena.
type Store struct {
	Machine *Machine
	// Traces counts the runs that were not replayed.
	Traces int

	device  *relocator
	pool    *pool
	serials int // the last serial number given to a frozen tensor

	// These fields describe the current run. They are in the Store so that their memory is reused.
	runs      int
	signature []int
}

// A Resident is a dense tensor of a Store. Integers and empty tensors are in the module's memory. Other tensors are on
// the device as float32, unless they are frozen.
type Resident struct {
	Type  array.Type
	Shape []int
	// Host holds the elements of a tensor in the module's memory, and is nil for any other.
	Host *array.Array

	block  block
	frozen *Value
	serial int // identifies frozen in the signatures of plans

	run, position int // the last run that has had the tensor as an input, and its first position there
}

// NewStore returns a store without tensors.
func NewStore(d Device) *Store {
	p := newPool(d)
	s := &Store{pool: p, device: &relocator{pool: p}}
	s.Machine = New(s.device)
	s.Machine.store = s
	s.Machine.KeepsHalves = true
	s.Machine.one.store.refs = 1 // Folding must not free what the plans of other programs read.
	s.Machine.invSqrt2.store.refs = 1
	return s
}

// HostInput returns an input for one run, whose elements stay in the module's memory whatever their type.
func HostInput(a *array.Array) *Resident { return &Resident{Type: a.Type, Shape: a.Shape, Host: a} }

// Len returns the number of elements.
func (r *Resident) Len() int { return array.Count(r.Shape) }

// IsFrozen reports whether the tensor is a constant weight.
func (r *Resident) IsFrozen() bool { return r.frozen != nil }

// Elements returns the address of a tensor that is neither frozen nor in the module's memory.
func (r *Resident) Elements() kernel.Operand {
	return kernel.Operand{Buffer: r.block.buffer, Offset: r.block.offset}
}

func staysOnHost(t array.Type, shape []int) bool {
	return !t.IsFloat() && t != array.Bool || array.Count(shape) == 0
}

// Empty returns a tensor whose elements are undefined.
func (s *Store) Empty(t array.Type, shape []int) *Resident {
	if t.IsFloat() {
		t = array.Float32
	}
	if staysOnHost(t, shape) {
		return HostInput(array.New(t, shape...))
	}
	return &Resident{Type: t, Shape: shape, block: s.pool.take(4 * uint64(array.Count(shape)))}
}

// Zero sets all elements of a tensor from Empty to zero.
func (s *Store) Zero(r *Resident) {
	if r.Host == nil {
		s.Machine.submit(kernel.Command{Op: kernel.Fill, Dst: r.Elements(), M: 1, N: uint32(r.Len())})
	}
}

// Freeze returns a resident tensor for a weight that will never change. The weight must be a model's initializer or a
// result of Q80Weight, and no run may read it directly. Freezing helps only floating-point weights, so any other weight
// becomes an ordinary tensor, as with Load.
func (s *Store) Freeze(weight *Value) *Resident {
	if staysOnHost(weight.Type, weight.Shape) || weight.Type != array.Float32 {
		return s.Load(weight)
	}
	requireWeight(weight)
	own := *weight.store
	s.serials++
	frozen := newValue(weight.Type, weight.Shape, &own)
	return &Resident{Type: weight.Type, Shape: weight.Shape, frozen: frozen, serial: s.serials}
}

func requireWeight(v *Value) {
	if !v.IsTensor() || v.store.host == nil && v.store.weight == nil || !v.IsDense() || v.Len() != v.store.len {
		abort.Errorf("only a whole initializer can be loaded")
	}
}

// Load returns an ordinary tensor with the elements of a weight.
func (s *Store) Load(weight *Value) *Resident {
	requireWeight(weight)
	m, from := s.Machine, weight.store
	onHost := func() *array.Array {
		if from.host != nil {
			return from.host
		}
		return from.weight.load()
	}
	if staysOnHost(weight.Type, weight.Shape) {
		a := onHost().Cast(weight.Type).Clone()
		a.Shape = weight.Shape
		return HostInput(a)
	}
	r := s.Empty(weight.Type, weight.Shape)
	if !from.heavy || from.weight == nil {
		m.upload(r.block, onHost())
		return r
	}
	loaded := m.loadWeight(from.weight) // Its buffer may be read-only.
	source := kernel.Operand{Buffer: loaded.buffer}
	m.submit(kernel.Command{Op: kernel.Copy, Dst: r.Elements(), A: source, M: 1, N: uint32(r.Len())})
	m.freeBuffer(loaded.buffer)
	return r
}

// Thawed returns an ordinary copy of a frozen tensor.
func (s *Store) Thawed(r *Resident) *Resident { return s.Load(r.frozen) }

// Release frees a tensor, which must not be used again.
func (s *Store) Release(r *Resident) {
	m := s.Machine
	switch {
	case r.frozen != nil:
		m.plans = slices.DeleteFunc(m.plans, func(p *plan) bool { return slices.Contains(p.binding.frozen, r.serial) })
		m.dropTransformed(r.frozen.store)
		if b := r.frozen.store.block.buffer; b != 0 {
			m.freeBuffer(b)
		}
	case r.Host == nil:
		s.pool.give(r.block)
	}
}

// Forget drops the plans of a program, and frees its constants.
func (s *Store) Forget(program int, constants []*Value) {
	m := s.Machine
	m.plans = slices.DeleteFunc(m.plans, func(p *plan) bool { return p.binding.signature[0] == program })
	m.Fold(func() {
		mark := m.Mark()
		for _, v := range constants {
			m.Release(v)
			if v.IsTensor() {
				m.dropTransformed(v.store)
			}
		}
		m.Collect(mark)
	})
}

// Age frees the spare buffers that have not been used during the last calls of this method.
func (s *Store) Age() { s.pool.age() }

// Trim frees all device memory that holds neither a tensor nor a constant.
func (s *Store) Trim() {
	s.Machine.Trim()
	s.pool.trim()
}
