package machine

import (
	"slices"

	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/kernel"
)

const (
	// Smaller matrices would leave the tensor cores' tiles of 128 × 128 mostly empty.
	minIm2colFilters, minIm2colDepth, minIm2colPixels = 64, 64, 32
	// With fewer filters, copying windows that are larger than 1×1 would take longer than the direct convolution.
	minUnfoldedFilters = 128
)

// SuitsIm2col reports whether Im2col can run a Conv2D command, and should be faster than that kernel.
func (m *Machine) SuitsIm2col(c kernel.Command) bool {
	w := c.Window()
	depth, pixels := int(c.K)*w.Kernel[0]*w.Kernel[1], w.OutHigh*w.OutWide
	switch {
	case !m.TensorCores || c.L != 1 || c.M == 0,
		c.N < minIm2colFilters || depth < minIm2colDepth || pixels < minIm2colPixels,
		span(w, 0) > w.High || span(w, 1) > w.Wide, // The padding could be far larger than the image.
		depth > int(c.K) && c.N < minUnfoldedFilters:
		return false
	}
	return isPointwise(w) || depth*pixels <= m.TileLen()
}

// isPointwise reports whether an image is its own matrix of patches.
func isPointwise(w kernel.Window) bool { return w.Kernel == [2]int{1, 1} && w.Stride == [2]int{1, 1} }

// span returns the distance that a filter covers along the height (0) or the width (1).
func span(w kernel.Window, i int) int { return (w.Kernel[i]-1)*w.Dilation[i] + 1 }

// Im2col is like Conv2D for a command that SuitsIm2col. It multiplies the filters by a matrix with one column for each
// window of an image. The residual is nil or has the result's shape, and is added before the activation.
func (m *Machine) Im2col(c kernel.Command, shape []int, x, filters, bias, residual *Value) *Value {
	w, images, n := c.Window(), int(c.M), int(c.N)
	depth, pixels := filters.Len()/n, w.OutHigh*w.OutWide
	x, filters = m.Reshape(x, images, int(c.K), w.High, w.Wide), m.Matrix(m.Reshape(filters, n, depth))

	// Gemm has a bias for each column, but a filter is a row. The product is therefore added to the bias.
	matrices := []int{images, n, pixels}
	var terms []*Value
	if residual != nil {
		terms = append(terms, m.Reshape(residual, matrices...))
	}
	if bias != nil {
		terms = append(terms, m.Reshape(bias, n, 1).Expand(matrices))
	}
	var out *Value
	switch len(terms) {
	case 0:
		out = m.Empty(x.Type, matrices...)
	case 1:
		out = m.copyOnDevice(terms[0])
	default:
		out = m.strided(kernel.Plus, terms[0], terms[1])
	}

	part := images
	if !isPointwise(w) {
		part = m.TileLen() / (depth * pixels)
	}
	for at := 0; at < images; at += part {
		mark, count := m.Mark(), min(part, images-at)
		patches := m.Reshape(m.unfold(x.Slice(0, at, count, 1), w), count, depth, pixels)
		m.MatMulInto(out.Slice(0, at, count, 1), filters, patches,
			Epilogue{Accumulate: len(terms) > 0, Activation: c.Flags})
		m.Collect(mark)
	}
	return m.Reshape(out.As(x.Type), shape...)
}

// unfold turns images of shape [n, c, h, w] into their windows, of shape [n, c, kh, kw, h', w']. It copies one image
// axis at a time, because the binary kernel has only four axes.
func (m *Machine) unfold(x *Value, w kernel.Window) *Value {
	outputs := [2]int{w.OutHigh, w.OutWide}
	for i, out := range outputs {
		x = m.padZeros(x, 2+i, w.Pad[i], max(0, (out-1)*w.Stride[i]+span(w, i)-w.Pad[i]-x.Shape[2+i]))
	}
	for i, out := range outputs {
		axis := x.Rank() - 2 + i
		shape, strides := slices.Clone(x.Shape), slices.Clone(x.strides)
		shape[axis], strides[axis] = out, w.Stride[i]*x.strides[axis]
		x = x.view(slices.Insert(shape, 2+i, w.Kernel[i]), slices.Insert(strides, 2+i, w.Dilation[i]*x.strides[axis]), 0)
		if w.Kernel[i] > 1 {
			x = m.copyOnDevice(x)
		}
	}
	return x
}

// padZeros adds zeros at both ends of an axis. Unlike Concat with a scalar, it uploads nothing, so the command list
// stays whole.
func (m *Machine) padZeros(x *Value, axis, before, after int) *Value {
	if before+after == 0 {
		return x
	}
	shape, from := slices.Clone(x.Shape), m.operand(m.Dense(x))
	shape[axis] += before + after
	out, rows := m.Empty(x.Type, shape...), array.Count(shape[:axis])
	m.emit(kernel.Command{Op: kernel.Fill, Dst: m.operand(out), M: 1, N: uint32(out.Len())},
		kernel.Command{Op: kernel.Copy, Dst: m.operand(out.Slice(axis, before, x.Shape[axis], 1)), A: from,
			M: uint32(rows), N: uint32(x.Len() / rows), Params: [10]uint32{kernel.CopyLeadDst: uint32(out.Len() / rows)}})
	return out
}
