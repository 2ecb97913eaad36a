package machine

import (
	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/kernel"
)

// A wide storage has 8 bytes for each element on the device, which are an array.Double or an int64. Only the array
// kernels can read it. It is never heavy, so an operator that knows nothing of it works on its exact host copy.

// IsWide reports whether the elements of v are only on the device, as float64.
func (v *Value) IsWide() bool { return v.Type == array.Double && v.store.wide && v.store.host == nil }

// Strides returns the distance in elements between neighbours along each axis. The caller must not modify them.
func (v *Value) Strides() []int { return v.strides }

// elementType returns the type in which a wide storage keeps the elements of a tensor of type t.
func elementType(t array.Type) array.Type {
	if t == array.Double {
		return t
	}
	return array.Int64
}

// holds reports whether s has its elements in the type t, and not in one that a view has relabelled.
func (s *storage) holds(t array.Type) bool {
	return s.host != nil && s.host.Type == t || s.weight != nil && s.weight.Type == t
}

// TypedAddress returns the address of the first element of v for the array kernels, and uploads v if necessary. Its
// type is F64, I64, or F32 if that is how the device has the elements.
func (m *Machine) TypedAddress(v *Value) kernel.Operand {
	s := v.store
	if !s.wide {
		if s.block.buffer != 0 || v.Type != elementType(v.Type) || !s.holds(v.Type) {
			return m.operand(v)
		}
		m.uploadWide(v)
	}
	o := kernel.Operand{Buffer: s.block.buffer, Offset: s.block.offset + 8*uint64(v.offset), Type: kernel.I64}
	if v.Type == array.Double {
		o.Type = kernel.F64
	}
	return o
}

func (m *Machine) uploadWide(v *Value) {
	s := m.onHost(v).store
	size := 8 * uint64(s.len)
	s.wide = true
	if s.constant {
		s.block = m.newBuffer(size)
		m.write(s.block, s.host)
		return
	}
	m.flush() // Queued commands may still use the block.
	b := m.arena.alloc(size)
	s.block = b
	m.step(staticBytes(v), func() { m.write(b, s.host) })
}

func (m *Machine) write(b block, a *array.Array) {
	abort.On(m.device.Write(b.buffer, b.offset, a.Bytes()))
}

// Widen turns a result of Words into a wide tensor of type array.Double or array.Int64, after which it is invalid.
func (m *Machine) Widen(words *Value, t array.Type, shape []int) *Value {
	v := m.Truncate(words, shape...).As(t)
	v.store.wide, v.store.heavy = true, false
	return v
}

// asFloat32 is operand for a wide tensor. Integers are uploaded again as float32, like any others that a kernel of
// float32 reads.
func (m *Machine) asFloat32(v *Value) kernel.Operand {
	if v.Type == array.Double {
		abort.Errorf("the operator does not support float64")
	}
	whole := new(denseValue).init(v.Type, []int{v.store.len}, v.store, 0)
	return m.operand(m.copyOnHost(whole).Restride(v.Shape, v.strides, v.offset))
}

func (m *Machine) copyOnHost(v *Value) *Value {
	return m.Eval(func(in []*array.Array) *array.Array { return in[0].Clone() }, v)
}

// downloader returns a function that reads all elements of the storage of v.
func (m *Machine) downloader(v *Value) func() *array.Array {
	s, b := v.store, v.store.block
	if !s.wide {
		return m.reader(b, 0, []int{s.len})
	}
	return func() *array.Array {
		if s.latest != nil {
			return s.latest
		}
		data := make([]byte, 8*s.len)
		abort.On(m.device.Read(b.buffer, b.offset, data))
		return array.Decode(elementType(v.Type), []int{s.len}, data)
	}
}

// WideVariable is like Variable for a tensor of the type t, which is array.Double or an integer type. The variable
// keeps all 64 bits of each element.
//
// The module computes integers. It also holds such a variable's latest value, so that a counter neither waits for the
// device nor writes to it, until ShareVariables is called.
func (m *Machine) WideVariable(name string, initial *Value, t array.Type) *Value {
	if v := m.findVariable(name); v != nil {
		return v
	}
	if !initial.store.constant || initial.Len() == 0 {
		abort.Errorf("variable %q needs a constant with elements as its initial value", name)
	}
	store := &storage{wide: true, variable: true, refs: 1, block: m.newBuffer(8 * uint64(initial.Len()))}
	v := newValue(t, initial.Shape, store)
	m.setLatest(v, m.Read(initial).Cast(t))
	m.variables = append(m.variables, Variable{name, v})
	return v
}

// setLatest gives a wide variable new elements.
func (m *Machine) setLatest(v *Value, a *array.Array) {
	a = a.Cast(elementType(v.Type))
	if v.Type == array.Double || m.sharesVariables {
		m.write(v.store.block, a)
	} else {
		v.store.latest = a.Clone()
	}
}

// writeBack puts the latest value of a variable on the device.
func (m *Machine) writeBack(v Variable) {
	if s := v.value.store; s.latest != nil {
		m.write(s.block, s.latest)
	}
}

// ShareVariables keeps all variables on the device from now on, so that others can read and write them between runs.
func (m *Machine) ShareVariables() {
	m.sharesVariables = true
	for _, v := range m.variables {
		m.writeBack(v)
		v.value.store.latest = nil
	}
}

// assignWide stores a value in a wide variable. The value must not be a view of a variable.
func (m *Machine) assignWide(variable, v *Value) {
	to := m.target(variable)
	switch {
	case variable.Type == array.Double && v.IsWide() && v.IsDense():
		from := m.TypedAddress(v)
		from.Type = kernel.F32 // The kernel moves words, whatever they mean.
		m.emit(kernel.Command{Op: kernel.Copy, A: from, Dst: to, M: 1, N: uint32(2 * v.Len())})
	case m.Dry && (v.store.guessed || v.store.host == nil && v.store.weight == nil):
		variable.store.latest = nil // A dry run does not know the value, and so guesses it from now on.
	default:
		v = m.onHost(v)
		if variable.Type == array.Double { // Queued commands may still read the old value.
			m.flush()
		}
		m.step(staticBytes(v), func() { m.setLatest(variable, v.array().Cast(variable.Type)) })
	}
}
