package ops

import (
	"slices"
	"strings"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/internal/runner/graph"
	"idlemesh/gpu/internal/runner/machine"
	"idlemesh/gpu/internal/runner/proto"
	"idlemesh/gpu/kernel"
)

// A node of the domain aten is a call of the PyTorch operator of that name, as cli/python traces it. Tensors and
// scalars are its inputs, and the attribute "args" has the name from the operator's schema for each. Other arguments
// are attributes of their own names. The attributes "shape" and "to" give the shape and the type of the first result,
// so PyTorch's rules for both are not repeated here. PyTorch decomposes the operators that are missing into these.
//
// On the device a boolean is the float32 0 or 1, so that masks never cross the bus. An integer is a float32 there too,
// so only counts and positions are computed on the device. All other integer arithmetic runs in the module, and is
// exact. The file float64.go has the operators that compute with float64.
//
// The commands of these operators depend only on shapes, so a dry run gives their exact cost.

// These are the operands of an expression, in the order in which Express takes them.
var (
	x0, x1, x2 = machine.Arg(0), machine.Arg(1), machine.Arg(2)
	x3, x4, x5 = machine.Arg(3), machine.Arg(4), machine.Arg(5)
)

func number(v float64) kernel.Expr { return kernel.Constant(float32(v)) }

func atenOperators() []operator {
	list := slices.Concat(atenShapeOperators(), atenElementwiseOperators(), atenReduceOperators(), atenIndexOperators(),
		atenSortOperators(), atenLayerOperators(), atenImageOperators(), atenCTCOperators())
	fused := slices.Concat(attentionOperators(), crossEntropyOperators(), layerOperators(), fusedNormOperators())
	return slices.Concat(withFixedShapes("aten.", list), withFixedShapes("idlemesh.", fused),
		[]operator{single("idlemesh.Expression", expression), single("idlemesh.DequantizeQ80", dequantizeQ80)})
}

// dequantizeQ80 takes the bytes of a weight in GGUF's format Q8_0, and returns its elements in the attribute's shape.
func dequantizeQ80(c *call) *value { return c.Q80Weight(c.in(0), c.resultShape()) }

// withFixedShapes puts operators whose commands depend only on shapes into a domain.
func withFixedShapes(prefix string, list []operator) []operator {
	for i, o := range list {
		list[i] = operator{prefix + o.name, func(c *call) []*value {
			c.FixedShapes = true
			defer func() { c.FixedShapes = false }()
			return o.run(c)
		}}
	}
	return list
}

// IsFromPyTorch reports whether g has an operator that only cli/python writes.
func IsFromPyTorch(g *graph.Graph) (found bool) {
	g.Walk(func(n *graph.Node) {
		found = found || strings.HasPrefix(n.Op, "aten.") || strings.HasPrefix(n.Op, "idlemesh.")
	})
	return found || UsesFloat64(g)
}

// UsesVersion7 reports whether g has an operator that takes more memory without version 7 of the kernel table.
func UsesVersion7(g *graph.Graph) (found bool) {
	names := []string{"idlemesh.Attention", "idlemesh.RMSNormBackward", "idlemesh.Rotary"}
	g.Walk(func(n *graph.Node) { found = found || slices.Contains(names, n.Op) })
	return found
}

// alongAxis adapts operators with the attribute dim to tensors without axes, which PyTorch treats as having one.
func alongAxis(list ...operator) []operator {
	for i, o := range list {
		list[i].run = func(c *call) []*value {
			for i, x := range c.inputs {
				if x != nil && x.IsTensor() && x.Rank() == 0 {
					c.inputs[i] = x.Unsqueeze(0)
				}
			}
			results := o.run(c)
			for i, y := range results {
				results[i] = c.Reshape(y, c.resultShape()...)
			}
			return results
		}
	}
	return list
}

// aliases makes one operator for each name.
func aliases(run func(c *call) *value, names ...string) (list []operator) {
	for _, name := range names {
		list = append(list, single(name, run))
	}
	return list
}

// args returns the tensors of an argument that is a list. An element may be nil.
func (c *call) args(name string) (list []*value) {
	for i, arg := range c.Attribute("args").Strings {
		if arg == name {
			list = append(list, c.optional(i))
		}
	}
	return list
}

// optionalArg returns the tensor of an argument, or nil.
func (c *call) optionalArg(name string) *value {
	if list := c.args(name); len(list) > 0 {
		return list[0]
	}
	return nil
}

func (c *call) arg(name string) *value {
	v := c.optionalArg(name)
	if v == nil || !v.IsTensor() {
		abort.Errorf("argument %s must be a tensor", name)
	}
	return v
}

func (c *call) self() *value { return c.arg("self") }

// scalarArg returns an argument that is a number, or the fallback if it is omitted.
func (c *call) scalarArg(name string, fallback float64) float64 {
	if v := c.optionalArg(name); v != nil {
		return c.Number(v)
	}
	return fallback
}

func (c *call) ints(name string) []int { return c.Attribute(name).Ints }

func (c *call) resultShape() []int { return slices.Clone(c.ints("shape")) }

// resultType returns the type of the first result. Every floating-point type but Double is computed as
// float32.
func (c *call) resultType() array.Type {
	if t := array.Type(c.Int("to", int(array.Float32))); !t.IsFloat() {
		return t
	}
	return array.Float32
}

// convert returns x in the type t. Unlike cast, it keeps a value on the device wherever the conversion needs no
// rounding.
func (c *call) convert(x *value, t array.Type) *value {
	switch {
	case x.Type == t:
		return x
	case x.IsHeavy() && t == array.Double:
		return x.As(t)
	case (t.IsFloat() || t == array.Bool) && c.movesOnDevice(x):
		return c.convertDoubles(x, t)
	case x.IsHeavy() && t == array.Bool:
		return c.compare(kernel.NotEqual, x, c.Literal(0))
	case x.IsHeavy() && !x.Type.IsFloat() && t.IsFloat():
		return x.As(t)
	case x.Type == array.Uint8 && t.IsFloat() && x.Len() >= longLen: // Images are scaled and augmented on the device.
		return c.Binary(kernel.Times, c.cast(x, t), c.Literal(1))
	}
	return c.cast(x, t)
}

// maxExact is the limit up to which a float32 holds every integer.
const maxExact = 1 << 24

func isInteger(t array.Type) bool { return !t.IsFloat() && t != array.Bool }

// exact moves integers to the host, so that they can be joined with others that the device would round.
func (c *call) exact(x *value) *value {
	if !isInteger(x.Type) || !x.IsHeavy() {
		return x
	}
	return c.Map(func(in []*array.Array) *array.Array { return in[0] }, x)
}

// join is Concat without rounding.
func (c *call) join(axis int, parts ...*value) *value {
	if c.movesOnDevice(parts...) {
		return c.Concat(axis, parts...)
	}
	for i, part := range parts {
		parts[i] = c.exact(part)
	}
	return c.Concat(axis, parts...)
}

// real returns x as float32.
func (c *call) real(x *value) *value { return c.convert(x, array.Float32) }

func (c *call) scale(x *value, factor float64) *value {
	if factor == 1 {
		return x
	}
	return c.mul(x, c.Literal(float32(factor)))
}

// longLen is the number of elements from which a kernel is cheaper than the same loop in the module.
const longLen = 1 << 12

// filled returns a tensor of one repeated number. A long one is on the device, so that the host never expands it.
func (c *call) filled(t array.Type, x float64, shape []int) *value {
	switch {
	case !t.IsFloat():
		return c.Scalar(t, x).Expand(shape)
	case array.Count(shape) >= longLen:
		return c.Binary(kernel.Times, c.Literal(float32(x)), c.Literal(1)).Expand(shape)
	}
	return c.Literal(float32(x)).Expand(shape)
}

// withAttributes returns a call of an ONNX operator's code, which reads the given attributes in place of the node's.
func (c *call) withAttributes(inputs []*value, attributes ...proto.Attribute) *call {
	node, s, derived := *c.Node, *c.step, *c
	node.Attributes, s.Node, derived.step, derived.inputs = attributes, &node, &s, inputs
	return &derived
}

func intsAttribute(name string, list ...int) proto.Attribute {
	return proto.Attribute{Name: name, Ints: list}
}

// seed returns the argument that holds the job's seed and the step.
func (c *call) seed() *value {
	seed := c.arg("seed")
	if seed.Len() != 2 || seed.Type.IsFloat() {
		abort.Errorf("the seed must be two integers")
	}
	return seed
}

// random returns random numbers in the result's shape. The attribute "stream" differs between the nodes of a graph.
func (c *call) random(distribution kernel.Function) *value {
	seed, stream := c.seed(), c.Int("stream", 0)
	return c.Random(distribution, c.resultShape(), machine.Patch{From: seed,
		Set: func(command *kernel.Command, from *array.Array) {
			command.Params[kernel.RNGSeed] = uint32(from.I[0])
			command.Params[kernel.RNGSeedHigh] = uint32(stream)
			command.Params[kernel.RNGCounterHigh] = uint32(from.I[1])
		}})
}
