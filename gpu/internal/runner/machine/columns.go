package machine

import (
	"iter"

	"idlemesh/gpu/kernel"
)

// The functions in this file turn convolutions and their gradients into matmuls, with the im2col and col2im kernels.
// Each takes the Conv2D command of the forward pass, and dense tensors whose first two axes are images and channels.

// summedLen bounds the elements of the matrices of one part of a filter gradient. The parts decide the order of its
// sum, so unlike TileLen this is the same for every target.
const summedLen = 1 << 21

// Parts divides n items of the given length evenly into ranges of about limit elements, and yields the start and the
// count of each. Values that the loop's body creates last only for their iteration.
func (m *Machine) Parts(n, length, limit int) iter.Seq2[int, int] {
	return func(yield func(int, int) bool) {
		most := max(1, limit/max(length, 1))
		for i, parts := 0, (n+most-1)/most; i < parts; i++ {
			mark := m.Mark()
			more := yield(i*n/parts, (i+1)*n/parts-i*n/parts)
			m.Collect(mark)
			if !more {
				return
			}
		}
	}
}

// windowSizes returns the positions in a window, and the windows of an image.
func windowSizes(params [10]uint32) (taps, windows int) {
	w := (&kernel.Command{Params: params}).Window()
	return w.Kernel[0] * w.Kernel[1], w.OutHigh * w.OutWide
}

// Unfold returns the windows of images as a tensor of channels, positions in a window, and the windows of all images.
func (m *Machine) Unfold(images *Value, params [10]uint32) *Value {
	taps, windows := windowSizes(params)
	c := kernel.Command{Op: kernel.Im2col, M: uint32(images.Dim(0)), K: uint32(images.Dim(1)), Params: params}
	return m.Launch(c, []int{images.Dim(1), taps, images.Dim(0) * windows}, images)
}

// FoldInto is the gradient of Unfold. It writes to images, which is a dense slice of a tensor from Empty.
func (m *Machine) FoldInto(images, columns *Value, params [10]uint32) {
	m.emit(kernel.Command{Op: kernel.Col2im, A: m.operand(m.Dense(columns)), Dst: m.operand(images),
		M: uint32(images.Dim(0)), K: uint32(images.Dim(1)), Params: params})
}

// inGroups views v as one matrix for each group of a convolution, whose rows have the given length.
func (m *Machine) inGroups(c *kernel.Command, v *Value, length int) *Value {
	return m.Reshape(v, int(c.L), v.Len()/int(c.L)/length, length)
}

// byChannel returns matrices with a row for each channel, which holds the pixels of all images.
func (m *Machine) byChannel(c *kernel.Command, images *Value) *Value {
	return m.inGroups(c, images.Move(0, 1), images.Len()/images.Dim(1))
}

// ConvKernel returns the block-scaled kernel for the matmuls of a convolution that asks for 16 bits, or zero if float32
// is faster. The number of images does not matter.
func ConvKernel(c kernel.Command) kernel.Op {
	const (
		minUnfoldedFilters = 128     // With fewer, copying the windows would take longer than the direct convolution.
		maxUnfoldedLen     = 1 << 24 // limits the memory for the windows of one image
	)
	taps, windows := windowSizes(c.Params)
	filters, depth := int(c.N/c.L), int(c.K/c.L)*taps
	if min(filters, depth) < minHalfSide ||
		taps > 1 && (filters < minUnfoldedFilters || int(c.K)*taps*windows > maxUnfoldedLen) {
		return 0
	}
	return kernel.GemmHalf
}

// ConvOfBatch convolves without a bias, and in float32 has the bits of Conv2D. Its matmuls span several images, which
// is faster if they are small. They use the kernel scaled unless that is zero, as do those of the gradients.
func (m *Machine) ConvOfBatch(c kernel.Command, shape []int, x, filters *Value, scaled kernel.Op) *Value {
	taps, windows := windowSizes(c.Params)
	images, n := int(c.M), int(c.N)
	out, filters := m.Empty(x.Type, int(c.L), n/int(c.L), images*windows), m.inGroups(&c, filters, filters.Len()/n)
	if scaled != 0 {
		out = m.Reshape(out, int(c.L), images*windows, n/int(c.L)).Move(1, 2) // See ApplyFilters.
	}
	for at, count := range m.Parts(images, int(c.K)*taps*windows, max(summedLen, m.TileLen())) {
		columns := m.inGroups(&c, m.Unfold(x.Slice(0, at, count, 1), c.Params), count*windows)
		part := out.Slice(2, at*windows, count*windows, 1)
		if scaled == 0 {
			m.MatMulInto(part, filters, columns, Epilogue{})
		} else {
			m.MatMulInto(part.Move(1, 2), columns.Move(1, 2), filters.Move(1, 2), Epilogue{Scaled: scaled})
		}
	}
	if scaled != 0 {
		byGroup := m.Reshape(out.Move(1, 2), int(c.L), images, windows, n/int(c.L))
		return m.Reshape(m.Dense(byGroup.Transpose(1, 0, 3, 2)), shape...)
	}
	return m.Reshape(m.Dense(m.Reshape(out, n, images, windows).Move(0, 1)), shape...)
}

// InputGradient returns the gradient of a convolution's input, which has the given shape.
func (m *Machine) InputGradient(c kernel.Command, shape []int, gradient, filters *Value, scaled kernel.Op) *Value {
	if hasWinogradGradients(c) {
		return m.winogradInputGradient(c, shape, gradient, filters)
	}
	taps, windows := windowSizes(c.Params)
	out, transposed := m.Empty(gradient.Type, shape...), m.inGroups(&c, filters, filters.Len()/int(c.N)).Move(1, 2)
	for at, count := range m.Parts(int(c.M), int(c.K)*taps*windows, max(summedLen, m.TileLen())) {
		columns := m.ApplyFilters(transposed, m.byChannel(&c, gradient.Slice(0, at, count, 1)), scaled)
		m.FoldInto(out.Slice(0, at, count, 1), columns, c.Params)
	}
	return out
}

// FilterGradient returns the gradient of a convolution's filters, which have the given shape.
func (m *Machine) FilterGradient(c kernel.Command, shape []int, x, gradient *Value, scaled kernel.Op) *Value {
	if hasWinogradGradients(c) {
		return m.Reshape(m.winogradFilterGradient(c, x, gradient), shape...)
	}
	taps, windows := windowSizes(c.Params)
	out := m.Empty(x.Type, shape...)
	for at, count := range m.Parts(int(c.M), int(c.K)*taps*windows, summedLen) {
		columns := m.inGroups(&c, m.Unfold(x.Slice(0, at, count, 1), c.Params), count*windows)
		m.MatMulInto(m.inGroups(&c, out, out.Len()/int(c.N)), m.byChannel(&c, gradient.Slice(0, at, count, 1)),
			columns.Move(1, 2), Epilogue{Accumulate: at > 0, Scaled: scaled})
	}
	return out
}
