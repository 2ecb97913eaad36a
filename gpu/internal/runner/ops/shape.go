package ops

import (
	"math"
	"slices"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
)

func shapeOperators() []operator {
	return []operator{
		single("Constant", constant), single("ConstantOfShape", constantOfShape), single("Range", rangeOf),
		single("EyeLike", eyeLike), single("Shape", shapeOf), single("Reshape", reshape),
		single("Squeeze", squeeze), single("Unsqueeze", unsqueeze), single("Transpose", transpose),
		single("Tile", tile), single("DepthToSpace", depthToSpace), single("SpaceToDepth", spaceToDepth),
		{"Dropout", dropout},
		single("Identity", func(c *call) *value { return c.optional(0) }),
		single("Size", func(c *call) *value { return c.Scalar(array.Int64, float64(c.in(0).Len())) }),
		single("Flatten", func(c *call) *value { return c.matrix(c.in(0), c.Int("axis", 1)) }),
		single("Expand", func(c *call) *value {
			return c.in(0).Expand(array.Broadcast(c.in(0).Shape, c.Ints(c.in(1))))
		}),
		single("Concat", func(c *call) *value { return c.Concat(c.Int("axis", 1), c.inputs...) }),
	}
}

func constant(c *call) *value {
	for _, a := range c.Attributes {
		switch a.Name {
		case "value":
			return c.Weight(c.program.source.Weight(a.Tensor))
		case "value_int":
			return c.Reshape(c.Constant(array.Ints(a.Ints...)))
		case "value_ints":
			return c.Constant(array.Ints(a.Ints...))
		case "value_float":
			return c.Scalar(array.Float32, float64(a.Floats[0]))
		case "value_floats":
			return c.Constant(&array.Array{Type: array.Float32, Shape: []int{len(a.Floats)}, F: a.Floats})
		}
	}
	abort.Errorf("only dense numeric constants are supported")
	return nil
}

func constantOfShape(c *call) *value {
	fill := array.New(array.Float32)
	if t := c.Attribute("value").Tensor; t != nil {
		fill = t.Load(c.program.source.Weight(t).File)
	}
	return c.Reshape(c.Static(fill)).Expand(c.Ints(c.in(0)))
}

func rangeOf(c *call) *value {
	start, limit, delta := c.Number(c.in(0)), c.Number(c.in(1)), c.Number(c.in(2))
	n := max(math.Ceil((limit-start)/delta), 0)
	if !(n <= math.MaxInt32) {
		abort.Errorf("the range from %v to %v in steps of %v is too long", start, limit, delta)
	}
	out := array.New(c.in(0).Type, int(n))
	for i := range out.Len() {
		out.Set(i, start+float64(float64(i)*delta))
	}
	return c.Static(out)
}

func eyeLike(c *call) *value {
	x, k := c.in(0), c.Int("k", 0)
	out := array.New(array.Type(c.Int("dtype", int(x.Type))), x.Dim(0), x.Dim(1))
	for row := range x.Dim(0) {
		if column := row + k; column >= 0 && column < x.Dim(1) {
			out.Set(row*x.Dim(1)+column, 1)
		}
	}
	return c.Static(out)
}

// bound resolves a position on an axis of length n as Python's slices do, and clamps it to [low, high].
func bound(i, n, low, high int) int {
	if i < 0 {
		i += n
	}
	return min(max(i, low), high)
}

func shapeOf(c *call) *value {
	shape := c.in(0).Shape
	n := len(shape)
	start := bound(c.Int("start", 0), n, 0, n)
	return c.Static(array.Ints(shape[start:bound(c.Int("end", n), n, start, n)]...))
}

func reshape(c *call) *value {
	x, shape := c.in(0), slices.Clone(c.list("shape", 1))
	for i, d := range shape {
		if d == 0 && !c.flag("allowzero") {
			shape[i] = x.Dim(i)
		}
	}
	if i := slices.Index(shape, -1); i >= 0 {
		rest := array.Count(with(shape, i, 1))
		if rest == 0 || x.Len()%rest != 0 {
			abort.Errorf("cannot reshape %v to %v", x.Shape, shape)
		}
		shape[i] = x.Len() / rest
	}
	return c.Reshape(x, shape...)
}

// axisSet returns a bit for each of the given axes of x.
func axisSet(x *value, axes []int) (set uint64) {
	for _, axis := range axes {
		set |= 1 << x.Axis(axis)
	}
	return set
}

func squeeze(c *call) *value {
	x := c.in(0)
	set := axisSet(x, c.list("axes", 1))
	for axis, d := range slices.Backward(x.Shape) {
		switch listed := set>>axis&1 != 0; {
		case listed && d != 1:
			abort.Errorf("axis %d of shape %v does not have length 1", axis, c.in(0).Shape)
		case listed || set == 0 && d == 1:
			x = x.At(axis, 0)
		}
	}
	return x
}

func unsqueeze(c *call) *value {
	x, axes := c.in(0), slices.Clone(c.list("axes", 1))
	for i, axis := range axes {
		axes[i] = array.Index(int64(axis), x.Rank()+len(axes))
	}
	slices.Sort(axes)
	for _, axis := range axes {
		x = x.Unsqueeze(axis)
	}
	return x
}

func transpose(c *call) *value {
	x, perm := c.in(0), c.Attribute("perm").Ints
	if perm == nil {
		perm = sequence(x.Rank())
		slices.Reverse(perm)
	}
	return x.Transpose(perm...)
}

func tile(c *call) *value {
	x, repeats := c.in(0), c.Ints(c.in(1))
	if len(repeats) != x.Rank() {
		abort.Errorf("%d repeats do not match shape %v", len(repeats), x.Shape)
	}
	for axis, n := range repeats {
		shape, wide := x.Shape, x.Unsqueeze(axis)
		x = c.Reshape(wide.Expand(with(wide.Shape, axis, n)), with(shape, axis, n*shape[axis])...)
	}
	return x
}

func depthToSpace(c *call) *value {
	x, b := c.in(0), c.Int("blocksize", 1)
	n, depth, h, w := x.Dim(0), x.Dim(1)/(b*b), x.Dim(2), x.Dim(3)
	if c.choice("mode", "DCR", "CRD") == "DCR" {
		x = c.Reshape(x, n, b, b, depth, h, w).Transpose(0, 3, 4, 1, 5, 2)
	} else {
		x = c.Reshape(x, n, depth, b, b, h, w).Transpose(0, 1, 4, 2, 5, 3)
	}
	return c.Reshape(x, n, depth, h*b, w*b)
}

func spaceToDepth(c *call) *value {
	x, b := c.in(0), c.Int("blocksize", 1)
	n, depth, h, w := x.Dim(0), x.Dim(1), x.Dim(2)/b, x.Dim(3)/b
	return c.Reshape(c.Reshape(x, n, depth, h, b, w, b).Transpose(0, 3, 5, 1, 2, 4), n, depth*b*b, h, w)
}

func dropout(c *call) []*value {
	if training := c.optional(2); training != nil && c.Number(training) != 0 {
		abort.Errorf("training mode is not supported; export the model after calling eval()")
	}
	return []*value{c.in(0), c.Scalar(array.Bool, 1).Expand(c.in(0).Shape)}
}
