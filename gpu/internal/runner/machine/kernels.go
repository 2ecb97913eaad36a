package machine

import (
	"math"
	"slices"

	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/kernel"
)

func params(f kernel.Function, p, q float32) [10]uint32 {
	return [10]uint32{kernel.UnaryFunction: f, kernel.UnaryP: math.Float32bits(p), kernel.UnaryQ: math.Float32bits(q)}
}

// Launch runs a kernel with dense copies of up to three operands, and returns its result.
func (m *Machine) Launch(c kernel.Command, shape []int, operands ...*Value) *Value {
	m.bind(&c, operands)
	out := m.Empty(operands[0].Type, shape...)
	c.Dst = m.operand(out)
	if out.Len() > 0 {
		m.emit(c)
	}
	return out
}

func (m *Machine) bind(c *kernel.Command, operands []*Value) {
	for i, v := range operands {
		if v != nil {
			*[...]*kernel.Operand{&c.A, &c.B, &c.C}[i] = m.operand(m.Dense(v))
		}
	}
}

// InPlace runs a kernel whose result has the shape of its first operand x, and returns that result. It overwrites the
// memory of x if x is donated and has no other use.
func (m *Machine) InPlace(c kernel.Command, x *Value, others ...*Value) *Value {
	if !x.IsDense() {
		x = m.Dense(x).Donate()
	}
	m.bind(&c, append([]*Value{x}, others...))
	if slices.ContainsFunc(others, func(v *Value) bool { return v != nil && v.store == x.store }) {
		x = x.Keep()
	}
	out := m.overwrite(x)
	c.Dst = m.operand(out)
	if out.Len() > 0 {
		m.emit(c)
	}
	return out
}

// Unary applies a function of the unary kernel, with its parameters p and q.
func (m *Machine) Unary(f kernel.Function, x *Value, p, q float32) *Value {
	distinct := x.Compact()
	c := kernel.Command{Op: kernel.Unary, M: 1, N: uint32(distinct.Len()), Params: params(f, p, q)}
	return m.InPlace(c, distinct).Expand(x.Shape)
}

// Binary applies a function of the binary kernel, with broadcasting.
func (m *Machine) Binary(f kernel.Function, a, b *Value) *Value {
	shape := array.Broadcast(a.Shape, b.Shape)
	a, b = a.Compact(), b.Compact()
	distinct := array.Broadcast(a.Shape, b.Shape)
	a, b = a.Expand(distinct), b.Expand(distinct)
	var out *Value
	if f == kernel.Plus || f == kernel.Times {
		if !a.IsDense() || b.IsDense() && b.store.refs < a.store.refs || b.IsDense() && a.store.constant {
			a, b = b.As(a.Type), a
		}
		out = m.byRow(f, a, b)
	}
	if out == nil && f == kernel.Times {
		out = m.scaleInPlace(a, b)
	}
	if out == nil {
		out = m.strided(f, a, b)
	}
	if f == kernel.Times {
		out = boundProduct(out, a, b, 1)
	}
	return out.Expand(shape)
}

// byRow uses the add or mul kernel, which unlike the binary kernel can work in place. It returns nil unless a is dense
// and b is one repeated row.
func (m *Machine) byRow(f kernel.Function, a, b *Value) *Value {
	const shortest = 16 // The binary kernel is faster for shorter rows.
	shape, strides := array.Coalesce(b.Shape, b.strides)
	c := kernel.Command{Op: kernel.Add, M: 1, N: uint32(shape[len(shape)-1])}
	switch {
	case !a.IsDense():
		return nil
	case slices.Equal(strides[0], []int{0, 1}) && c.N >= shortest:
		c.M, c.Flags = uint32(shape[0]), kernel.ByRow
	case !slices.Equal(strides[0], []int{1}):
		return nil
	}
	if f == kernel.Times {
		c.Op = kernel.Mul
	}
	return m.InPlace(c, a, b.Compact())
}

// scaleInPlace returns nil unless b repeats one number and a may be overwritten. Consecutive commands of this kind
// share no memory, so a GPU clips all gradients in one launch.
func (m *Machine) scaleInPlace(a, b *Value) *Value {
	if !m.Kernels.Has(kernel.Expression) || !a.IsDense() || !a.isDisposable() || b.Compact().Len() != 1 {
		return nil
	}
	return m.Express(Arg(0).Mul(Arg(1)), a, b).As(a.Type)
}

// GELU computes x·Φ(x) with the error function. No single kernel does that, so it takes four for each tile.
func (m *Machine) GELU(x *Value) *Value {
	x = m.Dense(x)
	n, in, tile := x.Len(), m.operand(x), m.TileLen()
	scale, phi := m.operand(m.invSqrt2), m.operand(m.Empty(x.Type, min(n, tile)))
	out := m.overwrite(x)
	for at, dst := 0, m.operand(out); at < n; at += tile {
		size := uint32(min(tile, n-at))
		m.emit(kernel.Command{Op: kernel.Binary, Dst: phi, A: in, B: scale, M: 1, N: 1, K: 1, L: size,
			Params: [10]uint32{kernel.BinaryFunction: kernel.Times, kernel.BinaryLastStrideA: 1}})
		m.emit(kernel.Command{Op: kernel.Unary, Dst: phi, A: phi, M: 1, N: size, Params: params(kernel.Erf, 0, 0)})
		m.emit(kernel.Command{Op: kernel.Unary, Dst: phi, A: phi, M: 1, N: size,
			Params: params(kernel.HardSigmoid, 0.5, 0.5)})
		m.emit(kernel.Command{Op: kernel.Mul, Dst: dst, A: in, B: phi, M: 1, N: size})
		in.Offset, dst.Offset = in.Offset+4*uint64(tile), dst.Offset+4*uint64(tile)
	}
	return out
}

// ArgMax returns the position of the first maximum in each row of a matrix with at most 2^24 columns.
func (m *Machine) ArgMax(x *Value) *Value {
	rows, in := x.Shape[0], m.operand(m.Dense(x))
	positions, out := m.operand(m.Empty(array.Int32, rows)), m.Empty(array.Int64, rows)
	positions.Type = kernel.I32
	m.emit(kernel.Command{Op: kernel.ArgMax, Dst: positions, A: in, M: uint32(rows), N: uint32(x.Shape[1])})
	m.emit(kernel.Command{Op: kernel.Cast, Dst: m.operand(out), A: positions, M: 1, N: uint32(rows)})
	return out
}

// TopK returns the k largest elements in each row of a matrix with at most 2^24 columns, and their positions. NaN is
// below every number.
func (m *Machine) TopK(x *Value, k int) (largest, positions *Value) {
	rows, in := x.Shape[0], m.operand(m.Dense(x))
	largest, positions = m.Empty(x.Type, rows, k), m.Empty(array.Int64, rows, k)
	found := m.operand(m.Empty(array.Int32, rows, k))
	found.Type = kernel.I32
	m.emit(kernel.Command{Op: kernel.TopK, Dst: m.operand(largest), A: in, C: found,
		M: uint32(rows), N: uint32(x.Shape[1]), K: uint32(k)})
	m.emit(kernel.Command{Op: kernel.Cast, Dst: m.operand(positions), A: found, M: uint32(rows), N: uint32(k)})
	return largest, positions
}

// Softmax runs the softmax or log_softmax kernel over the last axis, and makes a row NaN unless its maximum is finite.
// The kernels alone would share the probability among the infinite elements.
func (m *Machine) Softmax(op kernel.Op, x *Value) *Value {
	if !x.IsDense() {
		x = m.Dense(x).Donate()
	}
	rows, n := x.Len()/x.Dim(-1), x.Dim(-1)
	matrix, command := m.Reshape(x, rows, n), kernel.Command{Op: op, M: uint32(rows), N: uint32(n)}
	largest := m.Launch(kernel.Command{Op: kernel.Reduce, M: command.M, N: command.N, K: 1,
		Params: [10]uint32{kernel.ReduceFunction: kernel.ReduceMax}}, []int{rows, 1}, matrix)
	poison := Arg(0).Sub(Arg(1).Sub(Arg(1))) // The inner difference is zero or NaN.
	if !x.isDisposable() {
		return m.Reshape(m.Express(poison, m.InPlace(command, matrix).Donate(), largest), x.Shape...)
	}
	// One NaN spoils its whole row, so changing the first column saves a pass over the result.
	first := m.Express(poison, m.copyOnDevice(matrix.Slice(1, 0, 1, 1)).Donate(), largest)
	m.emit(kernel.Command{Op: kernel.Copy, A: m.operand(first), Dst: m.operand(x), M: command.M, N: 1,
		Params: [10]uint32{kernel.CopyLeadDst: command.N}})
	return m.InPlace(command, x)
}

// Periodic applies the kernel's sine or cosine, which is NaN beyond 2^20. Only if a result is NaN does the module
// download the tensor and compute that element with exact. It does not even look if x has a bound well below that.
func (m *Machine) Periodic(f kernel.Function, exact func(float64) float64, x *Value) *Value {
	const safe = 1 << 19
	largest := x.bound()
	in := m.Dense(x.Compact())
	source := m.operand(in)
	out, n := m.Unary(f, in, 0, 0), in.Len()
	sum := m.Launch(kernel.Command{
		Op: kernel.Reduce, M: 1, N: uint32(n), K: 1,
		Params: [10]uint32{kernel.ReduceFunction: kernel.ReduceSum},
	}, nil, out)
	m.flush()
	readSum := m.reader(sum.store.block, 0, nil)
	readIn := m.reader(block{buffer: source.Buffer, offset: source.Offset}, 0, []int{n})
	readOut := m.reader(out.store.block, 0, []int{n})
	target := out.store.block
	m.step(0, func() {
		if m.Dry || largest != nil && largest() <= safe || !math.IsNaN(readSum().At(0)) {
			return
		}
		angles, results := readIn(), readOut()
		for i, y := range results.F {
			if y != y {
				results.F[i] = float32(exact(float64(angles.F[i])))
			}
		}
		m.upload(target, results)
	})
	return out.Expand(x.Shape)
}

// Conv2D runs a convolution command whose M is the batch size, in as many parts as the limit on FLOP requires.
func (m *Machine) Conv2D(c kernel.Command, shape []int, x, filters, bias *Value) *Value {
	m.bind(&c, []*Value{x, filters, bias})
	out := m.Empty(x.Type, shape...)
	if out.Len() == 0 {
		return out
	}
	images, in, perImage := int(c.M), x.Len()/int(c.M), out.Len()/int(c.M)
	batch := max(1, m.mostOutputs(max(1, filters.Len()/filters.Shape[0]))/max(in, perImage))
	c.Dst = m.operand(out)
	for at := 0; at < images; at += batch {
		c.M = uint32(min(batch, images-at))
		m.emitByFilters(c, filters.Len()/filters.Shape[0], perImage/int(c.N))
		c.A.Offset, c.Dst.Offset = c.A.Offset+uint64(4*batch*in), c.Dst.Offset+uint64(4*batch*perImage)
	}
	return out
}

// emitByFilters emits a convolution whose filters have depth weights. If one image is too costly for a command, it
// divides the filters among several.
func (m *Machine) emitByFilters(c kernel.Command, depth, pixels int) {
	if c.Op != kernel.Conv2D || c.M > 1 || c.L > 1 {
		m.emit(c)
		return
	}
	for at, count := range m.Parts(int(c.N), 2*depth*pixels, kernel.MaxFLOP/2) {
		part := c
		part.N = uint32(count)
		part.B.Offset += 4 * uint64(at*depth)
		part.Dst.Offset += 4 * uint64(at*pixels)
		if part.C.Buffer != 0 {
			part.C.Offset += 4 * uint64(at)
		}
		m.emit(part)
	}
}
