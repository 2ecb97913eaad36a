package ops

import (
	"cmp"
	"math"
	"slices"

	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/internal/runner/proto"
	"idlemesh/gpu/kernel"
)

// atenLayerOperators returns PyTorch's operators for matrix products, softmax, layer norm and batch norm.
func atenLayerOperators() []operator {
	product := func(c *call) *value { return c.affine(c.self(), c.arg("mat2"), nil, 1) }
	return append(softmaxOperators(), []operator{
		single("mm", product), single("bmm", product), single("addmm", addProduct),
		{"native_layer_norm", func(c *call) []*value {
			x := c.arg("input")
			return layerNorm(c.withEpsilon([]*value{x, c.optionalArg("weight"), c.optionalArg("bias")},
				intsAttribute("axis", -len(c.ints("normalized_shape")))))
		}},
		{"native_layer_norm_backward", layerNormBackward},
		{"_native_batch_norm_legit_functional", batchNormTraining}, {"native_batch_norm_backward", batchNormBackward},
		single("_native_batch_norm_legit_no_training", func(c *call) *value {
			mean := c.arg("running_mean")
			return batchNorm(c.withEpsilon([]*value{
				c.arg("input"), cmp.Or(c.optionalArg("weight"), c.Literal(1).Expand(mean.Shape)),
				cmp.Or(c.optionalArg("bias"), c.Literal(0).Expand(mean.Shape)), mean, c.arg("running_var"),
			}))
		}),
	}...)
}

// addProduct adds a product to a bias, or in place to a matrix of the product's shape.
func addProduct(c *call) *value {
	a, b, alpha := c.arg("mat1"), c.arg("mat2"), float32(c.scalarArg("alpha", 1))
	beta := c.scalarArg("beta", 1)
	if beta == 0 {
		return c.affine(a, b, nil, alpha)
	}
	sum := c.scale(c.self(), beta)
	if a.Rank() != 2 || b.Rank() != 2 || a.Dim(1) != b.Dim(0) || !slices.Equal(sum.Shape, []int{a.Dim(0), b.Dim(1)}) ||
		!a.Type.IsFloat() || a.Len() == 0 || alpha == 0 {
		return c.affine(a, b, sum, alpha)
	}
	if !sum.SharesMemory(a) && !sum.SharesMemory(b) {
		sum = sum.Donate()
	}
	sum = c.Writable(sum)
	a, e := c.layerProduct(a, b, alpha)
	e.Accumulate = true
	c.MatMulInto(sum, a, b, e)
	return sum
}

func softmaxOperators() []operator {
	softmax := func(name string, op kernel.Op) operator {
		return single(name, func(c *call) *value {
			x := c.operand("self")
			if x.Axis(c.dim()) == x.Rank()-1 {
				return c.Softmax(op, x.Donate())
			}
			return c.Softmax(op, x.Move(c.dim(), -1)).Move(-1, c.dim())
		})
	}
	return alongAxis(softmax("_softmax", kernel.Softmax), softmax("_log_softmax", kernel.LogSoftmax),
		single("_safe_softmax", safeSoftmax),
		single("_softmax_backward_data", func(c *call) *value {
			return c.alongDim(kernel.SoftmaxBack, c.arg("output").Donate(), c.arg("grad_output").Move(c.dim(), -1))
		}))
}

// rowFactor returns the factor of a row of the softmax kernel, given its largest input. It is zero for a row that is
// masked out entirely, NaN for one that has overflowed, and otherwise one.
func rowFactor(largest kernel.Expr) kernel.Expr {
	isMasked := largest.Combine(kernel.Equal, number(math.Inf(-1)))
	return isMasked.Select(number(0), largest.Sub(largest).Add(number(1)))
}

func safeSoftmax(c *call) *value {
	x := c.operand("self")
	factor := c.Express(rowFactor(x0), c.max(x, 1<<x.Axis(c.dim())).Donate())
	return c.Express(x0.Mul(x1), c.alongDim(kernel.Softmax, x.Donate()).Donate(), factor)
}

// alongDim runs a kernel over the axis in the attribute dim. Other operands have that axis last.
func (c *call) alongDim(op kernel.Op, x *value, others ...*value) *value {
	if x.Axis(c.dim()) == x.Rank()-1 {
		return c.rowwise(kernel.Command{Op: op}, x, others...)
	}
	return c.rowwise(kernel.Command{Op: op}, x.Move(c.dim(), -1), others...).Move(-1, c.dim())
}

func (c *call) withEpsilon(inputs []*value, attributes ...proto.Attribute) *call {
	epsilon := proto.Attribute{Name: "epsilon", Floats: c.Attribute("eps").Floats}
	return c.withAttributes(inputs, append(attributes, epsilon)...)
}

// layerNormBackward takes the forward node's eps in place of its statistics, because the kernel computes them again.
func layerNormBackward(c *call) []*value {
	x, shape := c.arg("input"), c.ints("normalized_shape")
	n := array.Count(shape)
	rows := x.Len() / n
	all := c.Launch(kernel.Command{Op: kernel.LayerNormBack, M: uint32(rows), N: uint32(n),
		Params: [10]uint32{kernel.NormEpsilon: math.Float32bits(c.Float("eps", 1e-5))}}, []int{rows + 2, n},
		x, c.optionalArg("weight"), c.arg("grad_out"))
	// The parameters' gradients are copied, since they would keep the whole block alive until the update.
	gradWeight := c.Reshape(c.Concat(0, all.At(0, rows)), shape...)
	gradBias := c.Reshape(c.Concat(0, all.At(0, rows+1)), shape...)
	return []*value{c.Truncate(all, x.Shape...), gradWeight, gradBias}
}
