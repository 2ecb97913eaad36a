package ops

import (
	"slices"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
)

func indexOperators() []operator {
	return []operator{
		single("Slice", slice), {"Split", split}, single("Pad", pad), single("Trilu", trilu), single("OneHot", oneHot),
		single("Gather", func(c *call) *value { return c.Gather(c.in(0), c.Int("axis", 0), c.in(1)) }),
		single("GatherElements", func(c *call) *value { return c.gatherElements(c.in(0), c.Int("axis", 0), c.in(1)) }),
		single("GatherND", gatherND), single("ScatterND", scatterND), single("ScatterElements", scatterElements),
		single("Scatter", scatterElements), single("ReverseSequence", reverseSequence),
	}
}

func slice(c *call) *value {
	x, starts, ends := c.in(0), c.list("starts", 1), c.list("ends", 2)
	axes, steps := c.list("axes", 3), c.list("steps", 4)
	if len(axes) == 0 {
		axes = sequence(len(starts))
	}
	if len(steps) == 0 {
		steps = slices.Repeat([]int{1}, len(starts))
	}
	for i, axis := range axes {
		n := x.Dim(axis)
		switch step := min(max(steps[i], -n-1), n+1); {
		case step == 0:
			abort.Errorf("a step is 0")
		case step > 0:
			start := bound(starts[i], n, 0, n)
			x = x.Slice(axis, start, ceilDiv(bound(ends[i], n, start, n)-start, step), step)
		default:
			start := bound(starts[i], n, 0, n-1)
			count := ceilDiv(start-bound(ends[i], n, -1, start), -step)
			x = c.pick(x, axis, count, func(i int) int { return start + i*step })
		}
	}
	return x
}

// chunks returns the lengths of the parts of n, of which all but the last have the given size.
func chunks(n, size, parts int) []int {
	return tabulate(parts, func(i int) int { return max(0, min(size, n-i*size)) })
}

func splitAxis(x *value, axis int, sizes []int) (parts []*value) {
	at := 0
	for _, n := range sizes {
		parts, at = append(parts, x.Slice(axis, at, n, 1)), at+n
	}
	if at != x.Dim(axis) {
		abort.Errorf("sizes %v do not add up to axis %d of shape %v", sizes, axis, x.Shape)
	}
	return parts
}

func split(c *call) []*value {
	x, axis, sizes := c.in(0), c.Int("axis", 0), c.list("split", 1)
	if len(sizes) == 0 {
		sizes = chunks(x.Dim(axis), ceilDiv(x.Dim(axis), len(c.Out)), len(c.Out))
	}
	return splitAxis(x, axis, sizes)
}

// padAxis adds copies of a scalar at both ends of an axis. A negative count removes elements instead.
func (c *call) padAxis(x *value, axis, before, after int, fill *value) *value {
	axis = x.Axis(axis)
	x = x.Slice(axis, max(-before, 0), x.Dim(axis)+min(before, 0)+min(after, 0), 1)
	if before <= 0 && after <= 0 {
		return x
	}
	border := func(n int) *value { return fill.Expand(with(x.Shape, axis, max(n, 0))) }
	return c.Concat(axis, border(before), x, border(after))
}

func pad(c *call) *value {
	x, pads, axes := c.in(0), c.list("pads", 1), c.list("axes", 3)
	mode, fill := c.choice("mode", "constant", "reflect", "edge", "wrap"), c.like(x, float64(c.Float("value", 0)))
	if v := c.optional(2); v != nil && v.Len() > 0 {
		fill = c.Reshape(v)
	}
	if len(axes) == 0 {
		axes = sequence(x.Rank())
	}
	if len(pads) != 2*len(axes) {
		abort.Errorf("%d pads do not match %d axes", len(pads), len(axes))
	}
	for i, axis := range axes {
		before, after, n := pads[i], pads[len(axes)+i], x.Dim(axis)
		if mode == "constant" || before <= 0 && after <= 0 {
			x = c.padAxis(x, axis, before, after, fill)
			continue
		}
		x = c.pick(x, axis, before+n+after, func(i int) int { return source(mode, i-before, n) })
	}
	return x
}

// source maps a position outside an axis of length n to the position whose element it repeats.
func source(mode string, i, n int) int {
	switch {
	case mode == "wrap":
		return (i%n + n) % n
	case mode == "edge" || n == 1:
		return min(max(i, 0), n-1)
	}
	i = max(i, -i) % (2*n - 2)
	return min(i, 2*n-2-i)
}

func trilu(c *call) *value {
	x, upper, k := c.in(0), c.Int("upper", 1) != 0, 0
	if v := c.optional(1); v != nil {
		k = c.Ints(v)[0]
	}
	keep := array.New(array.Bool, x.Dim(-2), x.Dim(-1))
	for i, at := range array.Indices(keep.Shape) {
		keep.I[i] = array.FromBool(at[1]-at[0] == k || at[1]-at[0] > k == upper)
	}
	return c.where(c.Static(keep), x, c.like(x, 0))
}

func oneHot(c *call) *value {
	indices, depth, values := c.cast(c.in(0), array.Int64), int(c.Number(c.in(1))), c.in(2)
	hot := c.Eval(func(in []*array.Array) *array.Array {
		out := array.New(array.Bool, append(slices.Clone(in[0].Shape), depth)...)
		for i, class := range in[0].I {
			if class >= -int64(depth) && class < int64(depth) {
				out.I[i*depth+array.Index(class, depth)] = 1
			}
		}
		return out
	}, indices)
	return c.where(hot, values.At(0, 1), values.At(0, 0)).Move(-1, c.Int("axis", -1))
}

// elementOffsets returns the flat positions that GatherElements and ScatterElements address in a tensor of a shape.
func elementOffsets(shape []int, axis int, indices *array.Array) *array.Array {
	out, strides := array.New(array.Int64, indices.Shape...), array.Strides(shape)
	for i, at := range array.Indices(indices.Shape) {
		out.I[i] = int64(array.Offset(at, strides) + (array.Index(indices.I[i], shape[axis])-at[axis])*strides[axis])
	}
	return out
}

func (c *call) gatherElements(x *value, axis int, indices *value) *value {
	shape, axis := x.Shape, x.Axis(axis)
	offsets := c.Eval(func(in []*array.Array) *array.Array { return elementOffsets(shape, axis, in[0]) }, indices)
	return c.Gather(c.Reshape(x, x.Len()), 0, offsets)
}

// rowNumbers flattens the index tuples of GatherND and ScatterND. The first batch axes of shape are implicit.
func rowNumbers(shape []int, batch int, indices *array.Array) *array.Array {
	last := len(indices.Shape) - 1
	out, width := array.New(array.Int64, indices.Shape[:last]...), indices.Shape[last]
	perBatch := array.Count(indices.Shape[batch:last])
	for i := range out.I {
		row := i / perBatch
		for j, index := range indices.I[i*width:][:width] {
			row = row*shape[batch+j] + array.Index(index, shape[batch+j])
		}
		out.I[i] = int64(row)
	}
	return out
}

func gatherND(c *call) *value {
	x, batch := c.in(0), c.Int("batch_dims", 0)
	shape, indexed := x.Shape, batch+c.in(1).Dim(-1)
	rows := c.Eval(func(in []*array.Array) *array.Array { return rowNumbers(shape, batch, in[0]) }, c.in(1))
	return c.Gather(c.Reshape(x, append([]int{array.Count(shape[:indexed])}, shape[indexed:]...)...), 0, rows)
}

// scatter writes the rows of input 2 over those rows of input 0 that locate derives from input 1.
func (c *call) scatter(locate func(indices *array.Array) *array.Array) *value {
	reductions := []string{"none", "add", "mul", "min", "max"}
	f := []binary{{}, plus, times, minimum, maximum}[slices.Index(reductions, c.choice("reduction", reductions...))]
	return c.Eval(func(in []*array.Array) *array.Array {
		out, rows, updates := in[0].Clone(), locate(in[1]).I, in[2]
		for i, row := range rows {
			width := updates.Len() / len(rows)
			from, to := i*width, int(row)*width
			if f.float == nil {
				out.Copy(to, updates, from, width)
				continue
			}
			for j := range width {
				if out.Type.IsFloat() {
					out.F[to+j] = f.float(out.F[to+j], updates.F[from+j])
				} else {
					out.I[to+j] = out.Type.Wrap(f.integer(out.I[to+j], updates.I[from+j]))
				}
			}
		}
		return out
	}, c.in(0), c.in(1), c.in(2))
}

func scatterND(c *call) *value {
	shape := c.in(0).Shape
	return c.scatter(func(indices *array.Array) *array.Array { return rowNumbers(shape, 0, indices) })
}

func scatterElements(c *call) *value {
	shape, axis := c.in(0).Shape, c.in(0).Axis(c.Int("axis", 0))
	return c.scatter(func(indices *array.Array) *array.Array { return elementOffsets(shape, axis, indices) })
}

// reverseEach reverses the first lengths[b] steps of every sequence b in a tensor of shape [steps, batch, …].
func (c *call) reverseEach(x *value, lengths []int) *value {
	batch := x.Dim(1)
	rows := c.Reshape(x, append([]int{x.Dim(0) * batch}, x.Shape[2:]...)...)
	return c.Reshape(c.pick(rows, 0, rows.Dim(0), func(i int) int {
		if t, b := i/batch, i%batch; t < lengths[b] {
			return (lengths[b]-1-t)*batch + b
		}
		return i
	}), x.Shape...)
}

func reverseSequence(c *call) *value {
	time := c.Int("time_axis", 0)
	return c.reverseEach(c.in(0).Move(time, 0), c.Ints(c.in(1))).Move(0, time)
}
