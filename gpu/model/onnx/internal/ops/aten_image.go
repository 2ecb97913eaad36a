package ops

import (
	"math"
	"slices"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/onnx/internal/abort"
	"idlemesh/gpu/model/onnx/internal/array"
	"idlemesh/gpu/model/onnx/internal/proto"
)

func atenImageOperators() []operator {
	return []operator{
		single("convolution", func(c *call) *value {
			x, filters, bias := c.arg("input"), c.arg("weight"), c.optionalArg("bias")
			conv := c.convolution(x, filters, bias)
			if c.flag("transposed") {
				return convTranspose(conv)
			}
			return conv.convolve(x, filters, bias)
		}),
		{"convolution_backward", convolutionBackward},
		pooler("max_pool2d_with_indices", func(_, pool *call) *value { return pool.pool(kernel.MaxOf) }),
		pooler("max_pool2d_with_indices_backward", maxPoolBackward),
		pooler("avg_pool2d", func(_, pool *call) *value { return pool.pool(kernel.MeanOf) }),
		pooler("avg_pool2d_backward", averagePoolBackward),
		single("upsample_nearest2d", func(c *call) *value {
			x, shape := c.self(), c.resultShape()
			for axis := 2; axis < 4; axis++ {
				x = c.Gather(x, axis, c.nearest(axis, x.Dim(axis), shape[axis]))
			}
			return x
		}),
		single("upsample_nearest2d_backward", func(c *call) *value {
			x, shape := c.arg("grad_output"), c.resultShape()
			for axis := 2; axis < 4; axis++ {
				x = c.SumRows(x.Move(axis, 0), c.nearest(axis, shape[axis], x.Dim(axis)), shape[axis]).Move(0, axis)
			}
			return x
		}),
	}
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
		intsAttribute("group", c.Int("groups", 1)), intsAttribute("output_padding", c.spatial("output_padding", n, 0)...))...)
}

func convolutionBackward(c *call) []*value {
	gradient, x, filters := c.arg("grad_output"), c.arg("input"), c.arg("weight")
	if filters.Rank() > 4 {
		abort.Errorf("the gradient of a convolution over more than two axes is not supported")
	}
	// A transposed convolution is the gradient of one whose input and output are exchanged.
	conv, in, out := c.convolution(x, filters, nil), x, gradient
	if c.flag("transposed") {
		in, out = gradient, x
	}
	command, _ := conv.convCommand(in, filters, conv.windows(in, filters.Shape[2:]), 0)
	results := make([]*value, 3)
	if command.Op = kernel.Conv2DBackData; c.wants(0) && c.flag("transposed") {
		results[0] = conv.convolve(gradient, filters, nil)
	} else if c.wants(0) {
		results[0] = c.Conv2D(command, x.Shape, gradient, filters, nil)
	}
	if c.wants(1) {
		results[1] = c.filterGradient(command, in, out, filters)
	}
	if c.wants(2) {
		results[2] = c.Reshape(c.sum(gradient, axesFrom(gradient, 0)&^2), gradient.Dim(1))
	}
	return results
}

// filterGradient adds up the gradients for as many images at a time as the limit on a command's FLOP allows.
func (c *call) filterGradient(command kernel.Command, in, out, filters *value) (total *value) {
	in, out = c.Dense(in), c.Dense(out)
	images := in.Dim(0)
	most := max(1, kernel.MaxFLOP/4/(2*out.Len()/images)/(filters.Len()/filters.Dim(0)))
	for at := 0; at < images; at += most {
		n := min(most, images-at)
		command.Op, command.M = kernel.Conv2DBackFilter, uint32(n)
		part := c.Launch(command, filters.Shape, in.Slice(0, at, n, 1), out.Slice(0, at, n, 1))
		if total != nil {
			part = c.add(part.Donate(), total)
		}
		total = part
	}
	return total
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

// spread is the gradient of a pool. It takes planes [images·channels, n, h', w'], and adds each element to the positions of
// its window, weighted with the filter of its plane.
func (c *call) spread(planes, filters, x *value, windows []window) *value {
	command := kernel.Command{Op: kernel.Conv2DBackData, M: uint32(planes.Dim(0)), N: uint32(planes.Dim(1)), K: 1, L: 1,
		Params: windowParams(windows)}
	return c.Conv2D(command, x.Shape, planes, filters, nil)
}

// maxPoolBackward gives the gradient to the first maximum of each window, which it finds again instead of taking indices.
func maxPoolBackward(c, pool *call) *value {
	x := pool.in(0)
	largest, windows := pool.pool(kernel.MaxOf), pool.windows(x, pool.ints("kernel_shape"))
	padded, h, w := x, windows[0], windows[1]
	for i, s := range windows {
		after := (s.out-1)*s.stride + s.span() - s.before - s.in
		padded = c.padAxis(padded, 2+i, s.before, max(after, 0), c.Literal(float32(math.Inf(-1))))
	}
	n, left := h.size*w.size, c.arg("grad_output")
	planes, oneHot := make([]*value, n), array.New(array.Float32, n, 1, h.size, w.size)
	for i := range planes {
		candidates := padded.Slice(2, i/w.size*h.dilation, h.out, h.stride).Slice(3, i%w.size*w.dilation, w.out, w.stride)
		later := c.mul(c.real(c.greater(largest, candidates)).Donate(), left)
		planes[i], left = c.Reshape(c.sub(left, later), x.Dim(0)*x.Dim(1), 1, h.out, w.out), later
		oneHot.F[i*n+i] = 1
	}
	return c.spread(c.Concat(1, planes...), c.Static(oneHot), x, windows)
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
	planes := c.Reshape(c.div(c.arg("grad_output"), c.Static(counts)), x.Dim(0)*x.Dim(1), 1, h.out, w.out)
	return c.spread(planes, c.Literal(1).Expand([]int{1, 1, h.size, w.size}), x, windows)
}
