package ops

import (
	"cmp"
	"slices"
	"strings"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/internal/runner/proto"
	"idlemesh/gpu/kernel"
)

// contribOperators returns the operators that onnxruntime's optimisers write.
func contribOperators() []operator {
	const conv = "auto_pad dilations group kernel_shape pads strides"
	return []operator{
		single("SimplifiedLayerNormalization", func(c *call) *value {
			return c.normalize(kernel.RMSNorm, c.float(0).Donate())
		}),
		contrib(single("Gelu", gelu), 1, ""),
		contrib(single("BiasGelu", func(c *call) *value { return c.GELU(c.plusInput(c.float(0), 1).Donate()) }), 2, ""),
		contrib(single("FastGelu", func(c *call) *value {
			return c.activate(c.plusInput(c.float(0), 1).Donate(), kernel.FlagGELU)
		}), 2, ""),
		contrib(single("QuickGelu", quickGELU), 1, "alpha"),
		contrib(operator{"SkipLayerNormalization", skipNorm(kernel.LayerNorm, 4)}, 5, "epsilon"),
		contrib(operator{"SkipSimplifiedLayerNormalization", skipNorm(kernel.RMSNorm, 3)}, 4, "epsilon"),
		contrib(operator{"EmbedLayerNormalization", embedNorm}, 9, "epsilon mask_index_type"),
		contrib(single("FusedMatMul", fusedMatMul), 2, "alpha transA transB transBatchA transBatchB"),
		contrib(single("FusedGemm", func(c *call) *value {
			return c.fusedActivation(gemm(c), c.Float("activation_alpha", 0), c.Float("activation_beta", 0))
		}), 3, "alpha beta transA transB activation activation_alpha activation_beta"),
		contrib(single("FusedConv", func(c *call) *value {
			p := slices.Concat(c.Attribute("activation_params").Floats, []float32{0, 0})
			return c.fusedActivation(c.plusInput(c.convolve(c.float(0), c.float(1), c.optional(2)).Donate(), 3), p[0], p[1])
		}), 4, conv+" activation activation_params"),
		contrib(single("MatMulIntegerToFloat", scaledIntegerMatMul), 7, ""),
		contrib(single("DynamicQuantizeMatMul", func(c *call) *value {
			scale, zero := c.quantization(c.float(0))
			return quantizedLinear(c.withAttributes(slices.Insert(slices.Clone(c.inputs), 1, scale, zero)))
		}), 5, ""),
		contrib(operator{"Attention", projectedAttention}, 6,
			"num_heads scale mask_filter_value unidirectional qkv_hidden_sizes"),
		contrib(operator{"MultiHeadAttention", multiHeadAttention}, 8, "num_heads scale mask_filter_value unidirectional"),
		contrib(single("RotaryEmbedding", contribRotaryEmbedding), 4, "num_heads rotary_embedding_dim interleaved"),
	}
}

// contrib moves an operator to the domain com.microsoft. Operators there gain inputs and attributes without a new
// version, so any but the listed ones are refused unless they are zero.
func contrib(o operator, inputs int, attributes string) operator {
	return operator{"com.microsoft." + o.name, func(c *call) []*value {
		for i := inputs; i < len(c.inputs); i++ {
			if c.inputs[i] != nil {
				abort.Errorf("input %d is not supported", i)
			}
		}
		for _, a := range c.Attributes {
			if !slices.Contains(strings.Fields(attributes), a.Name) && !slices.Equal(a.Ints, []int{0}) {
				abort.Errorf("attribute %s is not supported", a.Name)
			}
		}
		return o.run(c)
	}}
}

// plusInput adds an optional input to x.
func (c *call) plusInput(x *value, i int) *value {
	if c.optional(i) == nil {
		return x
	}
	return c.add(x, c.in(i))
}

func quickGELU(c *call) *value {
	x := c.float(0)
	return c.mul(c.apply(sigmoid, c.scale(x, float64(c.Float("alpha", 1.702)))).Donate(), x)
}

func (c *call) fusedActivation(x *value, p, q float32) *value {
	names := []string{"Relu", "Tanh", "Sigmoid", "LeakyRelu", "Clip", "HardSigmoid"}
	functions := []kernel.Function{
		kernel.Rectify, kernel.Tanh, kernel.Sigmoid, kernel.LeakyReLU, kernel.Clip, kernel.HardSigmoid,
	}
	if c.Text("activation", "") == "" {
		return x
	}
	return c.Unary(functions[slices.Index(names, c.choice("activation", names...))], x.Donate(), p, q)
}

// contribNorm normalises the last axis, with the domain's default for epsilon.
func (c *call) contribNorm(op kernel.Op, x, weight, bias *value) *value {
	epsilon := proto.Attribute{Name: "epsilon", Floats: []float32{c.Float("epsilon", 1e-12)}}
	return c.withAttributes([]*value{x, weight, bias}, epsilon).normalize(op, x)
}

// skipNorm makes a norm of the sum of inputs 0, 1 and bias, which is also output 3.
func skipNorm(op kernel.Op, bias int) func(c *call) []*value {
	return func(c *call) []*value {
		if c.wants(1) || c.wants(2) {
			abort.Errorf("the outputs for training are not supported")
		}
		var shift *value
		if op == kernel.LayerNorm {
			shift = c.optional(3)
		}
		total := c.plusInput(c.add(c.float(0), c.float(1)).Donate(), bias).Keep()
		return []*value{c.contribNorm(op, total, c.float(2), shift), nil, nil, total}
	}
}

func embedNorm(c *call) []*value {
	ids := c.in(0)
	positions := cmp.Or(c.optional(8), c.Static(array.Ints(sequence(ids.Dim(1))...)))
	total := c.add(c.Gather(c.float(2), 0, ids), c.Gather(c.float(3), 0, positions))
	if segments := c.optional(1); segments != nil {
		total = c.add(total.Donate(), c.Gather(c.float(4), 0, segments))
	}
	mask := cmp.Or(c.optional(7), c.Scalar(array.Int32, 0).Expand(ids.Shape))
	return []*value{c.contribNorm(kernel.LayerNorm, total, c.float(5), c.float(6)), c.sum(mask, 1<<1).At(1, 0), total}
}

func fusedMatMul(c *call) *value {
	operand := func(x *value, name string) *value {
		if c.flag("transBatch" + name) {
			x = x.Move(0, -2)
		}
		if c.flag("trans"+name) && x.Rank() > 1 {
			x = x.Move(-1, -2)
		}
		return x
	}
	return c.affine(operand(c.float(0), "A"), operand(c.float(1), "B"), nil, c.Float("alpha", 1))
}

// projectedAttention includes the linear layer that makes queries, keys and values. Its KV cache is one tensor.
func projectedAttention(c *call) []*value {
	all, heads := c.affine(c.float(0), c.float(1), c.optional(2), 1), c.Int("num_heads", 0)
	parts := splitAxis(all, 2, c.perAxis("qkv_hidden_sizes", 3, all.Dim(2)/3))
	a := multiHead{
		call: c, q: c.splitHeads(parts[0], heads), k: c.splitHeads(parts[1], heads), v: c.splitHeads(parts[2], heads),
	}
	if past := c.optional(4); past != nil {
		a.prepend(past.At(0, 0), past.At(0, 1))
	}
	results := []*value{a.attendWithPadding(c.optional(3), c.optional(5))}
	if c.wants(1) {
		results = append(results, c.Concat(0, a.k.Unsqueeze(0), a.v.Unsqueeze(0)))
	}
	return results
}

func multiHeadAttention(c *call) []*value {
	operand := func(i int) *value {
		x := c.float(i)
		if bias := c.optional(3); bias != nil && x.Rank() == 3 { // Keys and values with four axes already include theirs.
			x = c.add(x, bias.Slice(0, i*c.in(0).Dim(2), x.Dim(2), 1))
		}
		return c.splitHeads(x, c.Int("num_heads", 0))
	}
	a := multiHead{call: c, q: operand(0), k: operand(1), v: operand(2)}
	a.prepend(c.optional(6), c.optional(7))
	return []*value{a.attendWithPadding(c.optional(4), c.optional(5)), a.k, a.v}
}

// attendWithPadding takes an optional mask, which has a length for each sequence or a flag for each key, and a bias.
func (a *multiHead) attendWithPadding(mask, bias *value) *value {
	penalty := float64(a.Float("mask_filter_value", -10000))
	a.addBias(bias)
	switch {
	case mask == nil:
	case mask.Rank() == 1 && mask.Len() == a.q.Dim(0):
		a.maskBy(mask, 1, penalty, func(length, _, key int) bool { return key < length })
	case mask.Rank() == 2:
		a.mask(mask.Unsqueeze(1).Unsqueeze(1), penalty)
	case mask.Rank() == 3:
		a.mask(mask.Unsqueeze(1), penalty)
	default:
		abort.Errorf("a mask of shape %v is not supported", mask.Shape)
	}
	if a.flag("unidirectional") && a.q.Dim(2) > 1 {
		a.maskWindow(nil, -1, 0)
	}
	y, _ := a.attend(false)
	return a.joinHeads(y, 3)
}

func contribRotaryEmbedding(c *call) *value {
	x, positions, cos := c.float(0), c.in(1), c.float(2)
	if positions.Rank() < 2 { // A single number is the position of the first token.
		positions = c.add(c.Reshape(positions, 1, 1), c.Static(array.Ints(sequence(x.Dim(-2))...)))
	}
	return c.rotaryEmbedding(cmp.Or(c.Int("num_heads", 0), x.Dim(-1)/max(2*cos.Dim(1), 1)), cos, c.float(3), positions)
}
