package ops

import (
	"slices"

	"idlemesh/gpu/internal/runner/array"
)

func atenShapeOperators() []operator {
	constant := func(x float64) func(c *call) *value {
		return func(c *call) *value { return c.filled(c.resultType(), x, c.resultShape()) }
	}
	from := func(arg string) func(c *call) *value {
		return func(c *call) *value { return c.convert(c.arg(arg), c.resultType()).Expand(c.resultShape()) }
	}
	return slices.Concat(
		aliases(func(c *call) *value { return c.Reshape(c.self(), c.resultShape()...) },
			"view", "_unsafe_view", "_reshape_alias", "squeeze", "unsqueeze"),
		aliases(from("self"), "alias", "detach", "clone", "lift_fresh", "lift_fresh_copy", "expand"),
		aliases(constant(0), "zeros", "zeros_like", "new_zeros", "zero", "empty", "empty_like", "new_empty",
			"empty_strided", "new_empty_strided"),
		aliases(constant(1), "ones", "ones_like", "new_ones"),
		aliases(from("fill_value"), "full", "full_like", "new_full"),
		[]operator{
			single("fill", from("value")), single("scalar_tensor", from("s")), single("copy", from("src")),
			single("_to_copy", toCopy),
			single("arange", arange), single("cat", atenCat), single("repeat", atenRepeat),
			single("t", func(c *call) *value { return swapAxes(c.self(), 0, -1) }),
			single("transpose", func(c *call) *value { return swapAxes(c.self(), c.Int("dim0", 0), c.Int("dim1", 0)) }),
			single("permute", func(c *call) *value { return c.self().Transpose(c.ints("dims")...) }),
			single("select", func(c *call) *value { return c.self().At(c.dim(), c.selected(c.self())) }),
			single("slice", func(c *call) *value {
				return c.self().Slice(c.dim(), c.sliceStart(c.self()), c.resultShape()[c.self().Axis(c.dim())], c.Int("step", 1))
			}),
			single("select_scatter", func(c *call) *value {
				x := c.self()
				return c.replaceSlice(x, c.arg("src").Unsqueeze(x.Axis(c.dim())), c.selected(x), 1)
			}),
			single("slice_scatter", func(c *call) *value {
				return c.replaceSlice(c.self(), c.arg("src"), c.sliceStart(c.self()), c.Int("step", 1))
			}),
			{"split_with_sizes", func(c *call) []*value { return splitAxis(c.self(), c.dim(), c.ints("split_sizes")) }},
			alongAxis(single("flip", flip))[0],
			single("constant_pad_nd", constantPad),
			// The strides and the offset refer to the argument's elements in row-major order, not to its storage.
			single("as_strided", func(c *call) *value {
				return c.Dense(c.self()).Restride(c.resultShape(), c.ints("stride"), c.Int("storage_offset", 0))
			}),
		})
}

// toCopy keeps a mask or a count on the device if the new type holds all its values.
func toCopy(c *call) *value {
	x, t := c.self(), c.resultType()
	if x.IsHeavy() && (x.Type == array.Bool || isInteger(x.Type) && x.Type != array.Double && t == array.Int64) {
		return x.As(t)
	}
	return c.convert(x, t)
}

func (c *call) dim() int { return c.Int("dim", 0) }

func (c *call) selected(x *value) int { return array.Index(int64(c.Int("index", 0)), x.Dim(c.dim())) }

func (c *call) sliceStart(x *value) int {
	return bound(c.Int("start", 0), x.Dim(c.dim()), 0, x.Dim(c.dim()))
}

func swapAxes(x *value, a, b int) *value {
	if x.Rank() == 0 {
		return x
	}
	perm := sequence(x.Rank())
	perm[x.Axis(a)], perm[x.Axis(b)] = x.Axis(b), x.Axis(a)
	return x.Transpose(perm...)
}

// replaceSlice returns x with the positions start, start+step and so on of the attribute dim taken from part.
func (c *call) replaceSlice(x, part *value, start, step int) *value {
	axis, part := c.dim(), c.convert(part, x.Type)
	size, n := x.Dim(axis), part.Dim(axis)
	switch {
	case n == 0:
		return x
	case n == size:
		return part
	case step == 1:
		return c.join(axis, x.Slice(axis, 0, start, 1), part, x.Slice(axis, start+n, size-start-n, 1))
	}
	return c.pick(c.join(axis, x, part), axis, size, func(i int) int {
		if k := (i - start) / step; i >= start && (i-start)%step == 0 && k < n {
			return size + k
		}
		return i
	})
}

func arange(c *call) *value {
	start, step, out := c.scalarArg("start", 0), c.scalarArg("step", 1), array.New(c.resultType(), c.resultShape()...)
	if out.Type.IsFloat() || out.Type == array.Double {
		for i := range out.Len() {
			out.Set(i, start+float64(float64(i)*step))
		}
		return c.Static(out)
	}
	first, distance := c.integerArg("start", 0), c.integerArg("step", 1)
	for i := range out.I {
		out.I[i] = out.Type.Wrap(first + int64(i)*distance)
	}
	return c.Static(out)
}

// integerArg is scalarArg for an integer, which a float64 may round.
func (c *call) integerArg(name string, fallback int64) int64 {
	if v := c.optionalArg(name); v != nil && v.Len() == 1 {
		return c.Read(v).Cast(array.Int64).I[0]
	}
	return fallback
}

func atenCat(c *call) *value {
	var parts []*value
	for _, x := range c.args("tensors") {
		if x != nil && x.Len() > 0 { // PyTorch allows an empty tensor of another rank.
			parts = append(parts, c.convert(x, c.resultType()))
		}
	}
	if len(parts) == 0 {
		return c.filled(c.resultType(), 0, c.resultShape())
	}
	if len(parts) == 1 { // A model appends its keys and values to an empty cache even in training.
		return parts[0]
	}
	return c.join(c.dim(), parts...)
}

func atenRepeat(c *call) *value {
	x, repeats := c.self(), c.ints("repeats")
	for x.Rank() < len(repeats) {
		x = x.Unsqueeze(0)
	}
	for axis, n := range slices.Backward(repeats) {
		x = x.Unsqueeze(axis)
		x = x.Expand(with(x.Shape, axis, n))
	}
	return c.Reshape(x, c.resultShape()...)
}

func flip(c *call) *value {
	x := c.self()
	for _, axis := range c.ints("dims") {
		n := x.Dim(axis)
		x = c.pick(x, axis, n, func(i int) int { return n - 1 - i })
	}
	return x
}

func constantPad(c *call) *value {
	x, pads := c.exact(c.self()), c.ints("pad")
	fill := c.filled(x.Type, c.scalarArg("value", 0), nil)
	if x.Type == array.Int64 && c.optionalArg("value") != nil {
		fill = c.operand("value")
	}
	for i := 0; i+1 < len(pads); i += 2 {
		x = c.padAxis(x, -1-i/2, pads[i], pads[i+1], fill)
	}
	return x
}
