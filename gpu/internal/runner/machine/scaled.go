package machine

import (
	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/kernel"
)

// minHalfSide is the least width of a matrix that gains from 16 bits. Quantizing a thinner product, such as that of a
// LoRA adapter, would take longer than the integers save.
const minHalfSide = kernel.RotatedBlock

// HasHalf reports whether a node that asks for 16 bits gets them. A job in int8 keeps float32 for its other products.
func (m *Machine) HasHalf() bool { return m.Kernels.IsGuarded() && !m.Int8 && !m.folding }

// SuitsHalf reports whether the product of a layer's input a with the matrix b gains from 16 bits. The number of tokens
// does not matter, so that further ones change no result. Only the gradient of the weights, which sums over the tokens,
// has a transposed a.
func SuitsHalf(a, b *Value) bool {
	_, isTransposed, _ := a.leadingDimension()
	return min(b.Dim(-1), b.Dim(-2)) >= minHalfSide && (!isTransposed || a.Dim(-2) >= minHalfSide)
}

// Products describes some matmuls for an estimate of their work in each precision.
type Products struct {
	Int8     kernel.Cost
	HalfFLOP uint64 // of those that ask for 16 bits
}

// Add returns the description of both sets of matmuls.
func (p Products) Add(q Products) Products {
	return Products{p.Int8.Add(q.Int8), p.HalfFLOP + q.HalfFLOP}
}

// TakesInt8 reports whether the product of a linear layer's input, which has the given number of rows, with the matrix
// b computes in int8. It does if m.Int8 is set, the kernels have their guard, the product is large, and no constant is
// being computed (see Fold).
//
// As a side effect, TakesInt8 adds such a product to m.LargeProducts and to the plan being traced,
// even if m.Int8 is off, so that an estimate can tell how much work int8 would cover. An operator must therefore ask
// exactly once for each whole product, which also keeps the answer independent of how a target divides the work.
func (m *Machine) TakesInt8(rows int, b *Value, asksForHalf bool) bool {
	if m.folding || !kernel.IsLargeProduct(rows, b.Dim(-1), b.Dim(-2)) {
		return false
	}
	cost := Products{Int8: rotatedCost(rows, b)}
	if asksForHalf {
		cost.HalfFLOP = cost.Int8.FLOP
	}
	m.LargeProducts = m.LargeProducts.Add(cost)
	if m.plan != nil {
		m.plan.large = m.plan.large.Add(cost)
	}
	return m.Int8 && m.Kernels.IsGuarded()
}

// rotatedCost returns the approximate cost of a product with the int8 kernel GemmRotated, assuming that a constant b is
// stored in 8 bits. Each element of an operand is read, and its quantized byte is written and read.
func rotatedCost(rows int, b *Value) kernel.Cost {
	m, n, k := uint64(rows), uint64(b.Dim(-1)), uint64(b.Dim(-2))
	const ofFloat32, ofInt8 = 4 + 2, 1 + 2
	ofB := uint64(ofFloat32)
	if b.store.constant {
		ofB = ofInt8
	}
	return kernel.Cost{FLOP: 2 * m * n * k, Bytes: 4*m*n + ofFloat32*m*k + ofB*k*n}
}

// ApplyFilters multiplies filters by matrices with a column for each pixel or window, with the block-scaled kernel
// scaled unless that is zero. Such a kernel keeps only its rows independent, so it computes the transposed product, and
// the result is then a transposed view.
func (m *Machine) ApplyFilters(filters, columns *Value, scaled kernel.Op) *Value {
	if scaled == 0 {
		return m.MatMul(filters, columns, Epilogue{})
	}
	for filters.Rank() < columns.Rank() { // MatMul would otherwise copy the columns to one tall matrix.
		filters = filters.Unsqueeze(0)
	}
	return m.MatMul(columns.Move(-1, -2), filters.Move(-1, -2), Epilogue{Scaled: scaled}).Move(-1, -2)
}

// matMulScaled writes the product of a and b to dst with a block-scaled kernel. It is the path of MatMulInto for
// operands that have the batch axes of dst.
func (m *Machine) matMulScaled(dst, a, b *Value, e Epilogue) {
	m.operand(a) // All parts share one float32 copy of a narrow weight.
	for _, index := range array.Indices(dst.Shape[:dst.Rank()-2]) {
		matrices := [...]*Value{dst, a, b}
		for _, i := range index {
			for j, v := range matrices {
				matrices[j] = v.At(0, i)
			}
		}
		m.multiplyScaled(matrices[0], matrices[1], matrices[2], e)
	}
}

// maxScaledWeights is the most elements of the right operand of a block-scaled matmul.
const maxScaledWeights = 1 << 24

// multiplyScaled halves a product until it fits in a command. Dividing its columns or its sums changes the bits, so
// that depends only on the shape of b. Dividing its rows changes none, and depends on the target.
func (m *Machine) multiplyScaled(dst, a, b *Value, e Epilogue) {
	rows, columns, depth := dst.Dim(0), dst.Dim(1), a.Dim(1)
	isWide := depth <= e.Scaled.FastDepth() && columns*depth > maxScaledWeights
	isTall := depth <= e.Scaled.FastDepth() && !isWide
	if isTall && rows*columns <= m.scaledCommandFLOP(e.Scaled)/(2*depth) {
		m.emit(m.gemmScaled(dst, a, b, e))
		return
	}
	length := depth
	if isTall {
		length = rows
	} else if isWide {
		length = columns
	}
	for i, half := range halve(length) {
		of := func(v *Value, axis int) *Value { return v.Slice(axis, half[0], half[1], 1) }
		part := e
		switch {
		case isTall:
			m.multiplyScaled(of(dst, 0), of(a, 0), b, part)
		case isWide:
			if e.Bias != nil {
				part.Bias = of(m.Reshape(e.Bias, columns), 0)
			}
			m.multiplyScaled(of(dst, 1), a, of(b, 1), part)
		default:
			if i == 0 {
				part.Bias = nil
			} else {
				part.Accumulate = true
			}
			m.multiplyScaled(dst, of(a, 1), of(b, 0), part)
		}
	}
}

// gemmScaled returns the command for one product. It reads narrow weights as they are if their rows are whole blocks.
func (m *Machine) gemmScaled(dst, a, b *Value, e Epilogue) kernel.Command {
	c := m.gemm(dst, a, b, Epilogue{Bias: e.Bias})
	c.Op = e.Scaled
	if e.Accumulate {
		c.Flags |= kernel.AddTo
	}
	lead, isTransposed, _ := b.leadingDimension()
	width := b.Dim(1)
	if isTransposed {
		width = b.Dim(0)
	}
	c.Dst, c.A = m.operand(dst), m.operand(a)
	if lead%kernel.Block == 0 {
		c.B = m.table(b, width)
	} else {
		c.B = m.operand(b)
	}
	return c
}
