package tensor

import "idlemesh/gpu/kernel"

// This file has the algebra on batches of matrices in which the longer gradient rules are written. None of it has a
// gradient of its own.

// A matrices is a view of a batch of matrices. Only matmuls accept one that is strided or transposed.
type matrices struct {
	at                kernel.Operand
	count, rows, cols int
	// The strides are in elements, and refer to the matrices as they are stored.
	rowStride, batchStride int
	isTransposed           bool
}

// stack returns the elements of x as dense matrices of the given shape.
func stack(x Tensor, rows, cols int) matrices {
	return matrices{
		at: x.Operand, count: x.elements() / (rows * cols), rows: rows, cols: cols,
		rowStride: cols, batchStride: rows * cols,
	}
}

// whole returns x as one matrix.
func whole(x Tensor) matrices { return stack(x, x.Rows, x.Cols) }

func (t *Tape) newMatrices(count, rows, cols int) matrices {
	return stack(t.newValue(count*rows, cols), rows, cols)
}

// tensor returns the rows of all matrices.
func (m matrices) tensor() Tensor { return Tensor{m.at, m.count * m.rows, m.cols} }

// reshape returns the same elements as matrices of another shape.
func (m matrices) reshape(rows, cols int) matrices { return stack(m.tensor(), rows, cols) }

func (m matrices) transposed() matrices {
	m.rows, m.cols, m.isTransposed = m.cols, m.rows, !m.isTransposed
	return m
}

func (m matrices) hasDenseRows() bool {
	if m.isTransposed {
		return m.rowStride == m.rows
	}
	return m.rowStride == m.cols
}

// slice returns count matrices, starting at matrix first.
func (m matrices) slice(first, count int) matrices {
	m.at.Offset += 4 * uint64(first) * uint64(m.batchStride)
	m.count = count
	return m
}

// product returns scale·a·b.
func (t *Tape) product(a, b matrices, scale float64) matrices {
	dst := t.newMatrices(max(a.count, b.count), a.rows, b.cols)
	t.setProduct(dst, a, b, scale)
	return dst
}

// addProduct computes dst += scale·a·b.
func (t *Tape) addProduct(dst, a, b matrices, scale float64) {
	t.setProduct(dst, a, b, scale)
	addToDst(t.ops.last())
}

// setProduct computes dst = scale·a·b. An operand with one matrix applies to the whole batch.
func (t *Tape) setProduct(dst, a, b matrices, scale float64) {
	c := t.ops.record(kernel.Gemm, Tensor{dst.at, dst.rows, dst.cols}, Tensor{Operand: a.at}, Tensor{Operand: b.at})
	c.K = uint32(a.cols)
	if scale != 1 {
		c.Params[kernel.GemmAlpha] = bits(scale)
	}
	if a.isTransposed {
		c.Flags |= kernel.TransA
	}
	if b.isTransposed {
		c.Flags |= kernel.TransB
	}
	for i, m := range [...]matrices{a, b, dst} {
		if !m.hasDenseRows() {
			c.Params[kernel.GemmLeadA+i] = uint32(m.rowStride)
		}
		if m.count > 1 {
			c.L = uint32(m.count)
			c.Params[kernel.GemmBatchA+i] = uint32(m.batchStride)
		}
	}
}

// evaluate returns e for up to three operands, element by element. An operand is broadcast along each axis on which it
// has length 1.
func (t *Tape) evaluate(e kernel.Expr, operands ...matrices) matrices {
	var count, rows, cols int
	for _, m := range operands {
		count, rows, cols = max(count, m.count), max(rows, m.rows), max(cols, m.cols)
	}
	return t.evaluateInto(t.newMatrices(count, rows, cols), e, operands...)
}

// evaluateInto writes e for up to three operands to dst, element by element, and returns dst. An operand is broadcast
// along each axis on which it has length 1, and dst may be one of the operands.
func (t *Tape) evaluateInto(dst matrices, e kernel.Expr, operands ...matrices) matrices {
	c := t.ops.record(kernel.Expression, dst.tensor(), Tensor{}, Tensor{})
	c.M, c.N, c.K, c.L = 1, uint32(dst.count), uint32(dst.rows), uint32(dst.cols)
	c.Params = e.Encode()
	inputs := [...]*kernel.Operand{&c.A, &c.B, &c.C}
	for i, m := range operands {
		*inputs[i] = m.at
		for axis, length := range [...]int{m.count, m.rows, m.cols} {
			if length == 1 {
				c.Flags |= kernel.Broadcast(i, 1+axis)
			}
		}
	}
	return dst
}

// times returns the elementwise product of two batches.
func (t *Tape) times(a, b matrices) matrices { return t.evaluate(argX.Mul(argY), a, b) }

// reduceRows returns a column for each matrix, with the result of f for each of its rows.
func (t *Tape) reduceRows(f kernel.Function, m matrices) matrices {
	dst := t.newMatrices(m.count, m.rows, 1)
	t.ops.reduce(f, dst.tensor(), m.tensor(), m.cols)
	return dst
}

// rowDots returns a column for each pair of matrices, with the dot products of their rows.
func (t *Tape) rowDots(a, b matrices) matrices { return t.reduceRows(kernel.ReduceSum, t.times(a, b)) }
