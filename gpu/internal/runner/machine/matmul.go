package machine

import (
	"math"
	"slices"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/kernel"
)

// An Epilogue turns a matrix product p into activation(alpha·p + bias). The zero value changes nothing.
type Epilogue struct {
	Alpha      float32 // zero means 1
	Bias       *Value  // one element for each column, or nil
	Activation uint16  // kernel flag
	Accumulate bool    // MatMulInto adds the old contents of its destination before the activation
	// Scaled is the block-scaled kernel that computes the product, or zero. It allows no Alpha or Activation.
	Scaled kernel.Op
}

// MatMul multiplies the matrices in the last two axes, and broadcasts over the others.
func (m *Machine) MatMul(a, b *Value, e Epilogue) *Value {
	if a.Dim(-1) != b.Dim(-2) {
		abort.Errorf("cannot multiply shapes %v and %v", a.Shape, b.Shape)
	}
	shape := append(array.Broadcast(a.Shape[:a.Rank()-2], b.Shape[:b.Rank()-2]), a.Dim(-2), b.Dim(-1))
	if a.Dim(-1) == 0 { // An empty sum is zero, and kernels reject empty operands.
		zero := m.Scalar(a.Type, 0)
		return m.MatMul(zero.Expand(append(slices.Clone(shape[:len(shape)-1]), 1)), zero.Expand([]int{1, b.Dim(-1)}), e)
	}
	if b.Rank() == 2 && a.Rank() > 2 { // One tall matrix makes the best use of the weights.
		return m.Reshape(m.MatMul(m.Reshape(a, array.Count(a.Shape[:a.Rank()-1]), a.Dim(-1)), b, e), shape...)
	}
	out := m.Empty(a.Type, shape...)
	m.MatMulInto(out, a, b, e)
	if math.Abs(float64(e.Alpha)) <= 1 && e.Bias == nil && e.Activation == 0 && e.Scaled == 0 {
		return boundProduct(out, a, b, a.Dim(-1))
	}
	return out
}

// Matrix returns v, or a copy, with a layout that the gemm kernel can read.
func (m *Machine) Matrix(v *Value) *Value {
	if _, _, ok := v.leadingDimension(); ok {
		return v
	}
	return m.Dense(v)
}

// Stack returns the matrices of v, or a copy of them, with one stride between them, so that one command covers them
// all.
func (m *Machine) Stack(v *Value) *Value {
	if batch, _ := array.Coalesce(v.Shape[:v.Rank()-2], v.strides); len(batch) == 1 {
		return v
	}
	if _, transposed, _ := v.leadingDimension(); transposed { // The copy then reads adjacent elements.
		return m.Dense(v.Move(-1, -2)).Move(-1, -2)
	}
	return m.Dense(v)
}

// leadingDimension describes the last two axes of v as a row-major or a transposed matrix.
func (v *Value) leadingDimension() (ld int, transposed, ok bool) {
	r := v.Rank()
	rows, columns, down, right := v.Shape[r-2], v.Shape[r-1], v.strides[r-2], v.strides[r-1]
	switch {
	case (right == 1 || columns == 1) && rows == 1:
		return columns, false, true
	case (right == 1 || columns == 1) && down >= columns:
		return down, false, true
	case (down == 1 || rows == 1) && right >= rows:
		return right, true, true
	}
	return 0, false, false
}

// MatMulInto is like MatMul, but writes to dst, which is a slice of a tensor from Empty.
func (m *Machine) MatMulInto(dst, a, b *Value, e Epilogue) {
	if dst.Len() == 0 {
		return
	}
	if e.Scaled == 0 {
		b = m.prepackable(b)
	}
	r := dst.Rank() - 2
	expand := func(v *Value) *Value {
		return m.Matrix(v).Expand(slices.Concat(dst.Shape[:r], v.Shape[v.Rank()-2:]))
	}
	a, b = expand(a), expand(b)
	if e.Scaled != 0 {
		m.matMulScaled(dst, a, b, e)
		return
	}
	rows, columns, depth := dst.Dim(-2), dst.Dim(-1), a.Dim(-1)
	if most := m.mostOutputs(depth) / columns; rows > max(most, 1) {
		m.matMulInHalves(dst, a, b, e)
		return
	}
	c := m.gemm(dst, a, b, e)
	// The kernel takes one batch axis, so the others become a loop.
	batch, strides := array.Coalesce(dst.Shape[:r], a.strides, b.strides, dst.strides)
	last, most := len(batch)-1, max(1, m.mostOutputs(depth)/(rows*columns))
	for _, outer := range array.Indices(batch[:last]) {
		for at := 0; at < batch[last]; at += most {
			index := append(slices.Clip(outer), at)
			c.L = uint32(min(most, batch[last]-at))
			for i, v := range [...]*Value{a, b, dst} {
				*[...]*kernel.Operand{&c.A, &c.B, &c.Dst}[i] = m.element(v, index, strides[i])
				c.Params[kernel.GemmBatchA+i] = uint32(strides[i][last]) * min(c.L-1, 1)
			}
			m.emit(c)
		}
	}
}

// matMulInHalves splits a product that is too large for one command. Each part reads all of one operand, so it splits
// the longer side. A CPU can prepack only a whole row-major b of limited width, which therefore stays in one piece.
func (m *Machine) matMulInHalves(dst, a, b *Value, e Epilogue) {
	m.operand(a) // All parts share one float32 copy of a narrow weight.
	m.operand(b)
	rows, columns := dst.Dim(-2), dst.Dim(-1)
	_, transposed, _ := b.leadingDimension()
	if columns <= rows || !m.GPU && !transposed && columns <= maxPrepackedColumns {
		for _, half := range halve(rows) {
			m.MatMulInto(dst.Slice(-2, half[0], half[1], 1), a.Slice(-2, half[0], half[1], 1), b, e)
		}
		return
	}
	for _, half := range halve(columns) {
		part := e
		if e.Bias != nil {
			part.Bias = m.Reshape(e.Bias, columns).Slice(0, half[0], half[1], 1)
		}
		m.MatMulInto(dst.Slice(-1, half[0], half[1], 1), a, b.Slice(-1, half[0], half[1], 1), part)
	}
}

// halve returns the start and the count of both halves of n items. The second starts at a multiple of 64 if n is large,
// which keeps the rows of a matrix aligned.
func halve(n int) [2][2]int {
	const tile = 64
	first := n / 2
	if n >= 4*tile {
		first = (first + tile/2) / tile * tile
	}
	return [2][2]int{{0, first}, {first, n - first}}
}

// gemm returns the command for one product, without the addresses of its matrices.
func (m *Machine) gemm(dst, a, b *Value, e Epilogue) kernel.Command {
	c := kernel.Command{Op: kernel.Gemm, Flags: e.Activation,
		M: uint32(dst.Dim(-2)), N: uint32(dst.Dim(-1)), K: uint32(a.Dim(-1))}
	for i, v := range [...]*Value{a, b, dst} {
		ld, transposed, _ := v.leadingDimension()
		c.Params[kernel.GemmLeadA+i] = uint32(ld)
		if transposed {
			c.Flags |= [...]uint16{kernel.TransA, kernel.TransB}[i]
		}
	}
	if e.Accumulate {
		c.Params[kernel.GemmBeta] = math.Float32bits(1)
	}
	c.Params[kernel.GemmAlpha] = math.Float32bits(e.Alpha)
	if e.Bias != nil {
		c.C = m.operand(m.Dense(e.Bias))
	}
	return c
}
