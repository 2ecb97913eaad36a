package ops

import (
	"math"
	"slices"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/kernel"
)

func imageOperators() []operator {
	return []operator{
		single("Conv", func(c *call) *value { return c.convolve(c.float(0), c.float(1), c.optional(2)) }),
		single("ConvTranspose", convTranspose), single("GridSample", gridSample),
		single("MaxPool", func(c *call) *value { return c.pool(kernel.ReduceMax) }),
		single("AveragePool", func(c *call) *value { return c.pool(kernel.ReduceMean) }),
	}
}

// A window describes how a filter slides along one spatial axis.
type window struct {
	in, out                int
	size, stride, dilation int
	before, after          int // padding
}

// unit is the window of an axis that a tensor does not have.
var unit = window{in: 1, out: 1, size: 1, stride: 1, dilation: 1}

// span returns the distance that the filter covers.
func (w window) span() int { return (w.size-1)*w.dilation + 1 }

// splitPadding divides automatic padding between the two ends.
func (w *window) splitPadding(total int, mode string) {
	w.before = total - total/2
	if mode == "SAME_UPPER" {
		w.before = total / 2
	}
	w.after = total - w.before
}

// attributeWindows returns the windows of a node without their output sizes, and its auto_pad mode.
func (c *call) attributeWindows(x *value, sizes []int) ([]window, string) {
	n := len(sizes)
	if n == 0 || x.Rank() != n+2 {
		abort.Errorf("a filter of size %v does not match shape %v", sizes, x.Shape)
	}
	strides, dilations, pads := c.perAxis("strides", n, 1), c.perAxis("dilations", n, 1), c.perAxis("pads", 2*n, 0)
	windows := make([]window, n)
	for i := range windows {
		w := window{x.Dim(2 + i), 0, sizes[i], strides[i], dilations[i], pads[i], pads[n+i]}
		if min(w.size, w.stride, w.dilation) < 1 || min(w.before, w.after) < 0 ||
			max(w.size, w.stride, w.dilation, w.before, w.after) > math.MaxUint16 {
			abort.Errorf("filter sizes, strides, dilations and pads must be positive and below 65536")
		}
		windows[i] = w
	}
	return windows, c.choice("auto_pad", "NOTSET", "VALID", "SAME_UPPER", "SAME_LOWER")
}

func (c *call) windows(x *value, sizes []int) []window {
	windows, mode := c.attributeWindows(x, sizes)
	for i := range windows {
		w := &windows[i]
		if mode == "SAME_UPPER" || mode == "SAME_LOWER" {
			w.splitPadding(max(0, (ceilDiv(w.in, w.stride)-1)*w.stride+w.span()-w.in), mode)
		}
		room := w.before + w.in + w.after - w.span()
		if room < 0 {
			abort.Errorf("a filter of size %v is larger than shape %v", sizes, x.Shape)
		}
		if w.out = room/w.stride + 1; c.flag("ceil_mode") && room%w.stride != 0 && w.out*w.stride < w.before+w.in {
			w.out++
		}
	}
	return windows
}

// windowParams encodes the last one or two windows for the conv2d and pool2d kernels.
func windowParams(windows []window) [10]uint32 {
	h, w := unit, windows[len(windows)-1]
	if len(windows) > 1 {
		h = windows[len(windows)-2]
	}
	pair := func(height, width int) uint32 { return uint32(height | width<<16) }
	return [10]uint32{
		kernel.WindowHeight: uint32(h.in), kernel.WindowWidth: uint32(w.in),
		kernel.WindowOutHeight: uint32(h.out), kernel.WindowOutWidth: uint32(w.out),
		kernel.WindowKernel: pair(h.size, w.size), kernel.WindowStride: pair(h.stride, w.stride),
		kernel.WindowPadding: pair(h.before, w.before), kernel.WindowDilation: pair(h.dilation, w.dilation),
	}
}

func outputShape(leading []int, windows []window) []int {
	return slices.Concat(leading, tabulate(len(windows), func(i int) int { return windows[i].out }))
}

// materialize writes the zero padding of one window into x.
func (c *call) materialize(x *value, axis int, w *window) *value {
	x = c.padAxis(x, axis, w.before, w.after, c.like(x, 0))
	w.in, w.before, w.after = x.Dim(axis), 0, 0
	return x
}

func (c *call) convolve(x, filters, bias *value) *value {
	x, windows := c.convInput(x, filters, bias)
	return c.slide(x, filters, bias, windows, c.Activation)
}

// convInput checks the operands of a convolution, and returns its input with the windows that slide over it.
func (c *call) convInput(x, filters, bias *value) (*value, []window) {
	groups := c.Int("group", 1)
	if filters.Dim(1)*groups != x.Dim(1) || bias != nil && bias.Len() != filters.Dim(0) {
		abort.Errorf("filters of shape %v in %d groups do not match shape %v or the bias",
			filters.Shape, groups, x.Shape)
	}
	windows := c.windows(x, filters.Shape[2:])
	for i, w := range windows { // The kernel rejects a window that lies in the padding entirely.
		if max(w.before, w.after) >= w.span() || i < len(windows)-2 {
			x = c.materialize(x, 2+i, &windows[i])
		}
	}
	return x, windows
}

// convCommand returns the command for a convolution over one or two axes, and the shape of its result.
func (c *call) convCommand(x, filters *value, windows []window, activation uint16) (kernel.Command, []int) {
	command := kernel.Command{Op: kernel.Conv2D, Flags: activation, Params: windowParams(windows),
		M: uint32(x.Dim(0)), N: uint32(filters.Dim(0)), K: uint32(x.Dim(1)), L: uint32(c.Int("group", 1))}
	return command, outputShape([]int{x.Dim(0), filters.Dim(0)}, windows)
}

// slide convolves over up to two axes with the kernel. A further axis becomes a sum over its filter positions.
func (c *call) slide(x, filters, bias *value, windows []window, activation uint16) *value {
	if len(windows) <= 2 {
		command, shape := c.convCommand(x, filters, windows, activation)
		// Winograd goes before the tensor cores, because it saves three quarters of the products and copies less.
		switch winograd := c.SuitsWinograd(command, filters); {
		case !winograd && c.convKernel(command) != 0 && command.M > 0:
			return c.activate(c.convolveInHalf(command, shape, x, filters, bias).Donate(), activation)
		case !winograd:
			return c.Conv2D(command, shape, x, filters, bias)
		case activation == kernel.FlagReLU:
			return c.Winograd(command, shape, x, filters, bias)
		}
		command.Flags = 0
		return c.activate(c.Winograd(command, shape, x, filters, bias).Donate(), activation)
	}
	w := windows[0]
	var total *value
	for i := range w.size {
		planes := x.Slice(2, i*w.dilation, w.out, w.stride).Move(2, 1)
		planes = c.Reshape(planes, append([]int{x.Dim(0) * w.out}, planes.Shape[2:]...)...)
		if i == 0 {
			total = c.slide(planes, filters.At(2, i), bias, windows[1:], 0)
		} else {
			total = c.add(total.Donate(), c.slide(planes, filters.At(2, i), nil, windows[1:], 0))
		}
	}
	total = c.activate(total.Donate(), activation)
	return c.Reshape(total, append([]int{x.Dim(0), w.out}, total.Shape[1:]...)...).Move(1, 2)
}

// convTranspose is the gradient of a convolution. It is computed without padding and then cropped.
func convTranspose(c *call) *value {
	x, filters, groups := c.float(0), c.float(1), c.Int("group", 1)
	windows, mode := c.attributeWindows(x, filters.Shape[2:])
	if len(windows) > 2 || filters.Dim(0) != x.Dim(1) {
		abort.Errorf("filters of shape %v are not supported for shape %v", filters.Shape, x.Shape)
	}
	shape, full := []int{x.Dim(0), filters.Dim(1) * groups}, slices.Clone(windows)
	for i, w := range windows {
		full[i].in, full[i].out, full[i].before = (w.in-1)*w.stride+w.span(), w.in, 0
		shape = append(shape, full[i].in)
	}
	y := c.Conv2D(kernel.Command{Op: kernel.Conv2DBackData, M: uint32(x.Dim(0)), N: uint32(x.Dim(1)),
		K: uint32(shape[1]), L: uint32(groups), Params: windowParams(full)}, shape, x, filters, nil)
	extra, wanted := c.perAxis("output_padding", len(windows), 0), c.Attribute("output_shape").Ints
	for i, w := range windows {
		if len(wanted) > 0 {
			excess := full[i].in + extra[i] - wanted[len(wanted)-len(windows)+i]
			w.splitPadding(max(excess, 0), mode)
			w.after += min(excess, 0)
		} else if mode == "SAME_UPPER" || mode == "SAME_LOWER" {
			w.splitPadding(full[i].in+extra[i]-w.in*w.stride, mode)
		}
		y = c.padAxis(y, 2+i, -w.before, extra[i]-w.after, c.like(y, 0))
	}
	if bias := c.optional(2); bias != nil {
		y = c.add(y, c.along(bias, y, 1))
	}
	return y
}

func (c *call) pool(f kernel.Function) *value {
	x := c.in(0)
	windows := c.windows(x, c.Attribute("kernel_shape").Ints)
	for i := range windows {
		if c.flag("count_include_pad") {
			x = c.materialize(x, 2+i, &windows[i])
		}
	}
	// The kernel pools the last two axes. Pooling is separable, so each further axis gets a pass of its own.
	last := func(x *value, windows []window) *value {
		leading := x.Shape[:x.Rank()-len(windows)]
		command := kernel.Command{Op: kernel.Pool2D, M: uint32(array.Count(leading)), Params: windowParams(windows)}
		command.Params[kernel.PoolFunction] = f
		return c.Launch(command, outputShape(leading, windows), x)
	}
	further := max(len(windows)-2, 0)
	x = last(x, windows[further:])
	for i := range further {
		x = last(x.Move(2+i, -1), windows[i:i+1]).Move(-1, 2+i)
	}
	return x
}
