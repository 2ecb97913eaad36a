package ops

import (
	"math"
	"slices"
	"strings"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/internal/runner/graph"
	"idlemesh/gpu/internal/runner/lazy"
	"idlemesh/gpu/kernel"
)

// The domain float64 has the operators of aten that compute with float64, which is the type array.Double. They are
// encoded in the same way, and need the array kernels. Operators that only move or convert elements stay in the domain
// aten. The client decomposes all others.

const float64Domain = "float64."

type tensor = lazy.Tensor

// UsesFloat64 reports whether g computes with float64 or has such a variable, and so needs the array kernels.
func UsesFloat64(g *graph.Graph) (found bool) {
	g.Walk(func(n *graph.Node) {
		isVariable := n.Op == variableOp && n.Int("wide", 0) == int(array.Double)
		found = found || isVariable || strings.HasPrefix(n.Op, float64Domain)
	})
	return found
}

func float64Operators() []operator {
	list := slices.Concat(float64Arithmetic(), float64Functions(), float64Comparisons(), float64Reductions(),
		atenSortOperators(), aliases(indexPut, "index_put", "_unsafe_index_put"),
		alongAxis(single("scatter_add", scatterAdd), single("scatter_reduce", scatterReduce)))
	for i, o := range list {
		list[i].run = func(c *call) []*value {
			if !c.Kernels.Has(kernel.ArrayMap) {
				abort.Errorf("float64 needs version %d of the kernel table", kernel.ArrayVersion)
			}
			return o.run(c)
		}
	}
	return append(withFixedShapes(float64Domain, list), single("idlemesh.FromBits", fromBits))
}

// onArrays makes an operator from a formula whose result has the node's shape.
func onArrays(name string, formula func(c *call) *tensor) operator {
	return single(name, func(c *call) *value { return c.export(formula(c).Expand(c.resultShape()...)) })
}

// double returns x as a tensor of F64.
func (c *call) double(x *value) *tensor {
	g := c.program.arrays
	if x.Type != array.Bool && !x.Type.IsFloat() {
		x = c.convert(x, array.Double)
	}
	if one := x.Compact(); one.Len() == 1 && one.IsStatic() {
		return g.Float(kernel.F64, c.Number(one), x.Shape...)
	}
	return g.Import(x).Cast(kernel.F64)
}

func (c *call) doubleArg(name string) *tensor { return c.double(c.arg(name)) }

func (c *call) doubleOf(x float64) *tensor { return c.program.arrays.Float(kernel.F64, x) }

func (c *call) inverse(x *tensor) *tensor { return c.doubleOf(1).Combine(kernel.Over, x) }

// export computes a tensor. U8 gives a mask, and any other integers give positions in the module's memory.
func (c *call) export(t *tensor) *value {
	g := c.program.arrays
	switch t.DType() {
	case kernel.F32, kernel.F64:
		return g.Export(t)
	case kernel.U8:
		return g.Export(t.Cast(kernel.F32)).As(array.Bool)
	}
	return c.Eval(func(in []*array.Array) *array.Array { return in[0] }, g.Export(t.Cast(kernel.I64)))
}

func float64Arithmetic() []operator {
	combined := func(name string, f kernel.Function) operator {
		return onArrays(name, func(c *call) *tensor {
			a, b := c.doubleArg("self"), c.doubleArg("other")
			if alpha := c.scalarArg("alpha", 1); alpha != 1 {
				b = b.Combine(kernel.Times, c.doubleOf(alpha))
			}
			return a.Combine(f, b)
		})
	}
	product := func(c *call) *tensor { return c.doubleArg("self").MatMul(c.doubleArg("mat2")) }
	return []operator{
		combined("add", kernel.Plus), combined("sub", kernel.Minus), combined("mul", kernel.Times),
		combined("minimum", kernel.Least), combined("maximum", kernel.Most), combined("atan2", kernel.Angle),
		combined("remainder", kernel.Modulo), onArrays("mm", product), onArrays("bmm", product),
		single("div", divideDoubles), single("pow", powerOfDoubles),
		single("fmod", inModule(math.Mod)), single("hypot", inModule(math.Hypot)),
		single("copysign", inModule(math.Copysign)),
		onArrays("clamp", func(c *call) *tensor {
			x := c.doubleArg("self")
			if low := c.optionalArg("min"); low != nil {
				x = x.Combine(kernel.Most, c.double(low))
			}
			if high := c.optionalArg("max"); high != nil {
				x = x.Combine(kernel.Least, c.double(high))
			}
			return x
		}),
	}
}

// inModule makes an operator from a function of the arguments self and other that no kernel computes.
func inModule(f func(a, b float64) float64) func(c *call) *value {
	return func(c *call) *value { return c.combineDoubles(f, c.self(), c.arg("other")) }
}

func (c *call) combineDoubles(f func(a, b float64) float64, a, b *value) *value {
	return c.Map(func(in []*array.Array) *array.Array {
		out := array.New(array.Double, in[0].Shape...)
		for i := range out.I {
			out.Set(i, f(in[0].At(i), in[1].At(i)))
		}
		return out
	}, a, b)
}

func divideDoubles(c *call) *value {
	switch c.choice("rounding_mode", "", "floor", "trunc") {
	case "floor":
		return inModule(flooredQuotient)(c)
	case "trunc":
		return inModule(func(a, b float64) float64 { return math.Trunc(a / b) })(c)
	}
	return c.export(c.doubleArg("self").Combine(kernel.Over, c.doubleArg("other")))
}

// powerOfDoubles uses the device for the exponents for which PyTorch has formulas too.
func powerOfDoubles(c *call) *value {
	base, exponent := c.self(), c.arg("exponent")
	if !exponent.IsStatic() || exponent.Rank() > 0 {
		return c.combineDoubles(math.Pow, base, exponent)
	}
	p := c.Number(exponent)
	if !slices.Contains([]float64{0.5, 1, 2, 3}, math.Abs(p)) {
		return c.combineDoubles(math.Pow, base, exponent)
	}
	x := c.double(base)
	switch math.Abs(p) {
	case 0.5:
		x = x.Apply(kernel.Sqrt)
	case 2:
		x = x.Combine(kernel.Times, x)
	case 3:
		x = x.Combine(kernel.Times, x).Combine(kernel.Times, x)
	}
	if p < 0 {
		x = c.inverse(x)
	}
	return c.export(x)
}

func float64Functions() []operator {
	list := []operator{
		onArrays("rsqrt", func(c *call) *tensor { return c.inverse(c.doubleArg("self").Apply(kernel.Sqrt)) }),
		onArrays("reciprocal", func(c *call) *tensor { return c.inverse(c.doubleArg("self")) }),
		onArrays("relu", func(c *call) *tensor { return c.doubleArg("self").Combine(kernel.Most, c.doubleOf(0)) }),
		onArrays("sign", func(c *call) *tensor { // The sign of NaN is zero.
			x := c.doubleArg("self")
			return x.Combine(kernel.Equal, x).Select(x.Apply(kernel.Sign), c.doubleOf(0))
		}),
	}
	inKernel := []kernel.Function{
		kernel.Abs, kernel.Neg, kernel.Exp, kernel.Log, kernel.Sqrt, kernel.Sigmoid, kernel.Tanh,
		kernel.Sin, kernel.Cos, kernel.Floor, kernel.Ceil, kernel.Round,
	}
	others := []unary{{"log1p", 0, math.Log1p}, {"expm1", 0, math.Expm1}}
	for _, f := range slices.Concat(elementaryFunctions(), hostFunctions(), others) {
		name := strings.ToLower(f.name)
		switch {
		case f.kernel == kernel.Rectify || f.kernel == kernel.Sign || f.kernel == kernel.Reciprocal:
		case slices.Contains(inKernel, f.kernel):
			list = append(list, onArrays(name, func(c *call) *tensor { return c.doubleArg("self").Apply(f.kernel) }))
		default:
			list = append(list, single(name, func(c *call) *value {
				return c.combineDoubles(func(x, _ float64) float64 { return f.host(x) }, c.self(), c.self())
			}))
		}
	}
	return list
}

func float64Comparisons() []operator {
	relation := func(name string, f kernel.Function, left, right string) operator {
		return onArrays(name, func(c *call) *tensor { return c.doubleArg(left).Combine(f, c.doubleArg(right)) })
	}
	return append(relations(relation), onArrays("isinf", func(c *call) *tensor {
		return c.doubleOf(math.MaxFloat64).Combine(kernel.Less, c.doubleArg("self").Apply(kernel.Abs))
	}))
}

func float64Reductions() []operator {
	reduction := func(name string, f kernel.Function) operator {
		return single(name, func(c *call) *value { return c.export(c.reduceDoubles(f)) })
	}
	extreme := func(name string, f kernel.Function) operator {
		return operator{name, func(c *call) []*value {
			if other := c.optionalArg("other"); other != nil {
				return []*value{c.export(c.doubleArg("self").Combine(f, c.double(other)))}
			}
			results := []*value{c.export(c.reduceDoubles(f))}
			if c.wants(1) {
				results = append(results, c.positionOf(f == kernel.Most))
			}
			return results
		}}
	}
	scan := func(name string, f kernel.Function) operator {
		return single(name, func(c *call) *value { return c.export(c.doubleArg("self").Scan(f, c.self().Axis(c.dim()))) })
	}
	return append([]operator{
		reduction("sum", kernel.Plus), reduction("prod", kernel.Times),
		reduction("amax", kernel.Most), reduction("amin", kernel.Least),
		extreme("max", kernel.Most), extreme("min", kernel.Least),
		single("argmax", func(c *call) *value { return c.positionOf(true) }),
		single("argmin", func(c *call) *value { return c.positionOf(false) }),
		single("mean", func(c *call) *value {
			sum := c.reduceDoubles(kernel.Plus)
			return c.export(sum.Combine(kernel.Over, c.doubleOf(float64(c.self().Len()/max(sum.Len(), 1)))))
		}),
	}, alongAxis(scan("cumsum", kernel.Plus), scan("cumprod", kernel.Times))...)
}

// reduceDoubles folds the argument self along the attribute dim, and returns the result in the node's shape.
func (c *call) reduceDoubles(f kernel.Function) *tensor {
	x := c.self()
	if x.Len() == 0 { // PyTorch has no extreme of nothing.
		return c.doubleOf(float64(array.FromBool(f == kernel.Times))).Expand(c.resultShape()...)
	}
	t, axes := c.double(x), c.reducedAxes(x)
	if axes == axesFrom(x, 0) {
		return t.Reshape(x.Len()).Reduce(f, 0, kernel.F64).Reshape(c.resultShape()...)
	}
	for axis := range x.Rank() {
		if axes&(1<<axis) != 0 {
			t = t.Reduce(f, axis, kernel.F64)
		}
	}
	return t.Reshape(c.resultShape()...)
}

// firstExtreme returns the position of the first NaN along the last axis, or else of the first extreme.
func (c *call) firstExtreme(v *value, largest bool) *value {
	f := kernel.Least
	if largest {
		f = kernel.Most
	}
	g, x, last, n := c.program.arrays, c.double(v), v.Rank()-1, v.Dim(-1)
	isExtreme := x.Combine(kernel.Equal, x.Reduce(f, last, kernel.F64)).Combine(kernel.Most, x.Combine(kernel.NotEqual, x))
	return c.export(isExtreme.Select(g.Arange(n), g.Integer(kernel.I32, int64(n))).Reduce(kernel.Least, last, kernel.I32))
}

// sortDoubles returns the first k positions in the order of the last axis.
func (c *call) sortDoubles(x *value, k int, descending bool) *value {
	flags := uint16(kernel.Positions)
	if descending {
		flags |= kernel.Descending
	}
	return c.export(c.double(x).Sort(flags, k))
}

// checkedPositions returns indices into an axis of some size as a vector of I64, after it has checked them.
func (c *call) checkedPositions(indices *value, size int) *tensor {
	return c.program.arrays.Import(c.Eval(func(in []*array.Array) *array.Array {
		out := array.New(array.Int64, len(in[0].I))
		for i, index := range in[0].I {
			out.I[i] = int64(array.Index(index, size))
		}
		return out
	}, indices))
}

// addDoubles is addRows for float64.
func (c *call) addDoubles(table, rows, updates *value) *value {
	if updates.Len() == 0 {
		return table
	}
	size, width := table.Dim(0), array.Count(table.Shape[1:])
	sums := c.double(table).Reshape(size, width).
		Scatter(kernel.Accumulate, c.checkedPositions(rows, size), c.double(updates).Reshape(rows.Len(), width))
	return c.export(sums.Reshape(table.Shape...))
}

// movesOnDevice reports whether the array kernels should move the elements of some tensors, because one of them is on
// the device as float64.
func (c *call) movesOnDevice(values ...*value) bool {
	return slices.ContainsFunc(values, (*value).IsWide) && c.Kernels.Has(kernel.ArrayMap)
}

// The following methods replace those of the machine, which would move float64 through the module's memory.

// Dense returns v, or a row-major copy of it.
func (c *call) Dense(v *value) *value {
	if !v.IsDense() && c.movesOnDevice(v) {
		return c.export(c.double(v))
	}
	return c.Machine.Dense(v)
}

// Reshape returns v with another shape of the same length.
func (c *call) Reshape(v *value, shape ...int) *value {
	if c.movesOnDevice(v) && !v.IsDense() && array.Restrided(v.Shape, v.Strides(), shape) == nil {
		v = c.Dense(v)
	}
	return c.Machine.Reshape(v, shape...)
}

// Detach returns v, or a copy of it if a later change of a variable would change v too.
func (c *call) Detach(v *value) *value {
	if c.IsVariable(v) && c.movesOnDevice(v) {
		return c.export(c.double(v))
	}
	return c.Machine.Detach(v)
}

// Concat joins tensors along an axis.
func (c *call) Concat(axis int, parts ...*value) *value {
	if !c.movesOnDevice(parts...) {
		return c.Machine.Concat(axis, parts...)
	}
	axis = parts[0].Axis(axis)
	tensors := make([]*tensor, len(parts))
	for i, part := range parts {
		if part.Rank() != parts[0].Rank() || !slices.Equal(with(part.Shape, axis, 0), with(parts[0].Shape, axis, 0)) {
			abort.Errorf("cannot join shapes %v and %v along axis %d", parts[0].Shape, part.Shape, axis)
		}
		tensors[i] = c.double(part)
	}
	return c.export(lazy.Concat(axis, tensors...))
}

// Gather selects positions of an axis. A negative index counts from the end.
func (c *call) Gather(x *value, axis int, indices *value) *value {
	if !c.movesOnDevice(x) || indices.Type.IsFloat() || indices.Len() == 0 {
		return c.Machine.Gather(x, axis, indices)
	}
	axis = x.Axis(axis)
	selected := c.double(x).Gather(axis, c.checkedPositions(indices, x.Dim(axis)))
	return c.export(selected.Reshape(lazy.Replaced(x.Shape, axis, indices.Shape...)...))
}

// convertDoubles converts a tensor of float64 on the device to float32 or to a mask.
func (c *call) convertDoubles(x *value, t array.Type) *value {
	if t == array.Bool {
		return c.export(c.double(x).Combine(kernel.NotEqual, c.doubleOf(0)))
	}
	return c.export(c.double(x).Cast(kernel.F32))
}

// chooseDoubles is choose for float64.
func (c *call) chooseDoubles(condition, yes, no *value) *value {
	return c.export(c.double(condition).Combine(kernel.NotEqual, c.doubleOf(0)).Select(c.double(yes), c.double(no)))
}

// fromBits returns the float64 numbers that have the bits of some integers.
func fromBits(c *call) *value {
	return c.Eval(func(in []*array.Array) *array.Array {
		return &array.Array{Type: array.Double, Shape: in[0].Shape, I: in[0].Cast(array.Int64).I}
	}, c.self())
}

// zeroIfFinite returns a float32 that is zero if all elements of x are finite, and otherwise NaN.
func (c *call) zeroIfFinite(x *value) *value {
	if x.Len() > 0 && c.movesOnDevice(x) {
		zeros := c.double(x).Combine(kernel.Times, c.doubleOf(0)).Cast(kernel.F32)
		return c.export(zeros.Reshape(x.Len()).Reduce(kernel.Plus, 0, kernel.F32))
	}
	c.FixedShapes = true
	defer func() { c.FixedShapes = false }()
	return c.Eval(func(in []*array.Array) *array.Array {
		out := array.New(array.Float32)
		for i := range in[0].Len() {
			out.F[0] += float32(in[0].At(i) * 0)
		}
		return out
	}, x)
}
