package ops

import (
	"slices"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/internal/runner/proto"
	"idlemesh/gpu/kernel"
)

func atenImageOperators() []operator {
	return []operator{
		single("convolution", atenConvolution),
		{"convolution_backward", convolutionBackward},
		pooler("max_pool2d_with_indices", func(_, pool *call) *value { return pool.pool(kernel.ReduceMax) }),
		pooler("max_pool2d_with_indices_backward", maxPoolBackward),
		pooler("avg_pool2d", func(_, pool *call) *value { return pool.pool(kernel.ReduceMean) }),
		pooler("avg_pool2d_backward", averagePoolBackward),
		single("upsample_nearest2d", upsampleNearest),
		single("upsample_nearest2d_backward", func(c *call) *value {
			x, shape := c.arg("grad_output"), c.resultShape()
			for axis := 2; axis < 4; axis++ {
				x = c.SumRows(x.Move(axis, 0), c.nearest(axis, shape[axis], x.Dim(axis)), shape[axis]).Move(0, axis)
			}
			return x
		}),
	}
}

// upsampleNearest copies only once if each pixel is repeated equally often.
func upsampleNearest(c *call) *value {
	x, shape := c.self(), c.resultShape()
	rows, columns := c.nearest(2, x.Dim(2), shape[2]), c.nearest(3, x.Dim(3), shape[3])
	high, wide := c.repetitions(rows, x.Dim(2)), c.repetitions(columns, x.Dim(3))
	if high == 0 || wide == 0 {
		return c.Gather(c.Gather(x, 2, rows), 3, columns)
	}
	repeated := x.Unsqueeze(4).Unsqueeze(3).Expand([]int{shape[0], shape[1], x.Dim(2), high, x.Dim(3), wide})
	return c.Reshape(repeated, shape...)
}

// repetitions returns how often sources lists each of n positions in turn, or zero if it does something else.
func (c *call) repetitions(sources *value, n int) int {
	list := c.Ints(sources)
	count := len(list) / max(n, 1)
	if count == 0 || !slices.Equal(list, tabulate(count*n, func(i int) int { return i / count })) {
		return 0
	}
	return count
}

// nearest returns the source of each position of an upsampled axis, with PyTorch's rounding.
func (c *call) nearest(axis, from, to int) *value {
	step := float32(from) / float32(to)
	if factor := c.Float([]string{"scales_h", "scales_w"}[axis-2], 0); factor > 0 {
		step = float32(1 / float64(factor))
	}
	return c.Static(array.Ints(tabulate(to, func(i int) int { return min(int(float32(i)*step), from-1) })...))
}

// spatial returns an attribute with a number for each of n axes. PyTorch lets one number stand for all.
func (c *call) spatial(name string, n, fallback int) []int {
	if list := c.ints(name); len(list) > 1 {
		return list
	}
	return slices.Repeat([]int{c.Int(name, fallback)}, n)
}

// sliding returns the attributes that ONNX's convolutions and pools share.
func (c *call) sliding(strides []int) []proto.Attribute {
	n := len(strides)
	return []proto.Attribute{
		intsAttribute("strides", strides...), intsAttribute("dilations", c.spatial("dilation", n, 1)...),
		intsAttribute("pads", slices.Repeat(c.spatial("padding", n, 0), 2)...),
	}
}

func (c *call) convolution(x, filters, bias *value) *call {
	n := filters.Rank() - 2
	return c.withAttributes([]*value{x, filters, bias}, append(c.sliding(c.spatial("stride", n, 1)),
		intsAttribute("group", c.Int("groups", 1)))...)
}

// With more than smallImage pixels, one image fills a matmul's tiles well enough.
const smallImage = 256

func atenConvolution(c *call) *value {
	x, filters, bias, shape := c.arg("input"), c.arg("weight"), c.optionalArg("bias"), c.resultShape()
	conv := c.convolution(x, filters, bias)
	var y *value
	if matrix := c.pointwiseFilters(x, filters); matrix != nil {
		y = c.mixChannels(matrix, x, kernel.GemmRotated)
	} else if c.flag("transposed") { // This is the gradient of a convolution whose input and output are exchanged.
		y = conv.inputGradient(shape, x, filters)
	} else {
		x, windows := conv.convInput(x, filters, bias)
		command, _ := conv.convCommand(x, filters, windows, 0)
		if len(windows) > 2 || x.Dim(0) < 2 || array.Count(shape[2:]) > smallImage || c.SuitsWinograd(command, filters) ||
			c.convKernel(command) != 0 {
			return conv.slide(x, filters, bias, windows, 0)
		}
		y = c.ConvOfBatch(command, shape, c.Dense(x), filters, 0)
	}
	if bias != nil {
		y = c.Express(x0.Add(x1), y.Donate(), c.along(bias, y, 1))
	}
	return y
}

// forwardCommand returns the command of the convolution that maps an input of the given shape to out. Kernels refuse
// padding that is as wide as the filter, so the input grows by the returned margins instead.
func (c *call) forwardCommand(shape []int, out, filters *value) (command kernel.Command, margins []int) {
	if filters.Rank() > 4 {
		abort.Errorf("the gradient or the transpose of a convolution over more than two axes is not supported")
	}
	in := c.Literal(0).Expand(shape)
	windows, _ := c.attributeWindows(in, filters.Shape[2:])
	margins = make([]int, len(shape))
	for i := range windows {
		w := &windows[i]
		w.out = out.Dim(2 + i)
		if w.before >= w.span() {
			margins[2+i], w.in, w.before = w.before, w.in+2*w.before, 0
		}
	}
	command, _ = c.convCommand(in, filters, windows, 0)
	return command, margins
}

func (c *call) inputGradient(shape []int, gradient, filters *value) *value {
	command, margins := c.forwardCommand(shape, gradient, filters)
	padded := tabulate(len(shape), func(i int) int { return shape[i] + 2*margins[i] })
	x := c.InputGradient(command, padded, c.Dense(gradient), filters, c.convKernel(command))
	for axis, margin := range margins {
		x = x.Slice(axis, margin, shape[axis], 1)
	}
	return x
}

func (c *call) filterGradient(x, gradient, filters *value) *value {
	command, margins := c.forwardCommand(x.Shape, gradient, filters)
	for axis, margin := range margins {
		x = c.padAxis(x, axis, margin, margin, c.Literal(0))
	}
	return c.FilterGradient(command, filters.Shape, c.Dense(x), c.Dense(gradient), c.convKernel(command))
}

func convolutionBackward(c *call) []*value {
	gradient, x, filters := c.Dense(c.arg("grad_output")), c.arg("input"), c.arg("weight")
	conv, transposed, results := c.convolution(x, filters, nil), c.flag("transposed"), make([]*value, 3)
	if c.wants(0) {
		results[0] = c.gradientOfImages(conv, gradient)
	}
	switch {
	case !c.wants(1):
	case c.pointwiseFilters(x, filters) != nil:
		results[1] = c.pointwiseFilterGradient(x, gradient, filters)
	case transposed:
		results[1] = conv.filterGradient(gradient, x, filters)
	default:
		results[1] = conv.filterGradient(x, gradient, filters)
	}
	if c.wants(2) {
		results[2] = c.channelSum(kernel.ReduceSum, c.planes(gradient)).At(1, 0)
	}
	return results
}

// gradientOfImages returns the gradient of the input of conv, which is the forward pass of this node.
func (c *call) gradientOfImages(conv *call, gradient *value) *value {
	x, filters := conv.in(0), conv.in(1)
	if matrix := c.pointwiseFilters(x, filters); matrix != nil {
		return c.mixChannels(matrix.Move(0, 1), gradient, kernel.GemmRotated)
	}
	if !c.flag("transposed") {
		return conv.inputGradient(x.Shape, gradient, filters)
	}
	result := conv.convolve(gradient, filters, nil)
	for axis, n := range x.Shape { // Output padding can make room for further windows.
		result = result.Slice(axis, 0, n, 1)
	}
	return result
}

// pooler makes an operator from a function that also gets the call of ONNX's pool, whose input always has a batch axis.
func pooler(name string, run func(c, pool *call) *value) operator {
	return single(name, func(c *call) *value { return c.Reshape(run(c, c.pooling()), c.resultShape()...) })
}

func (c *call) pooling() *call {
	size := c.spatial("kernel_size", 2, 1)
	strides := size
	if len(c.ints("stride")) > 0 {
		strides = c.spatial("stride", 2, 1)
	}
	padded := c.Int("count_include_pad", 0) * slices.Max(c.spatial("padding", 2, 0))
	if c.Int("divisor_override", 0) != 0 || padded > 0 && c.flag("ceil_mode") {
		abort.Errorf("divisor_override is not supported, nor is ceil_mode with counted padding")
	}
	x := c.self()
	if x.Rank() == 3 {
		x = x.Unsqueeze(0)
	}
	return c.withAttributes([]*value{x}, append(c.sliding(strides), intsAttribute("kernel_shape", size...),
		intsAttribute("ceil_mode", c.Int("ceil_mode", 0)), intsAttribute("count_include_pad", padded))...)
}

// poolGradient returns the gradient of a pool's input x. For a range of x's planes and their output gradient, spread
// returns the gradient of each position of each window.
func (c *call) poolGradient(x *value, windows []window, spread func(planes, gradient *value) *value) *value {
	n, taps, outputs := x.Dim(0)*x.Dim(1), windows[0].size*windows[1].size, windows[0].out*windows[1].out
	x = c.Reshape(c.Dense(x), 1, n, x.Dim(2), x.Dim(3))
	gradient, out := c.Reshape(c.arg("grad_output"), n, 1, outputs), c.Empty(x.Type, x.Shape...)
	for at, count := range c.Parts(n, taps*outputs, c.TileLen()) {
		columns := spread(x.Slice(1, at, count, 1), gradient.Slice(0, at, count, 1))
		c.FoldInto(out.Slice(1, at, count, 1), columns.Expand([]int{count, taps, outputs}), windowParams(windows))
	}
	return out
}

// maxPoolBackward gives the gradient to the first maximum of each window, which it finds again instead of taking
// indices.
func maxPoolBackward(c, pool *call) *value {
	x := pool.in(0)
	windows := pool.windows(x, pool.ints("kernel_shape"))
	params, taps := windowParams(windows), windows[0].size*windows[1].size
	// Earlier positions of a window have higher ranks, and those in the padding have rank 0.
	descending := c.Static(array.Ints(tabulate(taps, func(i int) int { return taps - i })...)).Unsqueeze(1)
	inside := c.Unfold(c.Express(x0, c.Literal(1)).Expand([]int{1, 1, x.Dim(2), x.Dim(3)}), params)
	ranks := c.Express(x0.Mul(x1), inside.Donate(), descending)
	return c.poolGradient(x, windows, func(planes, gradient *value) *value {
		pooled := pool.withAttributes([]*value{planes}, pool.Attributes...).pool(kernel.ReduceMax)
		largest := c.Reshape(pooled, gradient.Shape...)
		rankIfLargest := x0.Combine(kernel.Less, x1).Select(number(0), x2)
		candidates := c.Express(rankIfLargest, c.Unfold(planes, params).Donate(), largest, ranks)
		first := c.max(candidates, 1<<1)
		return c.Express(x0.Combine(kernel.Equal, x1).Select(x2, number(0)), candidates.Donate(), first, gradient)
	})
}

func averagePoolBackward(c, pool *call) *value {
	x := pool.in(0)
	windows := pool.windows(x, pool.ints("kernel_shape"))
	h, w := windows[0], windows[1]
	counted := func(s window, i int) int {
		if pool.flag("count_include_pad") {
			return s.size
		}
		return min(i*s.stride-s.before+s.size, s.in) - max(i*s.stride-s.before, 0)
	}
	counts := array.New(array.Float32, h.out, w.out)
	for i := range counts.F {
		counts.F[i] = float32(counted(h, i/w.out) * counted(w, i%w.out))
	}
	divisors := c.Reshape(c.Static(counts), counts.Len())
	return c.poolGradient(x, windows, func(_, gradient *value) *value { return c.div(gradient, divisors) })
}
