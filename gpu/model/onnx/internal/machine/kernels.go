package machine

import (
	"math"
	"slices"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/onnx/internal/array"
)

func params(f kernel.Function, p, q float32) [10]uint32 {
	return [10]uint32{f, math.Float32bits(p), math.Float32bits(q)}
}

// Launch runs a kernel with dense copies of up to three operands, and returns its result.
func (m *Machine) Launch(c kernel.Command, shape []int, operands ...*Value) *Value {
	m.bind(&c, operands)
	out := m.Empty(operands[0].Type, shape...)
	if c.Dst = m.operand(out); out.Len() > 0 {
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

// InPlace is like Launch for a kernel whose result has the shape of its first operand x, and may overwrite it.
func (m *Machine) InPlace(c kernel.Command, x *Value, others ...*Value) *Value {
	if !x.isDense() {
		x = m.Dense(x).Donate()
	}
	m.bind(&c, append([]*Value{x}, others...))
	if slices.ContainsFunc(others, func(v *Value) bool { return v != nil && v.store == x.store }) {
		x = x.Keep()
	}
	out := m.overwrite(x)
	if c.Dst = m.operand(out); out.Len() > 0 {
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
	if f == kernel.Plus || f == kernel.Times {
		if !a.isDense() || b.isDense() && b.store.refs < a.store.refs || b.isDense() && a.store.constant {
			a, b = b.As(a.Type), a
		}
		if v := m.byRow(f, a, b); v != nil {
			return v.Expand(shape)
		}
	}
	return m.strided(f, a, b).Expand(shape)
}

// byRow uses the add or mul kernel, which unlike the binary kernel can work in place. It returns nil unless a is dense
// and b is one repeated row.
func (m *Machine) byRow(f kernel.Function, a, b *Value) *Value {
	const shortest = 16 // The binary kernel is faster for shorter rows.
	shape, strides := array.Coalesce(b.Shape, b.strides)
	c := kernel.Command{Op: kernel.Add, M: 1, N: uint32(shape[len(shape)-1])}
	switch {
	case !a.isDense():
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

// GELU computes x·Φ(x) with the error function. No single kernel does that, so it takes four for each tile.
func (m *Machine) GELU(x *Value) *Value {
	x = m.Dense(x)
	n, in, tile := x.Len(), m.operand(x), m.TileLen()
	scale, phi := m.operand(m.invSqrt2), m.operand(m.Empty(x.Type, min(n, tile)))
	out := m.overwrite(x)
	for at, dst := 0, m.operand(out); at < n; at += tile {
		size := uint32(min(tile, n-at))
		m.emit(kernel.Command{Op: kernel.Binary, Dst: phi, A: in, B: scale, M: 1, N: 1, K: 1, L: size,
			Params: [10]uint32{0: kernel.Times, 4: 1}})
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
		m.emit(c)
		c.A.Offset, c.Dst.Offset = c.A.Offset+uint64(4*batch*in), c.Dst.Offset+uint64(4*batch*perImage)
	}
	return out
}
