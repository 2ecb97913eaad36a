package machine

import (
	"slices"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
)

// maxHostBytes limits the live results of host computations, so that a hostile model cannot exhaust the memory.
const maxHostBytes = array.MaxBytes * 3 / 2

// IsLarge reports whether a result of n elements is worth computing on the device even from light operands. The limit
// is high, because attention masks alternate between floats and booleans, and each such change would cross the bus.
func IsLarge(t array.Type, n int) bool { return t.IsFloat() && n > 1<<18 }

// Static returns a value that is the same in every run with the current input shapes.
func (m *Machine) Static(a *array.Array) *Value {
	s := m.newStorage(storage{host: a, hostBytes: 4*len(a.F) + 8*len(a.I), heavy: IsLarge(a.Type, a.Len())})
	if m.hostBytes += s.hostBytes; m.hostBytes > maxHostBytes {
		abort.Errorf("the tensors in the module's memory exceed %d MiB", maxHostBytes>>20)
	}
	return newValue(a.Type, a.Shape, s)
}

// Scalar returns a static value without axes.
func (m *Machine) Scalar(t array.Type, v float64) *Value {
	a := array.New(t)
	a.Set(0, v)
	return m.Static(a)
}

// Compute runs a pure function on the host. Operands may be nil, and so are their arrays then. If the function's
// results have other shapes in a replay, the run is traced again.
func (m *Machine) Compute(f func(in []*array.Array) []*array.Array, operands ...*Value) []*Value {
	operands, variable, heavy, bytes := slices.Clone(operands), false, false, 0
	guessed := false
	for i, v := range operands {
		if v != nil {
			operands[i] = m.onHost(v)
			variable, heavy, bytes = variable || v.store.variable, heavy || v.store.heavy, bytes+staticBytes(v)
			guessed = guessed || operands[i].store.guessed
		}
	}
	call := func() []*array.Array {
		in := make([]*array.Array, len(operands))
		for i, v := range operands {
			if v != nil {
				in[i] = v.array()
			}
		}
		return f(in)
	}
	var results []*Value
	for _, a := range call() {
		v := m.Static(a)
		m.work += hostByteWork * v.store.hostBytes
		v.store.guessed = guessed
		v.store.heavy = v.store.heavy || heavy && a.Type.IsFloat()
		results = append(results, v)
		if variable {
			v.store.variable = true
			if m.store != nil {
				v.store.origins = originsOf(operands)
			}
			m.setVariable(v.store, a)
		}
	}
	if variable {
		m.guard(bytes, func() bool {
			return slices.EqualFunc(results, call(), func(v *Value, a *array.Array) bool {
				v.store.host = a
				return slices.Equal(v.Shape, a.Shape)
			})
		})
	}
	return results
}

// Eval is Compute for a function with one result.
func (m *Machine) Eval(f func(in []*array.Array) *array.Array, operands ...*Value) *Value {
	return m.Compute(func(in []*array.Array) []*array.Array { return []*array.Array{f(in)} }, operands...)[0]
}

// Map is Eval for an elementwise function. It broadcasts the operands to one shape, and evaluates the function only
// once along axes where all of them repeat, such as most axes of an attention mask.
func (m *Machine) Map(f func(in []*array.Array) *array.Array, operands ...*Value) *Value {
	var shape, distinct []int
	for _, v := range operands {
		shape, distinct = array.Broadcast(shape, v.Shape), array.Broadcast(distinct, v.Compact().Shape)
	}
	views := make([]*Value, len(operands))
	for i, v := range operands {
		views[i] = m.onHost(v.Compact()).Expand(distinct)
	}
	return m.Eval(f, views...).Expand(shape)
}

// Read returns the elements of v, for use as a parameter such as a shape or a condition. If they differ in a replay,
// the run is traced again.
func (m *Machine) Read(v *Value) *array.Array {
	v = m.onHost(v)
	if v.store.guessed {
		abort.On(ErrNotFixed)
	}
	a := v.array()
	if v.store.origins != nil {
		m.specialize(v.store.origins)
		return a.Clone()
	}
	if v.store.variable && m.changed {
		m.plan = nil // A replay that diverged here would be traced again, and would change the variables twice.
	}
	if v.store.variable {
		a = a.Clone() // The array may be the caller's input.
		m.guard(8*a.Len(), func() bool {
			b := v.array()
			return slices.Equal(a.I, b.I) && slices.Equal(a.F, b.F)
		})
	}
	return a
}

// Ints is Read for a list of integers.
func (m *Machine) Ints(v *Value) []int {
	a := m.Read(v).Cast(array.Int64)
	list := make([]int, len(a.I))
	for i, x := range a.I {
		list[i] = int(x)
	}
	return list
}

// Number is Read for a single element.
func (m *Machine) Number(v *Value) float64 {
	if v.Len() != 1 {
		abort.Errorf("expected one element, not shape %v", v.Shape)
	}
	return m.Read(v).At(0)
}

// array returns the elements of a value that has a host copy.
func (v *Value) array() *array.Array {
	return v.store.host.View(v.Shape, v.strides, v.offset).Cast(v.Type)
}

// onHost returns v, or an equal value, with a host copy.
func (m *Machine) onHost(v *Value) *Value {
	if !v.IsTensor() {
		abort.Errorf("expected a tensor, not a sequence")
	}
	s := v.store
	if s.host == nil && !s.constant && s.latest == nil {
		m.work += stallWork
	}
	switch {
	case s.guessed && !m.FixedShapes:
		abort.On(ErrNotFixed)
	case s.host != nil:
	case s.weight != nil:
		s.host = s.weight.load()
	case v.Len() == 0:
		return m.Static(array.New(v.Type, v.Shape...))
	case s.latest != nil: // No command assigns integers, so none has to run first, even after ShareVariables.
		read := m.downloader(v)
		m.setVariable(s, read())
		m.record(0, func() { s.host = read() })
	case m.Dry && !m.FixedShapes:
		abort.On(ErrNotFixed)
	case v.Len() < s.len/2 && !s.wide: // Only the part that is needed crosses the bus.
		return m.onHost(m.copyOnDevice(v))
	case m.Dry:
		zeros := array.New(array.Float32, s.len)
		s.guessed, m.Guessed = true, true
		m.step(0, func() { s.host = zeros }) // A variable loses its host copy between runs.
	case s.constant:
		m.flush()
		s.host = m.downloader(v)()
	default:
		m.flush()
		read := m.downloader(v)
		m.setVariable(s, read())
		m.record(0, func() { s.host = read() })
	}
	return v
}

// reader returns a function that downloads a dense tensor, which starts at the given element of a block.
func (m *Machine) reader(b block, start int, shape []int) func() *array.Array {
	return func() *array.Array {
		a := m.spares.array(shape)
		abort.On(m.device.Read(b.buffer, b.offset+4*uint64(start), a.Bytes()))
		return a
	}
}

// exporter returns a function that copies the current elements of v to a new array.
func (m *Machine) exporter(v *Value) func() *array.Array {
	if v.IsTensor() && v.store.host == nil && v.store.weight == nil && v.Len() > 0 && !v.store.wide {
		v = m.Dense(v)
		m.flush()
		read := m.reader(v.store.block, v.offset, v.Shape)
		return func() *array.Array { return read().Cast(v.Type) }
	}
	if m.Dry && v.IsTensor() && v.store.wide {
		return func() *array.Array { return array.New(v.Type, v.Shape...) }
	}
	if !v.IsTensor() || v.store.host == nil {
		v = m.onHost(v)
	}
	return func() *array.Array { return v.array().Clone() }
}
