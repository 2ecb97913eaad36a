package machine

import (
	"math"
	"slices"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/kernel"
)

// Empty returns a dense tensor on the device whose elements are undefined.
func (m *Machine) Empty(t array.Type, shape ...int) *Value {
	v := newValue(t, shape, m.newStorage(storage{heavy: true, variable: !m.folding}))
	size := 4 * uint64(v.store.len)
	if m.folding {
		v.store.block = m.newBuffer(size)
	} else {
		m.dropOutgrown(size)
		v.store.block = m.arena.alloc(size)
	}
	return v
}

// Zeros returns a dense tensor on the device that is filled with zeros.
func (m *Machine) Zeros(t array.Type, shape ...int) *Value {
	out := m.Empty(t, shape...)
	if out.Len() > 0 {
		m.emit(kernel.Command{Op: kernel.Fill, Dst: m.operand(out), M: 1, N: uint32(out.Len())})
	}
	return out
}

// operand returns the address of the first element of v, and uploads v if it is not on the device yet.
func (m *Machine) operand(v *Value) kernel.Operand {
	if v == nil {
		return kernel.Operand{}
	}
	s := v.store
	switch {
	case s.wide || s.holds(array.Double):
		return m.asFloat32(v)
	case s.isNarrow():
		return m.widened(v)
	case s.block.buffer != 0:
	case s.weight != nil && (s.host == nil || s.heavy):
		s.block = m.loadWeight(s.weight)
	case s.constant:
		s.block = m.newBuffer(4 * uint64(s.len))
		m.upload(s.block, s.host)
	default:
		m.flush() // Queued commands may still use the block.
		b := m.arena.alloc(4 * uint64(s.len))
		s.block = b
		m.step(staticBytes(v), func() { m.upload(b, s.host) })
	}
	return kernel.Operand{Buffer: s.block.buffer, Offset: s.block.offset + 4*uint64(v.offset)}
}

func (m *Machine) upload(b block, a *array.Array) {
	if !a.Type.IsFloat() {
		a = a.Cast(array.Float32)
	}
	abort.On(m.device.Write(b.buffer, b.offset, (&array.Array{Type: array.Float32, F: a.F}).Bytes()))
}

// isDisposable reports whether a kernel may overwrite all of the dense tensor v.
func (v *Value) isDisposable() bool {
	return v.donated && v.store.refs <= 0 && !v.store.constant && !v.store.readOnly && v.Len() == v.store.len
}

// overwrite returns the tensor for the result of an in-place kernel that reads the dense tensor x, whose address the
// caller has already taken. It is the memory of x if x is donated and has no other use.
func (m *Machine) overwrite(x *Value) *Value {
	s := x.store
	if !x.isDisposable() {
		return m.Empty(x.Type, x.Shape...)
	}
	v := newValue(x.Type, x.Shape, m.newStorage(storage{heavy: true, variable: true, block: s.block}))
	s.block = block{}
	return v
}

// Truncate turns a result of Launch into a tensor of its first elements, after which the result is invalid. Unlike a
// slice, that tensor owns the memory, so a later kernel may overwrite it.
func (m *Machine) Truncate(v *Value, shape ...int) *Value {
	s := m.newStorage(storage{heavy: true, variable: v.store.variable, block: v.store.block})
	v.store.block = block{}
	return newValue(v.Type, shape, s)
}

// Dense returns v, or a row-major copy of it.
func (m *Machine) Dense(v *Value) *Value {
	switch {
	case v.IsDense():
		return v
	case v.IsHeavy() || IsLarge(v.Type, v.Len()):
		return m.copyOnDevice(v)
	}
	return m.Eval(func(in []*array.Array) *array.Array { return in[0] }, v)
}

// Reshape returns v with another shape of the same length. It copies v only if no view can express the result.
func (m *Machine) Reshape(v *Value, shape ...int) *Value {
	if array.Count(shape) != v.Len() {
		abort.Errorf("cannot reshape %v to %v", v.Shape, shape)
	}
	if w := v.reshaped(shape); w != nil {
		return w
	}
	return m.Dense(v).reshaped(shape)
}

func (m *Machine) copyOnDevice(v *Value) *Value {
	if v.store.wide {
		return m.copyOnHost(v)
	}
	return boundProduct(m.strided(kernel.Times, v, m.one.Expand(v.Shape)), v, m.one, 1)
}

// strided applies a binary function to two views of the same shape. The kernel takes four axes, so the others become a
// loop.
func (m *Machine) strided(f kernel.Function, a, b *Value) *Value {
	out := m.Empty(a.Type, a.Shape...)
	if out.Len() > 0 {
		m.stridedInto(out, f, a, b)
	}
	return out
}

// stridedInto applies a binary function to two views of the same shape, and writes the result to out, which must be
// dense and not empty. The kernel takes four axes, so the others become a loop.
func (m *Machine) stridedInto(out *Value, f kernel.Function, a, b *Value) {
	shape, strides := array.Coalesce(a.Shape, a.strides, b.strides, out.strides)
	for len(shape) < 4 {
		shape = slices.Insert(shape, 0, 1)
		for i := range strides {
			strides[i] = slices.Insert(strides[i], 0, 0)
		}
	}
	outer := len(shape) - 4
	c := kernel.Command{Op: kernel.Binary, Params: [10]uint32{kernel.BinaryFunction: f}}
	for i, size := range [...]*uint32{&c.M, &c.N, &c.K, &c.L} {
		*size = uint32(shape[outer+i])
		c.Params[kernel.BinaryStridesA+i] = uint32(strides[0][outer+i])
		c.Params[kernel.BinaryStridesB+i] = uint32(strides[1][outer+i])
	}
	for _, index := range array.Indices(shape[:outer]) {
		c.A, c.B = m.element(a, index, strides[0]), m.element(b, index, strides[1])
		c.Dst = m.element(out, index, strides[2])
		m.emit(c)
	}
}

// element returns the address of an element of v, given its index and the strides of the index's axes.
func (m *Machine) element(v *Value, index, strides []int) kernel.Operand {
	o := m.operand(v)
	o.Offset += 4 * uint64(array.Offset(index, strides))
	return o
}

// CopyInto writes the elements of src to a matrix with dense rows, which is a slice of a tensor from Empty.
func (m *Machine) CopyInto(dst, src *Value) {
	ld, _, _ := dst.leadingDimension()
	c := kernel.Command{Op: kernel.Copy, M: uint32(dst.Dim(0)), N: uint32(dst.Dim(1)),
		Params: [10]uint32{kernel.CopyLeadDst: uint32(ld)}}
	if slices.Equal(src.Shape, dst.Shape) && src.IsHeavy() && src.strides[1] == 1 && src.strides[0] > src.Dim(1) {
		c.Params[kernel.CopyLeadA] = uint32(src.strides[0])
	} else {
		src = m.Dense(src)
	}
	c.A, c.Dst = m.operand(src), m.operand(dst)
	m.emit(c)
}

// Writable returns a dense tensor on the device with the elements of v, which a kernel may change. It is the memory of
// v if v is donated and has no other use.
func (m *Machine) Writable(v *Value) *Value {
	if !v.IsDense() || !v.isDisposable() {
		return m.strided(kernel.Times, v, m.one.Expand(v.Shape))
	}
	m.operand(v)
	return m.overwrite(v)
}

// Concat joins tensors along an axis.
func (m *Machine) Concat(axis int, parts ...*Value) *Value {
	first := parts[0]
	axis = first.Axis(axis)
	shape, heavy := slices.Clone(first.Shape), false
	shape[axis] = 0
	for _, p := range parts {
		if p.Rank() != len(shape) || !slices.Equal(p.Shape[:axis], shape[:axis]) ||
			!slices.Equal(p.Shape[axis+1:], shape[axis+1:]) || p.Type.IsFloat() != first.Type.IsFloat() {
			abort.Errorf("cannot join %v%v and %v%v along axis %d", first.Type, first.Shape, p.Type, p.Shape, axis)
		}
		shape[axis], heavy = shape[axis]+p.Shape[axis], heavy || p.IsHeavy()
	}
	n, rows, width := array.Count(shape), array.Count(shape[:axis]), array.Count(shape[axis:])
	if n == 0 {
		return m.Static(array.New(first.Type, shape...))
	}
	if !heavy && !IsLarge(first.Type, n) {
		return m.Eval(func(in []*array.Array) *array.Array { return concat(in, shape, rows) }, parts...)
	}
	out, at := m.Empty(first.Type, shape...), 0
	for _, p := range parts {
		if columns := p.Len() / rows; columns > 0 {
			m.emit(kernel.Command{Op: kernel.Copy, A: m.operand(m.Dense(p)), Dst: m.element(out, []int{at}, []int{1}),
				M: uint32(rows), N: uint32(columns), Params: [10]uint32{kernel.CopyLeadDst: uint32(width)}})
			at += columns
		}
	}
	return boundUnion(out, parts)
}

func concat(parts []*array.Array, shape []int, rows int) *array.Array {
	out, at := array.New(parts[0].Type, shape...), 0
	for row := range rows {
		for _, p := range parts {
			n := p.Len() / rows
			out.Copy(at, p, row*n, n)
			at += n
		}
	}
	return out
}

// Gather selects positions of an axis. A negative index counts from the end.
func (m *Machine) Gather(x *Value, axis int, indices *Value) *Value {
	axis = x.Axis(axis)
	size := x.Shape[axis]
	if indices.Type.IsFloat() {
		abort.Errorf("indices must be integers, not %v", indices.Type)
	}
	if indices.Rank() == 0 && indices.IsStatic() {
		return x.At(axis, array.Index(m.Read(indices).I[0], size))
	}
	table := x.Move(axis, 0)
	shape, width := slices.Concat(indices.Shape, table.Shape[1:]), array.Count(table.Shape[1:])
	var rows *Value
	n := array.Count(shape)
	// Even a tiny embedding table, such as BERT's for token types, is worth looking up where its result is needed.
	isEmbedding := (x.Type.IsFloat() || canWiden(x.Type)) && x.store.constant && indices.store.variable &&
		n >= heavyLen && width >= 64
	if n > 0 && size > 0 && (x.IsHeavy() || IsLarge(x.Type, n) || isEmbedding) {
		rows = m.getRows(m.Dense(table), indices, shape)
	} else {
		rows = m.Eval(func(in []*array.Array) *array.Array {
			out := array.New(x.Type, shape...)
			for i, index := range in[1].I {
				out.Copy(i*width, in[0], array.Index(index, size)*width, width)
			}
			return out
		}, table, indices)
	}
	for i := range axis {
		rows = rows.Move(indices.Rank()+i, i)
	}
	return rows
}

// rowNumbers uploads indices into a table of the given size. Kernels take int32, which travels as the bits of floats.
func (m *Machine) rowNumbers(indices *Value, size int) kernel.Operand {
	numbers := m.operand(m.Eval(func(in []*array.Array) *array.Array {
		out := array.New(array.Float32, in[0].Len())
		for i, index := range in[0].I {
			out.F[i] = math.Float32frombits(uint32(array.Index(index, size)))
		}
		return out
	}, indices))
	numbers.Type = kernel.I32
	return numbers
}

// SumRows returns a table of the given size, whose row i is the sum of the rows that have the index i. It is the
// gradient of Gather along the first axis.
func (m *Machine) SumRows(rows, indices *Value, size int) *Value {
	out := m.Zeros(rows.Type, append([]int{size}, rows.Shape[indices.Rank():]...)...)
	if rows.Len() > 0 {
		numbers := m.rowNumbers(indices, size)
		m.emit(kernel.Command{Op: kernel.GetRowsBack, A: m.operand(m.Dense(rows)), B: numbers, Dst: m.operand(out),
			M: uint32(indices.Len()), N: uint32(out.Len() / size), K: uint32(size)})
	}
	return out
}

func (m *Machine) getRows(table, indices *Value, shape []int) *Value {
	size := table.Shape[0]
	numbers := m.rowNumbers(indices, size)
	a, out := m.table(table, table.Len()/size), m.Empty(table.Type, shape...)
	m.emit(kernel.Command{Op: kernel.GetRows, Dst: m.operand(out), A: a, B: numbers,
		M: uint32(indices.Len()), N: uint32(table.Len() / size), K: uint32(size)})
	return out
}
