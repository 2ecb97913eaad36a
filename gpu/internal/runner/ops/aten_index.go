package ops

import (
	"slices"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/kernel"
)

func atenIndexOperators() []operator {
	return slices.Concat(aliases(index, "index", "_unsafe_index"), aliases(indexPut, "index_put", "_unsafe_index_put"),
		[]operator{
			single("embedding", embedding),
			single("embedding_dense_backward", embeddingBackward),
			single("nll_loss_backward", nllLossBackward),
		}, alongAxis(
			single("index_select", func(c *call) *value { return c.Gather(c.self(), c.dim(), c.axisIndex()) }),
			single("gather", func(c *call) *value { return c.gatherElements(c.self(), c.dim(), c.axisIndex()) }),
			single("scatter", atenScatter), single("scatter_add", scatterAdd), single("scatter_reduce", scatterReduce)))
}

// nonNegative returns indices into an axis of a size, and refuses a negative one. PyTorch counts from the end only in
// x[indices], so elsewhere -1 is a mistake, such as a missing label.
func (c *call) nonNegative(indices *value, size int) *value {
	return c.Map(func(in []*array.Array) *array.Array {
		for _, i := range in[0].I {
			if i < 0 {
				abort.Errorf("index %d is out of range for an axis of length %d", i, size)
			}
		}
		return in[0].Clone()
	}, indices)
}

// axisIndex returns the argument index of an operator that works along an axis.
func (c *call) axisIndex() *value { return c.nonNegative(c.arg("index"), c.self().Dim(c.dim())) }

func embedding(c *call) *value {
	table := c.arg("weight")
	return c.Gather(table, 0, c.nonNegative(c.arg("indices"), table.Dim(0)))
}

func embeddingBackward(c *call) *value {
	if c.flag("scale_grad_by_freq") {
		abort.Errorf("scale_grad_by_freq is not supported")
	}
	gradient, indices := c.arg("grad_output"), c.arg("indices")
	if padding := c.Int("padding_idx", -1); padding >= 0 {
		used := c.compare(kernel.NotEqual, indices, c.Scalar(array.Int64, float64(padding)))
		gradient = c.choose(used.Unsqueeze(indices.Rank()), gradient, c.Literal(0))
	}
	return c.SumRows(gradient, indices, c.Int("num_weights", 0))
}

// An indexing describes x[indices] as a selection of rows from a table.
type indexing struct {
	moved *value // x with the indexed axes first
	perm  []int  // the axes of x in that order
	table *value // moved with those axes merged
	rows  *value
	// position is where the axes of rows go in the result. As in NumPy, that is the front unless the axes are adjacent.
	position int
}

func (c *call) indexing() (s indexing) {
	x, indices := c.self(), c.args("indices")
	var others []int
	for axis := range x.Rank() {
		if axis >= len(indices) || indices[axis] == nil {
			others = append(others, axis)
			continue
		}
		if t := indices[axis].Type; t == array.Bool || t == array.Uint8 {
			abort.Errorf("a boolean index is not supported; use torch.where")
		}
		size, before := x.Dim(axis), s.rows
		if before == nil {
			before = c.Scalar(array.Int64, 0)
		}
		s.perm, s.rows = append(s.perm, axis), c.Map(func(in []*array.Array) *array.Array {
			out := array.New(array.Int64, in[0].Shape...)
			for i := range out.I {
				out.I[i] = in[0].I[i]*int64(size) + int64(array.Index(in[1].I[i], size))
			}
			return out
		}, before, indices[axis])
	}
	n := len(s.perm)
	if n == 0 {
		abort.Errorf("an index is needed")
	} else if s.perm[n-1]-s.perm[0] == n-1 {
		s.position = s.perm[0]
	}
	s.perm = append(s.perm, others...)
	s.moved = x.Transpose(s.perm...)
	s.table = c.Reshape(s.moved, append([]int{array.Count(s.moved.Shape[:n])}, s.moved.Shape[n:]...)...)
	return s
}

func index(c *call) *value {
	s := c.indexing()
	y := c.Gather(s.table, 0, s.rows)
	for i := range s.position {
		y = y.Move(s.rows.Rank()+i, i)
	}
	return y
}

func indexPut(c *call) *value {
	s := c.indexing()
	rest := s.table.Shape[1:]
	updates := c.operand("values").Expand(slices.Concat(rest[:s.position], s.rows.Shape, rest[s.position:]))
	for range s.position {
		updates = updates.Move(s.position-1, s.position-1+s.rows.Rank())
		s.position--
	}
	var table *value
	if c.flag("accumulate") {
		table = c.addRows(s.table, s.rows, updates)
	} else {
		table = c.replaceRows(s.table, s.rows, updates)
	}
	inverse := make([]int, len(s.perm))
	for i, axis := range s.perm {
		inverse[axis] = i
	}
	return c.Reshape(table, s.moved.Shape...).Transpose(inverse...)
}

// replaceRows returns a table in which the given rows hold the updates. The last update of a row wins.
func (c *call) replaceRows(table, rows, updates *value) *value {
	size := table.Dim(0)
	source := c.Eval(func(in []*array.Array) *array.Array {
		out := array.Ints(sequence(size)...)
		for i, row := range in[0].I {
			out.I[row] = int64(size + i)
		}
		return out
	}, rows)
	return c.Gather(c.join(0, table, c.Reshape(updates, with(table.Shape, 0, rows.Len())...)), 0, source)
}

// scattered returns the flat positions that the arguments of a scatter address, and the update for each.
func (c *call) scattered() (positions, updates *value) {
	x, indices := c.self(), c.axisIndex()
	shape, axis := x.Shape, x.Axis(c.dim())
	if indices.Len() == 0 { // PyTorch then accepts any shapes.
		return c.Static(array.Ints()), c.Static(array.New(x.Type, 0))
	}
	if updates = c.optionalArg("src"); updates == nil {
		updates = c.Reshape(c.arg("value")).Expand(indices.Shape)
	}
	for axis, n := range indices.Shape {
		updates = updates.Slice(axis, 0, n, 1)
	}
	positions = c.Eval(func(in []*array.Array) *array.Array { return elementOffsets(shape, axis, in[0]) }, indices)
	return positions, c.convert(updates, x.Type)
}

func atenScatter(c *call) *value {
	c.choice("reduce", "")
	x := c.self()
	positions, updates := c.scattered()
	return c.Reshape(c.replaceRows(c.Reshape(x, x.Len()), positions, updates), x.Shape...)
}

func scatterAdd(c *call) *value {
	x := c.self()
	positions, updates := c.scattered()
	return c.Reshape(c.addRows(c.Reshape(x, x.Len()), positions, updates), x.Shape...)
}

// addRows returns a table with the updates added to the given rows.
func (c *call) addRows(table, rows, updates *value) *value {
	if table.Type == array.Double {
		return c.addDoubles(table, rows, updates)
	}
	if !table.Type.IsFloat() {
		return c.reduceRows(plus, true, table, rows, updates)
	}
	return c.add(c.SumRows(updates, rows, table.Dim(0)).Donate(), table)
}

// reduceRows folds the updates into the given rows of a table on the host. Unless includeSelf is set, a row's first
// update replaces it.
func (c *call) reduceRows(f binary, includeSelf bool, table, rows, updates *value) *value {
	size, width := table.Dim(0), array.Count(table.Shape[1:])
	return c.Eval(func(in []*array.Array) *array.Array {
		out, updates, isUpdated := in[0].Clone(), in[2], make([]bool, size)
		for i, row := range in[1].I {
			for k := range width {
				from, to := i*width+k, int(row)*width+k
				switch {
				case !includeSelf && !isUpdated[row]:
					out.Copy(to, updates, from, 1)
				case out.Type == array.Double:
					out.Set(to, foldDoubles(f.kernel, out.At(to), updates.At(from)))
				case out.Type.IsFloat():
					out.F[to] = f.float(out.F[to], updates.F[from])
				default:
					out.I[to] = out.Type.Wrap(f.integer(out.I[to], updates.I[from]))
				}
			}
			isUpdated[row] = true
		}
		return out
	}, table, rows, updates)
}

// foldDoubles applies one of the functions of scatterReduce.
func foldDoubles(f kernel.Function, a, b float64) float64 {
	switch f {
	case kernel.Most:
		return max(a, b)
	case kernel.Least:
		return min(a, b)
	}
	return a * b
}

// scatterReduce has the reductions for which no kernel exists. The client decomposes sums and means.
func scatterReduce(c *call) *value {
	f := times
	switch c.choice("reduce", "prod", "amax", "amin") {
	case "amax":
		f = maximum
	case "amin":
		f = minimum
	}
	x := c.self()
	positions, updates := c.scattered()
	return c.reduceRows(f, c.flag("include_self"), c.Reshape(x, x.Len()), positions, updates)
}

// nllLossBackward scatters one element for each row, so that the host never holds a tensor with all classes.
func nllLossBackward(c *call) *value {
	const mean = 1 // PyTorch's number for that reduction
	x, target := c.self(), c.arg("target")
	classes := x.Dim(-1)
	counted := c.compare(kernel.NotEqual, target, c.Scalar(array.Int64, float64(c.Int("ignore_index", -100))))
	target = c.nonNegative(c.choose(counted, target, c.Scalar(target.Type, 0)), classes)
	gradient := c.scale(c.arg("grad_output"), -1)
	if c.Int("reduction", mean) == mean {
		gradient = c.div(gradient, c.arg("total_weight"))
	}
	if weight := c.optionalArg("weight"); weight != nil {
		gradient = c.mul(gradient, c.Gather(weight, 0, target))
	}
	positions := c.Eval(func(in []*array.Array) *array.Array {
		out := array.New(array.Int64, in[0].Shape...)
		for row, class := range in[0].I {
			out.I[row] = int64(row*classes + array.Index(class, classes))
		}
		return out
	}, target)
	return c.Reshape(c.SumRows(c.choose(counted, gradient, c.Literal(0)), positions, x.Len()), x.Shape...)
}
