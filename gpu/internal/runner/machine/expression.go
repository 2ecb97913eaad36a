package machine

import (
	"slices"

	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/kernel"
)

// Arg returns the expression for operand i of Express.
func Arg(i int) kernel.Expr { return kernel.Load(min(i, 2), max(i-2, 0)) }

// Express evaluates an expression of all its operands in one pass, with broadcasting, and may overwrite one that is
// donated. The kernel has three operands, so those from the third on are stacked, and should be small.
func (m *Machine) Express(e kernel.Expr, operands ...*Value) *Value {
	const maxAxes = 4
	var shape, distinct []int
	operands = slices.Clone(operands)
	for i, v := range operands {
		operands[i] = v.Compact()
		shape, distinct = array.Broadcast(shape, v.Shape), array.Broadcast(distinct, operands[i].Shape)
	}
	if array.Count(shape) == 0 {
		return m.Empty(array.Float32, shape...)
	}
	bound := m.stackPlanes(operands)
	var strides [][]int
	for _, v := range bound {
		strides = append(strides, v.Expand(distinct).strides)
	}
	axes, strides := array.Coalesce(distinct, strides...)
	if len(axes) > maxAxes {
		for i, v := range operands {
			operands[i] = m.Dense(v.Expand(distinct))
		}
		return m.Express(e, operands...).Expand(shape)
	}
	c := kernel.Command{Op: kernel.Expression, M: 1, N: 1, K: 1, Params: e.Encode()}
	for axis, n := range axes {
		slot := maxAxes - len(axes) + axis
		*[...]*uint32{&c.M, &c.N, &c.K, &c.L}[slot] = uint32(n)
		for i := range bound {
			if strides[i][axis] == 0 {
				c.Flags |= kernel.Broadcast(i, slot)
			}
		}
	}
	m.bind(&c, bound)
	out := m.reuse(bound, distinct)
	c.Dst = m.operand(out)
	m.emit(c)
	return out.Expand(shape)
}

// stackPlanes returns up to three dense operands. Further ones follow the third in its storage.
func (m *Machine) stackPlanes(operands []*Value) (bound []*Value) {
	for _, v := range operands[:min(3, len(operands))] {
		if !v.IsDense() {
			v = m.Dense(v).Donate()
		}
		bound = append(bound, v)
	}
	if len(operands) > 3 {
		var shape []int
		var planes []*Value
		for _, v := range operands[2:] {
			shape = array.Broadcast(shape, v.Shape)
		}
		for _, v := range operands[2:] {
			planes = append(planes, v.Expand(shape).Unsqueeze(0))
		}
		bound[2] = m.Concat(0, planes...).At(0, 0)
	}
	return bound
}

// reuse returns a float32 tensor for an elementwise result, in the memory of one of the bound operands if possible.
func (m *Machine) reuse(operands []*Value, shape []int) *Value {
	for i, v := range operands {
		others := slices.Concat(operands[:i], operands[i+1:])
		shared := slices.ContainsFunc(others, func(w *Value) bool { return w.store == v.store })
		if v.isDisposable() && v.Len() == array.Count(shape) && !shared {
			return m.Reshape(m.overwrite(v), shape...).As(array.Float32)
		}
	}
	return m.Empty(array.Float32, shape...)
}
