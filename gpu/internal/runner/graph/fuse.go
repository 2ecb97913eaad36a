package graph

import (
	"cmp"
	"math"
	"slices"

	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/internal/runner/proto"
	"idlemesh/gpu/kernel"
)

// These operators exist only as results of fusion.
const (
	// Attention computes softmax(((q·a) × (k·b))·c/d + mask) × v from the inputs q, k, v, mask, a, b, c and d, of
	// which the last five are optional. It has the attributes of its Softmax. With the attribute "safe", a row that is
	// masked out entirely gives zeros instead of NaN, as in PyTorch.
	Attention = "fused Attention"
	// Linear computes a × b + bias, where the bias is optional.
	Linear = "fused MatMul"
	// QuantizedLinear takes x, the scale and the zero point that quantize it to uint8, integer weights, their scale, their
	// optional zero point and an optional bias.
	QuantizedLinear = "fused MatMulInteger"
	// SiLU computes x·sigmoid(x).
	SiLU = "fused SiLU"
)

// A rule replaces the node whose output matches a pattern. Nodes that lose their readers are pruned afterwards.
type rule struct {
	match   pattern
	replace func() Node
}

// Fuse replaces the decomposed forms of attention, normalisation and activations, and moves biases and activations
// into the matmul or convolution before them. Shapes are unknown here, so each fused operator accepts every shape that
// the original nodes would. Subgraphs are left to the caller.
func (g *Graph) Fuse(vars int, c Constants) *Graph {
	m := &matcher{Constants: c, producer: make([]*Node, vars)}
	g = g.bypassIdentities(vars, c)
	// Epilogues come second, because they need the exact number of readers after the other fusions.
	patterns := slices.Concat(m.activations(), m.norms(), m.attention(), m.quantized())
	for _, rules := range [][]rule{patterns, m.epilogues()} {
		g, m.uses = g.Prune(vars)
		for i, n := range g.Nodes {
			if n.Out[0] == 0 {
				continue
			}
			m.producer[n.Out[0]] = n
			if r := slices.IndexFunc(rules, func(r rule) bool { return r.match(n.Out[0]) }); r >= 0 {
				fused := rules[r].replace()
				fused.Name, fused.Out = n.Name, n.Out
				g.Nodes[i], m.producer[n.Out[0]] = &fused, &fused
			}
		}
	}
	return g
}

func (m *matcher) activations() []rule {
	var x Var
	one, half := m.number(1), m.number(0.5)
	erf := m.op("Erf", either(m.op("Div", bind(&x), m.number(math.Sqrt2)),
		m.op("Mul", bind(&x), m.number(1/math.Sqrt2))))
	cube := either(m.op("Pow", bind(&x), m.number(3)), m.op("Mul", m.op("Mul", bind(&x), same(&x)), same(&x)))
	tanh := m.op("Tanh", m.op("Mul", m.op("Add", m.op("Mul", cube, m.number(0.044715)), same(&x)),
		m.number(math.Sqrt(2/math.Pi))))
	approximate := []proto.Attribute{{Name: "approximate", Strings: []string{"tanh"}}}
	return []rule{
		{m.product(m.op("Add", erf, one), same(&x), half), func() Node { return Node{Op: "Gelu", In: []Var{x}} }},
		{m.product(m.op("Add", tanh, one), same(&x), half), func() Node {
			return Node{Op: "Gelu", In: []Var{x}, Attributes: approximate}
		}},
		{m.op("Mul", m.op("Sigmoid", bind(&x)), same(&x)), func() Node { return Node{Op: SiLU, In: []Var{x}} }},
	}
}

// rowMean matches the mean over the last axis of a value that matches p.
func (m *matcher) rowMean(p pattern) pattern {
	return both(m.op("ReduceMean", p), func(v Var) bool {
		n := m.producer[v]
		axis, ok := m.Scalar(n.Input(1))
		return n.Int("keepdims", 1) == 1 && (ok && axis == -1 || slices.Equal(n.Attribute("axes").Ints, []int{-1}))
	})
}

func (m *matcher) norms() []rule {
	var x, centred, epsilon, weight Var
	var norm *Node
	isScalar := func(v Var) bool { _, ok := m.Scalar(v); return ok }
	square := either(m.op("Pow", bind(&x), m.number(2)), m.op("Mul", bind(&x), same(&x)))
	rms := m.op("Sqrt", m.op("Add", m.rowMean(square), both(isScalar, bind(&epsilon))))
	rmsNorm := either(both(m.op("Div", bind(&centred), rms), m.op("Div", same(&x))),
		m.op("Mul", either(m.op("Reciprocal", rms), m.op("Div", m.number(1), rms)), same(&x)))
	isCentred := m.op("Sub", bind(&centred), m.rowMean(same(&centred)))
	// A norm over the last axis absorbs a vector that is applied next, as its weight or its bias.
	withInputs := func(count int) pattern {
		return m.once(m.node(&norm, func(Var) bool {
			return len(norm.In) == count && len(norm.Out) == 1 && norm.Int("axis", -1) == -1 &&
				(norm.Op == "LayerNormalization" || norm.Op == "RMSNormalization" && count == 1)
		}))
	}
	vector := both(m.isVector, bind(&weight))
	return []rule{
		{rmsNorm, func() Node {
			e, _ := m.Scalar(epsilon)
			attributes := []proto.Attribute{{Name: "epsilon", Floats: []float32{float32(e)}}}
			if isCentred(x) {
				return Node{Op: "LayerNormalization", In: []Var{centred}, Attributes: attributes}
			}
			return Node{Op: "RMSNormalization", In: []Var{x}, Attributes: attributes}
		}},
		{either(m.op("Mul", withInputs(1), vector), m.op("Add", withInputs(2), vector)), func() Node {
			return Node{Op: norm.Op, In: append(slices.Clone(norm.In), weight), Attributes: norm.Attributes}
		}},
	}
}

func (m *matcher) attention() []rule {
	var q, k, v, p, mask, qScale, kScale, scale, divisor Var
	var softmax *Node
	apply := func(op string, p pattern, operand *Var) pattern {
		return optional(operand, m.once(m.op(op, p, bind(operand))), p)
	}
	scores := m.once(m.op("MatMul", apply("Mul", bind(&q), &qScale), apply("Mul", bind(&k), &kScale)))
	masked := apply("Add", apply("Div", apply("Mul", scores, &scale), &divisor), &mask)
	weights := m.node(&softmax, m.op("Softmax", masked))
	safe := m.op("Where", m.op("IsNaN", both(weights, bind(&p))), m.number(0), same(&p))
	replace := func(extra ...proto.Attribute) func() Node {
		return func() Node {
			return Node{Op: Attention, In: []Var{q, k, v, mask, qScale, kScale, scale, divisor},
				Attributes: slices.Concat(softmax.Attributes, extra)}
		}
	}
	return []rule{
		{m.op("MatMul", m.once(weights), bind(&v)), replace()},
		{m.op("MatMul", m.once(safe), bind(&v)), replace(proto.Attribute{Name: "safe", Ints: []int{1}})},
	}
}

// quantized recognises the layers that onnxruntime's dynamic quantization writes.
func (m *matcher) quantized() []rule {
	var scale, bias Var
	var quantize, product, layer *Node
	output := func(i int) pattern {
		return func(v Var) bool { return v != 0 && len(quantize.Out) == 3 && quantize.Out[i] == v }
	}
	input := m.node(&quantize, m.op("DynamicQuantizeLinear"))
	integers := m.node(&product, m.op("MatMulInteger", input, bind(new(Var)), output(2)))
	toFloat := func(v Var) bool { return array.Type(m.producer[v].Int("to", 0)) == array.Float32 }
	floats := both(m.once(m.op("Cast", m.once(integers))), toFloat)
	lacksBias := func(Var) bool { return layer.Op == QuantizedLinear && layer.Input(6) == 0 }
	return []rule{
		{m.op("Mul", floats, m.op("Mul", output(1), bind(&scale))), func() Node {
			return Node{Op: QuantizedLinear,
				In: []Var{quantize.Input(0), quantize.Out[1], quantize.Out[2], product.In[1], scale, product.Input(3)}}
		}},
		{m.op("Add", m.once(m.node(&layer, lacksBias)), both(m.isVector, bind(&bias))), func() Node {
			return Node{Op: QuantizedLinear, In: append(slices.Clone(layer.In), bias)}
		}},
	}
}

func (m *matcher) epilogues() []rule {
	var bias Var
	var inner *Node
	linear := m.once(m.node(&inner, func(Var) bool {
		return inner.Activation == 0 &&
			slices.Contains([]string{"MatMul", "Gemm", "Conv", Linear}, inner.Op)
	}))
	activate := func(flag uint16) func() Node {
		return func() Node {
			n := *inner
			n.Activation = flag
			return n
		}
	}
	isTanh := func(v Var) bool { return m.producer[v].Text("approximate", "") == "tanh" }
	return []rule{
		{m.op("Add", both(linear, m.op("MatMul", bind(new(Var)), bind(new(Var)))), both(m.isVector, bind(&bias))),
			func() Node { return Node{Op: Linear, In: []Var{inner.In[0], inner.In[1], bias}} }},
		{m.op("Relu", linear), activate(kernel.FlagReLU)},
		{m.op(SiLU, linear), activate(kernel.FlagSiLU)},
		{both(m.op("Gelu", linear), isTanh), activate(kernel.FlagGELU)},
	}
}

// bypassIdentities connects the readers of an Identity, or of a Cast from one floating-point type to float32, to its
// input. Such a cast changes nothing, because all floats are computed as float32, but it would hide a pattern.
func (g *Graph) bypassIdentities(vars int, c Constants) *Graph {
	alias, float := make([]Var, vars), make([]bool, vars)
	isFloat := func(v Var) bool {
		_, constant := c.FloatRank(v)
		return constant || float[v]
	}
	out := &Graph{Inputs: g.Inputs, Outputs: g.Outputs}
	for _, n := range g.Nodes {
		if slices.ContainsFunc(n.In, func(v Var) bool { return alias[v] != 0 }) {
			rewired := *n
			rewired.In = slices.Clone(n.In)
			for i, v := range n.In {
				rewired.In[i] = cmp.Or(alias[v], v)
			}
			n = &rewired
		}
		out.Nodes = append(out.Nodes, n)
		to := array.Type(n.Int("to", 0))
		switch y := n.Out[0]; {
		case y == 0:
		case n.Op == "Identity" || n.Op == "Cast" && to == array.Float32 && isFloat(n.Input(0)):
			alias[y] = n.Input(0)
		case n.Op == "Cast":
			float[y] = to.IsFloat()
		case slices.Contains([]string{"Add", "Sub", "Mul", "Div", "MatMul"}, n.Op):
			float[y] = isFloat(n.Input(0)) || isFloat(n.Input(1))
		case slices.Contains([]string{"Gather", "Reshape", "Transpose", "Softmax"}, n.Op):
			float[y] = isFloat(n.Input(0))
		}
	}
	return out
}
