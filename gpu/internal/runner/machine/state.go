package machine

import (
	"hash/fnv"
	"slices"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/kernel"
)

// A Variable is a tensor that stays on the device from run to run, and that runs may change, such as a trained weight.
type Variable struct {
	Name  string
	value *Value
}

// Variable returns the variable with the given name. At its first use it gets the elements of initial, which must be a
// constant. Its commands bypass the trace, since they run only once.
func (m *Machine) Variable(name string, initial *Value) *Value {
	if v := m.findVariable(name); v != nil {
		return v
	}
	n, from := initial.Len(), initial.store
	store := &storage{heavy: true, variable: true, refs: 1, block: m.newBuffer(4 * uint64(n))}
	v := newValue(initial.Type, initial.Shape, store)
	switch {
	case !from.constant || n == 0:
		abort.Errorf("variable %q needs a constant with elements as its initial value", name)
	case from.len == 1:
		m.submit(kernel.Command{Op: kernel.Binary, Dst: m.operand(v), A: m.operand(initial), B: m.operand(m.one),
			M: 1, N: 1, K: 1, L: uint32(n), Params: [10]uint32{kernel.BinaryFunction: kernel.Times}})
	case !initial.IsDense() || from.len != n:
		abort.Errorf("variable %q needs a whole tensor as its initial value", name)
	case from.weight != nil:
		loaded := m.loadWeight(from.weight) // Its buffer may be read-only.
		from := kernel.Operand{Buffer: loaded.buffer}
		m.submit(kernel.Command{Op: kernel.Copy, Dst: m.operand(v), A: from, M: 1, N: uint32(n)})
		m.freeBuffer(loaded.buffer)
	default:
		m.upload(v.store.block, m.Read(initial))
	}
	m.variables = append(m.variables, Variable{name, v})
	return v
}

func (m *Machine) findVariable(name string) *Value {
	if i := slices.IndexFunc(m.variables, func(v Variable) bool { return v.Name == name }); i >= 0 {
		return m.variables[i].value
	}
	return nil
}

// Size returns the bytes that the variable takes on the device.
func (v Variable) Size() uint64 {
	if v.value.store.wide {
		return 8 * uint64(v.value.Len())
	}
	return 4 * uint64(v.value.Len())
}

// Variables lists the variables in the order of their first use.
func (m *Machine) Variables() []Variable { return m.variables }

// CopyVariables makes a backup of variables between two runs, in buffers that no run can change. To reuse the buffers
// of an earlier call, pass its result as copies. The variables of that call must then be a prefix of variables.
func (m *Machine) CopyVariables(copies, variables []Variable) []Variable {
	commands := make([]kernel.Command, len(variables))
	for i, v := range variables {
		m.writeBack(v)
		if i == len(copies) {
			wide := v.value.store.wide
			store := &storage{wide: wide, heavy: !wide, variable: true, refs: 1, block: m.newBuffer(v.Size())}
			copies = append(copies, Variable{v.Name, newValue(v.value.Type, v.value.Shape, store)})
		}
		_, from, _ := v.Float32s()
		_, to, _ := copies[i].Float32s()
		commands[i] = kernel.Command{Op: kernel.Copy, Dst: to, A: from, M: 1, N: uint32(v.Size() / 4)}
	}
	for list := range slices.Chunk(commands, kernel.MaxCommands) {
		m.submit(list...)
	}
	return copies
}

// Export downloads a variable's elements between two runs. It first frees the memory of intermediate results, which on
// a CPU would add to that of the copies. The next run is therefore traced again.
func (m *Machine) Export(v Variable) *array.Array {
	m.Trim()
	return m.downloader(v.value)().View(v.value.Shape, v.value.strides, 0).Cast(v.value.Type)
}

// Float32s returns the shape of a float32 variable and the place of its elements. It returns false for a variable of
// another type, whose elements Export has to convert.
func (v Variable) Float32s() (shape []int, elements kernel.Operand, ok bool) {
	b := v.value.store.block
	return v.value.Shape, kernel.Operand{Buffer: b.buffer, Offset: b.offset}, v.value.Type == array.Float32
}

// Device returns the machine's device.
func (m *Machine) Device() Device { return m.device }

// TakeScratch returns the buffers whose contents no later run needs, apart from those that it has returned before.
func (m *Machine) TakeScratch() (buffers []kernel.Buffer) {
	buffers, m.arena.unreported = m.arena.unreported, nil
	return buffers
}

// IsVariable reports whether v is a view of a variable.
func (m *Machine) IsVariable(v *Value) bool {
	return v.IsTensor() && v.store.isTarget ||
		slices.ContainsFunc(m.variables, func(x Variable) bool { return x.value.store == v.store })
}

// target returns the address of a whole variable that a command is about to change.
func (m *Machine) target(v *Value) kernel.Operand {
	if !m.IsVariable(v) || !v.IsDense() || v.Len() != v.store.len {
		abort.Errorf("only a whole variable can be changed")
	}
	v.store.host = nil
	m.beginChange()
	return kernel.Operand{Buffer: v.store.block.buffer, Offset: v.store.block.offset}
}

// Detach returns v, or a copy of it if a later change of a variable would change v too.
func (m *Machine) Detach(v *Value) *Value {
	if m.IsVariable(v) {
		return m.copyOnDevice(v)
	}
	return v
}

// Assign stores values in variables of the same lengths, as if all at once.
func (m *Machine) Assign(variables, values []*Value) {
	values = slices.Clone(values)
	for i, v := range values {
		switch {
		case v.Len() != variables[i].Len():
			abort.Errorf("cannot store shape %v in a variable of shape %v", v.Shape, variables[i].Shape)
		case v.store == variables[i].store && v.IsDense():
			values[i] = nil // The variable holds this value already.
		case variables[i].store.wide && !m.IsVariable(v):
		case m.IsVariable(v) || !v.IsDense():
			values[i] = m.copyOnDevice(v)
		}
	}
	for i, v := range variables {
		if values[i] == nil {
			continue
		}
		if v.store.wide {
			m.assignWide(v, values[i])
			continue
		}
		m.emit(kernel.Command{Op: kernel.Copy, A: m.operand(values[i]), Dst: m.target(v), M: 1, N: uint32(v.Len())})
	}
}

// WriteSlice overwrites a slice of dst, which is a dense view of a variable, and returns dst. The slice has the shape
// of src. Its start along the axis may differ in each replay, as the position in a KV cache does.
func (m *Machine) WriteSlice(dst, src *Value, axis int, start *Value) *Value {
	axis = dst.Axis(axis)
	if !m.IsVariable(dst) || dst.store.wide || !dst.IsDense() || start.Len() != 1 {
		abort.Errorf("only a dense view of a variable can be written, from one position")
	}
	size, count := dst.Dim(axis), src.Dim(axis)
	if src.Len() == 0 || !slices.Equal(dst.Slice(axis, 0, count, 1).Shape, src.Shape) {
		abort.Errorf("shape %v is no slice of shape %v along axis %d", src.Shape, dst.Shape, axis)
	}
	from, to := m.operand(m.Dense(m.Detach(src))), m.operand(dst)
	rows, width := array.Count(dst.Shape[:axis]), array.Count(dst.Shape[axis+1:])
	place := func(c *kernel.Command, start *array.Array) {
		at := start.At(0)
		if !(at >= 0 && at <= float64(size-count)) {
			abort.Errorf("%d elements from %v exceed an axis of %d", count, at, size)
		}
		c.Dst.Offset = to.Offset + 4*uint64(at)*uint64(width)
	}
	start = m.onHost(m.Detach(start))
	dst.store.host = nil
	m.beginChange()
	m.emitPatched(kernel.Command{Op: kernel.Copy, A: from, Dst: to, M: uint32(rows), N: uint32(count * width),
		Params: [10]uint32{kernel.CopyLeadDst: uint32(size * width)}}, Patch{From: start, Set: place})
	return dst
}

// Overwrite replaces each element of a whole variable by an expression of that element.
func (m *Machine) Overwrite(v *Value, e kernel.Expr) {
	elements := m.target(v)
	m.emit(kernel.Command{Op: kernel.Expression, Dst: elements, A: elements, M: 1, N: 1, K: 1, L: uint32(v.Len()),
		Params: e.Encode()})
}

// A Patch sets parameters of a command from a tensor that differs from run to run, such as a learning rate.
type Patch struct {
	From *Value
	Set  func(c *kernel.Command, from *array.Array)
}

type pendingPatch struct {
	Patch
	index int // of the command in Machine.pending
}

// emitPatched queues a command whose parameters p sets again before each submission.
func (m *Machine) emitPatched(c kernel.Command, p Patch) {
	p.From = m.onHost(p.From)
	p.Set(&c, p.From.array())
	m.emit(c)
	m.patches = append(m.patches, pendingPatch{p, len(m.pending) - 1})
}

// An Update is one step of an optimiser on one parameter.
type Update struct {
	Op                  kernel.Op
	Parameter, Gradient *Value
	// State has Rows elements for each of the parameter's. It is nil if the optimiser has no state.
	State *Value
	Rows  int
	// InPlace says that Parameter and State are variables, which the kernel overwrites. Otherwise it works on copies.
	InPlace         bool
	Hyperparameters Patch
}

// Update runs an optimiser's kernel, and returns the new parameter and the new state.
func (m *Machine) Update(u Update) (parameter, state *Value) {
	n := u.Parameter.Len()
	if u.Gradient.Len() != n || u.State != nil && u.State.Len() != u.Rows*n {
		abort.Errorf("the gradient or the optimiser's state does not match shape %v", u.Parameter.Shape)
	}
	writable := func(v *Value) (*Value, kernel.Operand) {
		switch {
		case v == nil:
			return nil, kernel.Operand{}
		case u.InPlace:
			return v, m.target(v)
		}
		v = m.copyOnDevice(v)
		return v, m.operand(v)
	}
	c := kernel.Command{Op: u.Op, A: m.operand(m.Dense(u.Gradient)), M: 1, N: uint32(n)}
	parameter, c.Dst = writable(u.Parameter)
	state, c.C = writable(u.State)
	m.emitPatched(c, u.Hyperparameters)
	return parameter, state
}

// Random returns random numbers of a distribution of the random kernel. The patch sets its seed and counter.
func (m *Machine) Random(distribution kernel.Function, shape []int, p Patch) *Value {
	out := m.Empty(array.Float32, shape...)
	if out.Len() > 0 {
		m.emitPatched(kernel.Command{Op: kernel.Random, Dst: m.operand(out), M: 1, N: uint32(out.Len()),
			Params: [10]uint32{kernel.RandomDistribution: distribution}}, p)
	}
	return out
}

// RandomFromInputs returns random numbers of a distribution of the random kernel. They depend on the seed, the stream
// and a hash of the elements of the run's inputs.
func (m *Machine) RandomFromInputs(distribution kernel.Function, shape []int, seed, stream uint32) *Value {
	if m.inputHash == nil {
		m.inputHash = m.Eval(func(in []*array.Array) *array.Array {
			h := fnv.New32a()
			for _, a := range in {
				h.Write(a.Bytes())
			}
			return array.Ints(int(h.Sum32()))
		}, m.inputs...)
	}
	return m.Random(distribution, shape, Patch{From: m.inputHash, Set: func(c *kernel.Command, hash *array.Array) {
		c.Params[kernel.RNGSeed] = seed
		c.Params[kernel.RNGSeedHigh] = uint32(hash.I[0])
		c.Params[kernel.RNGCounterHigh] = stream
	}})
}
