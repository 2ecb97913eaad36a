package lazy

import (
	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/internal/runner/machine"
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
// and the width. The result has a channel for each filter.
func (t *Tensor) Correlate(filters *Tensor) *Tensor {
	in, window := t.Shape(), filters.Shape()
	height, width := in[heightAxis]-window[heightAxis]+1, in[widthAxis]-window[widthAxis]+1
	shape, depth := []int{in[0], window[0], height, width}, array.Count(window[channelAxis:])
	switch {
	case depth == 0:
		return t.graph.Full(0, shape...)
	case depth > maxFilterLen:
		axis := longestAxis(window, channelAxis)
		half, outputs := window[axis]/2, in[axis]-window[axis]+1
		first := t.Range(axis, 0, half+outputs-1).Correlate(filters.Range(axis, 0, half))
		return first.Add(t.Range(axis, half, in[axis]).Correlate(filters.Range(axis, half, window[axis])))
	case 2*depth*height*width > maxPlaneFLOP:
		axis := longestAxis(shape, heightAxis)
		half := shape[axis] / 2
		first := t.Range(axis, 0, half+window[axis]-1).Correlate(filters)
		return Concat(axis, first, t.Range(axis, half, in[axis]).Correlate(filters))
	}
	c := kernel.Command{Op: kernel.Conv2D, M: uint32(in[0]), N: uint32(window[0]), K: uint32(in[channelAxis])}
	c.Params = [10]uint32{
		kernel.WindowHeight: uint32(in[heightAxis]), kernel.WindowWidth: uint32(in[widthAxis]),
		kernel.WindowOutHeight: uint32(height), kernel.WindowOutWidth: uint32(width),
		kernel.WindowKernel: uint32(window[heightAxis] | window[widthAxis]<<16), kernel.WindowStride: 1 | 1<<16,
	}
	compute := func(m *machine.Machine, in []*machine.Value) *machine.Value {
		return m.Conv2D(c, shape, in[0], in[1], nil)
	}
	work := array.Count(shape) * (1 + 2*depth/flopPerElement)
	return t.graph.computeHeavy(shape, work, compute, t, filters)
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
