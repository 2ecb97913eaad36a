package lazy

import (
	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/kernel"
)

// These are the axes of images and of filters.
const (
	channelAxis = 1
	heightAxis  = 2
	widthAxis   = 3
)

const (
	// maxFilterLen keeps each side of a filter within the 16 bits that a command has for it.
	maxFilterLen = 1<<16 - 1
	// maxPlaneFLOP limits the cost of one filter on one image, because the machine cannot split that into smaller
	// commands.
	maxPlaneFLOP = kernel.MaxFLOP / 16
)

// Correlate slides filters over images, without padding. The axes of both are their number, the channels, the height
// and the width. Both are F32, F64 or I64. The result has a channel for each filter.
func (t *Tensor) Correlate(filters *Tensor) *Tensor {
	in, window := t.Shape(), filters.Shape()
	height, width := in[heightAxis]-window[heightAxis]+1, in[widthAxis]-window[widthAxis]+1
	shape, depth := []int{in[0], window[0], height, width}, array.Count(window[channelAxis:])
	switch {
	case depth == 0:
		return t.graph.Zeros(t.dtype, shape...)
	case depth > maxFilterLen:
		axis := longestAxis(window, channelAxis)
		half, outputs := window[axis]/2, in[axis]-window[axis]+1
		first := t.Range(axis, 0, half+outputs-1).Correlate(filters.Range(axis, 0, half))
		return first.add(t.Range(axis, half, in[axis]).Correlate(filters.Range(axis, half, window[axis])))
	case 2*depth*height*width > maxPlaneFLOP || 2*depth*(height-1)*in[widthAxis] > maxPlaneFLOP:
		axis := longestAxis(shape, heightAxis)
		half := shape[axis] / 2
		first := t.Range(axis, 0, half+window[axis]-1).Correlate(filters)
		return Concat(axis, first, t.Range(axis, half, in[axis]).Correlate(filters))
	}
	work := array.Count(shape) * (1 + 2*depth/flopPerElement)
	return t.graph.computeHeavy(t.dtype, shape, work, func(g *Graph, in []*value) *value {
		if in[0].dtype() == kernel.F32 {
			return g.convolve(shape, in[0], in[1])
		}
		out := g.empty(in[0].dtype(), shape)
		g.correlate(out, g.packed(in[0]), g.packed(in[1]))
		return out
	}, t, filters)
}

// convolve is Correlate for F32, whose kernel conv2d is tuned for every device.
func (g *Graph) convolve(shape []int, images, filters *value) *value {
	in, window := images.shape, filters.shape
	c := kernel.Command{Op: kernel.Conv2D, M: uint32(in[0]), N: uint32(window[0]), K: uint32(in[channelAxis])}
	c.Params = [10]uint32{
		kernel.WindowHeight: uint32(in[heightAxis]), kernel.WindowWidth: uint32(in[widthAxis]),
		kernel.WindowOutHeight: uint32(shape[heightAxis]), kernel.WindowOutWidth: uint32(shape[widthAxis]),
		kernel.WindowKernel: uint32(window[heightAxis] | window[widthAxis]<<16), kernel.WindowStride: 1 | 1<<16,
	}
	return g.fromMachine(g.machine.Conv2D(c, shape, images.forMachine(), filters.forMachine(), nil))
}

// correlate queues array_correlate for packed values. It divides the images or the filters if they cost too much for
// one command.
func (g *Graph) correlate(out, images, filters *value) {
	in, window := images.shape, filters.shape
	c := kernel.Command{
		Op: kernel.ArrayCorrelate, Dst: out.operand(), A: images.operand(), B: filters.operand(),
		M: uint32(in[0]), N: uint32(window[0]), K: uint32(in[channelAxis]),
		Params: [10]uint32{
			kernel.CorrelateHeight: uint32(in[heightAxis]), kernel.CorrelateWidth: uint32(in[widthAxis]),
			kernel.CorrelateFilterHeight: uint32(window[heightAxis]), kernel.CorrelateFilterWidth: uint32(window[widthAxis]),
		},
	}
	cost := g.checker.Cost(&c)
	halves := func(n int) []Stride { return []Stride{{0, n / 2, 1}, {n / 2, n - n/2, 1}} }
	switch {
	case cost.FLOP <= kernel.MaxFLOP || in[0]*window[0] == 1:
		g.machine.Queue(&c, cost)
	case in[0] > 1:
		for _, half := range halves(in[0]) {
			g.correlate(out.slice(0, half), images.slice(0, half), filters)
		}
	default:
		for _, half := range halves(window[0]) {
			g.correlate(out.slice(channelAxis, half), images, filters.slice(0, half))
		}
	}
}

// longestAxis returns the longest axis from the given one on.
func longestAxis(shape []int, from int) int {
	longest := from
	for axis := from; axis < len(shape); axis++ {
		if shape[axis] > shape[longest] {
			longest = axis
		}
	}
	return longest
}
