package machine

import (
	"slices"

	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/kernel"
)

// Training uses Winograd's algorithm only for gradients, which are linear in its rounding errors. In the forward pass
// these errors would flip ReLUs near zero, and each flip changes a gradient by far more.

// minGradientTiles is the number of tiles that pays for transforming the filters in every step.
const minGradientTiles = 48

func hasWinogradGradients(c kernel.Command) bool {
	w := c.Window()
	return hasWinogradShape(c, minGradientTiles) && max(w.Pad[0], w.Pad[1]) <= 1
}

// winogradBases holds the constant matrices of the transforms that run in every step.
type winogradBases struct {
	filter  *Value // maps 9 weights to 36 points
	rotated *Value // does so after rotating the filter by 180 degrees
	tile    *Value // is the transpose of the output transform, and maps 16 gradients to 36 points
}

func (m *Machine) bases() *winogradBases {
	if m.winograd.bases == nil {
		rotated := filterBasis()
		for row := range slices.Chunk(rotated.F, taps) {
			slices.Reverse(row)
		}
		tile := kroneckerSquare([][]int{
			{1, 0, 0, 0}, {1, 1, 1, 1}, {1, -1, 1, -1}, {1, 2, 4, 8}, {1, -2, 4, -8}, {0, 0, 0, 1},
		}, 1)
		m.winograd.bases = &winogradBases{m.Constant(filterBasis()), m.Constant(rotated), m.Constant(tile)}
	}
	return m.winograd.bases
}

// winogradInputGradient convolves the gradient with the rotated filters, whose channels and filters are exchanged.
func (m *Machine) winogradInputGradient(c kernel.Command, shape []int, gradient, filters *Value) *Value {
	out, p := m.Empty(gradient.Type, shape...), &c.Params
	defer m.Collect(m.Mark())
	transformed := m.transform(m.bases().rotated, m.Reshape(filters, int(c.N*c.K), taps))
	c.A, c.N, c.K = m.operand(gradient), c.K, c.N
	p[kernel.WindowHeight], p[kernel.WindowOutHeight] = p[kernel.WindowOutHeight], p[kernel.WindowHeight]
	p[kernel.WindowWidth], p[kernel.WindowOutWidth] = p[kernel.WindowOutWidth], p[kernel.WindowWidth]
	p[kernel.WindowPadding] = 2*square - p[kernel.WindowPadding]
	m.convolveTiles(c, out, m.timesTransformed(m.operand(transformed), transformed.strides[0], kernel.TransA))
	return out
}

// winogradFilterGradient differentiates the three steps of Winograd's convolution with respect to the filters.
func (m *Machine) winogradFilterGradient(c kernel.Command, x, gradient *Value) *Value {
	rows, columns := c.Window().Tiles()
	n, k := int(c.N), int(c.K)
	matrices := func(high, wide int) *Value {
		return m.Reshape(m.Empty(array.Float32, points, high*wide+matrixGap).Slice(1, 0, high*wide, 1), points, high, wide)
	}
	total := matrices(n, k)
	const side = kernel.WinogradTile * square
	tiling := [10]uint32{
		kernel.WindowHeight: c.Params[kernel.WindowOutHeight], kernel.WindowWidth: c.Params[kernel.WindowOutWidth],
		kernel.WindowOutHeight: uint32(rows), kernel.WindowOutWidth: uint32(columns),
		kernel.WindowKernel: side, kernel.WindowStride: side,
	}
	// Each part reads and writes the total, so a part should not be smaller than it.
	for at, count := range m.Parts(int(c.M), points*(n+k)*rows*columns, max(summedLen, 2*total.Len())) {
		tiles := count * rows * columns
		patches := matrices(k, tiles)
		input := kernel.Command{Op: kernel.WinogradInput, A: m.operand(x.Slice(0, at, count, 1)), Dst: m.operand(patches),
			M: uint32(count), N: c.K, L: uint32(tiles), Params: c.Params}
		input.Params[kernel.WinogradMatrixStride] = uint32(patches.strides[0])
		m.emit(input)
		products := m.MatMul(m.bases().tile, m.Unfold(gradient.Slice(0, at, count, 1), tiling), Epilogue{})
		m.MatMulInto(total, products.Move(0, 1), patches.Move(1, 2), Epilogue{Accumulate: at > 0})
	}
	return m.MatMul(m.Reshape(total, points, n*k).Move(0, 1), m.bases().filter, Epilogue{})
}
