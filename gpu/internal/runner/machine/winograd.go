package machine

import (
	"strings"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/kernel"
)

const (
	points = kernel.WinogradPoints
	taps   = 3 * 3 // weights of a filter
	// With fewer channels, the transforms cost more than the multiplications that they save. With fewer tiles, reading
	// the transformed filters does, because they are four times as large as the original ones.
	minWinogradChannels, minWinogradTiles = 32, 16
	// maxWinogradBytes limits the transformed filters that a session keeps. Others are transformed at each use, which
	// gives the same bits.
	maxWinogradBytes = 128 << 20
	// matrixGap keeps the 36 matrices from being a power of two apart, which would map them to the same cache sets.
	matrixGap = 16
	// square encodes a height and a width of 1 in the Params of a window.
	square = 1 | 1<<16
)

// winogradState is what a machine knows about Winograd convolution.
type winogradState struct {
	probed, supported bool
	bytes             int // of transformed filters
	bases             *winogradBases
}

// SuitsWinograd reports whether Winograd can run a Conv2D command, and is faster than that kernel.
func (m *Machine) SuitsWinograd(c kernel.Command, filters *Value) bool {
	s := filters.store
	isWholeWeight := s.constant && filters.IsDense() && filters.Len() == s.len
	return hasWinogradShape(c, minWinogradTiles) && !m.folding && isWholeWeight && m.hasWinograd()
}

// hasWinogradShape reports whether a Conv2D command has a 3×3 window, enough channels, and the given number of tiles.
func hasWinogradShape(c kernel.Command, tiles int) bool {
	w, one := c.Window(), [2]int{1, 1}
	rows, columns := w.Tiles()
	return w.Kernel == [2]int{3, 3} && w.Stride == one && w.Dilation == one && c.L == 1 &&
		min(c.N, c.K) >= minWinogradChannels && min(w.OutHigh, w.OutWide) >= kernel.WinogradTile &&
		int(c.M)*rows*columns >= tiles
}

// hasWinograd reports whether the device has the Winograd kernels, which older nodes lack.
func (m *Machine) hasWinograd() bool {
	if !m.winograd.probed {
		b := m.newBuffer(4 * (1 + points)).buffer
		_, err := m.device.Submit([]kernel.Command{{
			Op: kernel.WinogradInput, M: 1, N: 1, L: 1, Dst: kernel.Operand{Buffer: b, Offset: 4}, A: kernel.Operand{Buffer: b},
			Params: [10]uint32{
				kernel.WindowHeight: 1, kernel.WindowWidth: 1, kernel.WindowOutHeight: 1, kernel.WindowOutWidth: 1,
				kernel.WindowKernel: 3 * square, kernel.WindowStride: square, kernel.WinogradMatrixStride: 1,
			},
		}})
		m.freeBuffer(b)
		if err != nil && !strings.Contains(err.Error(), "no kernel has number") {
			abort.On(err)
		}
		m.winograd.probed, m.winograd.supported = true, err == nil
	}
	return m.winograd.supported
}

// Winograd is like Conv2D for a command that SuitsWinograd, with no activation or ReLU.
func (m *Machine) Winograd(c kernel.Command, shape []int, x, filters, bias *Value) *Value {
	m.bind(&c, []*Value{x, nil, bias})
	out, s := m.Empty(x.Type, shape...), filters.store
	if s.transformed != 0 || m.winograd.bytes+transformedBytes(s) <= maxWinogradBytes {
		m.convolveTiles(c, out, m.timesTransformed(m.transformFilters(filters), int(c.N*c.K), 0))
	} else {
		m.convolveTiles(c, out, func(matmul kernel.Command) { m.timesFilters(matmul, filters) })
	}
	return out
}

func transformedBytes(filters *storage) int { return 4 * points * (filters.len / taps) }

// timesTransformed returns a function that completes a matmul with transformed filters, whose matrices are stride
// elements apart, and emits it.
func (m *Machine) timesTransformed(filters kernel.Operand, stride int, flags uint16) func(kernel.Command) {
	return func(matmul kernel.Command) {
		matmul.A, matmul.Flags = filters, flags
		matmul.Params[kernel.GemmBatchA] = uint32(stride)
		m.emit(matmul)
	}
}

// timesFilters completes a matmul with filters that it transforms a few at a time, so that they stay in the cache.
func (m *Machine) timesFilters(matmul kernel.Command, filters *Value) {
	const tilesAtATime = 4
	channels, products := int(matmul.K), matmul.Dst
	weights := m.Reshape(filters, int(matmul.M)*channels, taps)
	for at, count := range m.Parts(int(matmul.M), points*channels, tilesAtATime*m.TileLen()) {
		transformed := m.transform(m.bases().filter, weights.Slice(0, at*channels, count*channels, 1))
		matmul.M = uint32(count)
		matmul.Dst.Offset = products.Offset + 4*uint64(at)*uint64(matmul.N)
		m.timesTransformed(m.operand(transformed), transformed.strides[0], 0)(matmul)
	}
}

// transform returns the 36 points of each row of 9 weights as a column.
func (m *Machine) transform(basis, weights *Value) *Value {
	transformed := m.Empty(array.Float32, points, weights.Dim(0)+matrixGap).Slice(1, 0, weights.Dim(0), 1)
	m.MatMulInto(transformed, basis, weights.Move(0, 1), Epilogue{})
	return transformed
}

// convolveTiles computes a bound Conv2D command. It passes the matmul of each part of the tiles to multiply, without
// the first operand.
func (m *Machine) convolveTiles(c kernel.Command, out *Value, multiply func(kernel.Command)) {
	rows, columns := c.Window().Tiles()
	tiles := int(c.M) * rows * columns
	// The tiles are transformed in parts, which bounds the memory and the cost of a command.
	most := max(1, m.TileLen()/(points*int(max(c.N, c.K))*minWinogradTiles)) * minWinogradTiles
	part := min(tiles, max(most, 4*minWinogradTiles))
	inStride, outStride := c.K*uint32(part)+matrixGap, c.N*uint32(part)+matrixGap
	patches := m.operand(m.Empty(out.Type, points, int(inStride)))
	products := m.operand(m.Empty(out.Type, points, int(outStride)))
	for at := 0; at < tiles; at += part {
		n := uint32(min(part, tiles-at))
		input := kernel.Command{Op: kernel.WinogradInput, Dst: patches, A: c.A, M: c.M, N: c.K, L: n, Params: c.Params}
		output := kernel.Command{Op: kernel.WinogradOutput, Flags: c.Flags, Dst: m.operand(out), A: products, C: c.C,
			M: c.M, N: c.N, L: n, Params: c.Params}
		input.Params[kernel.WinogradFirstTile], input.Params[kernel.WinogradMatrixStride] = uint32(at), inStride
		output.Params[kernel.WinogradFirstTile], output.Params[kernel.WinogradMatrixStride] = uint32(at), outStride
		m.emit(input)
		multiply(kernel.Command{
			Op: kernel.Gemm, Dst: products, B: patches, M: c.N, N: n, K: c.K, L: points,
			Params: [10]uint32{kernel.GemmBatchB: inStride, kernel.GemmBatchDst: outStride},
		})
		m.emit(output)
	}
}

// transformFilters returns G·f·Gᵀ for each 3×3 filter f, as 36 matrices of filters by channels. Its commands bypass the
// trace, since they run only once.
func (m *Machine) transformFilters(filters *Value) kernel.Operand {
	s := filters.store
	if s.transformed != 0 {
		return kernel.Operand{Buffer: s.transformed}
	}
	source := s.block
	if s.isNarrow() || source.buffer == 0 && s.weight != nil {
		source = m.loadWeight(s.weight)
		defer m.freeBuffer(source.buffer)
	} else {
		source.buffer = m.operand(filters).Buffer
	}
	n, basis := s.len/taps, m.newBuffer(4*points*taps)
	defer m.freeBuffer(basis.buffer)
	m.upload(basis, filterBasis())
	dst := kernel.Operand{Buffer: m.newBuffer(4 * points * uint64(n)).buffer}
	m.submit(kernel.Command{Op: kernel.Gemm, Flags: kernel.TransB, Dst: dst, A: kernel.Operand{Buffer: basis.buffer},
		B: kernel.Operand{Buffer: source.buffer}, M: points, N: uint32(n), K: taps})
	s.transformed = dst.Buffer
	m.winograd.bytes += transformedBytes(s)
	return dst
}

// dropTransformed frees the result of transformFilters, if there is one.
func (m *Machine) dropTransformed(filters *storage) {
	if filters.transformed != 0 {
		m.freeBuffer(filters.transformed)
		filters.transformed = 0
		m.winograd.bytes -= transformedBytes(filters)
	}
}

// filterBasis returns the Kronecker product of G with itself, which maps the 9 weights of a filter to its 36 points.
func filterBasis() *array.Array {
	return kroneckerSquare([][]int{{6, 0, 0}, {-4, -4, -4}, {-4, 4, -4}, {1, 2, 4}, {1, -2, 4}, {0, 0, 24}}, 24)
}

// kroneckerSquare returns the Kronecker product of g/denominator with itself.
func kroneckerSquare(g [][]int, denominator int) *array.Array {
	high, wide := len(g), len(g[0])
	a := array.New(array.Float32, high*high, wide*wide)
	for i := range a.F {
		row, column := i/(wide*wide), i%(wide*wide)
		a.F[i] = float32(g[row/high][column/wide]*g[row%high][column%wide]) / float32(denominator*denominator)
	}
	return a
}
