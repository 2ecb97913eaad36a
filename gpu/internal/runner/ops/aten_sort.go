package ops

import (
	"cmp"
	"math"
	"slices"
	"sort"

	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/kernel"
)

func atenSortOperators() []operator {
	return append(alongAxis(
		operator{"sort", func(c *call) []*value { return c.sorted(c.flag("descending")) }},
		operator{"topk", func(c *call) []*value { return c.sorted(c.flag("largest")) }},
		operator{"cummax", func(c *call) []*value { return c.runningExtreme(1) }},
		operator{"cummin", func(c *call) []*value { return c.runningExtreme(-1) }},
	), single("searchsorted", searchSorted))
}

// order compares element i of a with element j of b. As in PyTorch, NaN is above every number.
func order(a *array.Array, i int, b *array.Array, j int) int {
	if a.Type.IsFloat() {
		return cmp.Compare(-b.F[j], -a.F[i]) // Compare puts NaN first.
	}
	if a.Type == array.Double {
		return cmp.Compare(-b.At(j), -a.At(i))
	}
	return cmp.Compare(a.I[i], b.I[j])
}

func isNaN(a *array.Array, i int) bool { return math.IsNaN(a.At(i)) }

// sorted returns the first elements in order along the attribute dim, as many as the result has, and their positions.
// Equal elements keep their order.
func (c *call) sorted(descending bool) []*value {
	axis := c.Int("dim", -1)
	x := c.self().Move(axis, -1)
	n := x.Dim(-1)
	k := c.Int("k", n)
	var positions *value
	if c.movesOnDevice(x) {
		positions = c.sortDoubles(x, k, descending)
	} else if onDevice(x) && k < n && n <= maxExact {
		x = c.Dense(x)
		positions = c.Reshape(c.topPositions(c.matrix(x, -1), k, descending), with(x.Shape, x.Rank()-1, k)...)
	} else {
		positions = c.sortedPositions(x, k, descending)
	}
	return []*value{c.gatherElements(x, -1, positions).Move(-1, axis), positions.Move(-1, axis)}
}

// sortedPositions sorts the last axis on the host, and keeps the first k positions.
func (c *call) sortedPositions(x *value, k int, descending bool) *value {
	n, shape := x.Dim(-1), with(x.Shape, x.Rank()-1, k)
	direction := 1
	if descending {
		direction = -1
	}
	return c.Eval(func(in []*array.Array) *array.Array {
		out, row := array.New(array.Int64, shape...), make([]int, n)
		for r := range out.Len() / k {
			for i := range row {
				row[i] = i
			}
			slices.SortFunc(row, func(i, j int) int { return cmp.Or(direction*order(in[0], r*n+i, in[0], r*n+j), i-j) })
			for i, position := range row[:k] {
				out.I[r*k+i] = int64(position)
			}
		}
		return out
	}, x)
}

// topPositions selects k positions in each row of a matrix on the device, so that only those cross the bus.
func (c *call) topPositions(x *value, k int, descending bool) *value {
	if !descending { // The kernel puts NaN last, which is right for this direction.
		_, positions := c.TopK(c.Unary(kernel.Neg, x, 0, 0), k)
		return positions
	}
	_, numbers := c.TopK(x, k)
	found, nans := c.TopK(c.Express(x0.Combine(kernel.NotEqual, x0), x), k)
	return c.Eval(func(in []*array.Array) *array.Array {
		out := in[2].Clone()
		for start := 0; start < out.Len(); start += k {
			if count := slices.Index(in[1].F[start:start+k], 0); count >= 0 {
				copy(out.I[start+count:start+k], in[0].I[start:])
			}
		}
		return out
	}, numbers, found, nans)
}

// firstInOrder returns the position of the first NaN along the last axis, or else of the first extreme.
func (c *call) firstInOrder(x *value, largest bool) *value {
	n, shape := x.Dim(-1), x.Shape[:x.Rank()-1]
	return c.Eval(func(in []*array.Array) *array.Array {
		a, out := in[0], array.New(array.Int64, shape...)
		for row := range out.I {
			best := row * n
			for i := best + 1; i < (row+1)*n && !isNaN(a, best); i++ {
				if sign := order(a, i, a, best); isNaN(a, i) || sign != 0 && (sign > 0) == largest {
					best = i
				}
			}
			out.I[row] = int64(best - row*n)
		}
		return out
	}, x)
}

// runningExtreme computes cummax for the direction 1, and cummin for -1. The last extreme or NaN wins.
func (c *call) runningExtreme(direction int) []*value {
	x := c.self().Move(c.dim(), -1)
	n := x.Dim(-1)
	positions := c.Eval(func(in []*array.Array) *array.Array {
		a, out, best := in[0], array.New(array.Int64, in[0].Shape...), 0
		for i := range out.I {
			if i%n == 0 || isNaN(a, i) || !isNaN(a, best) && direction*order(a, i, a, best) >= 0 {
				best = i
			}
			out.I[i] = int64(best % n)
		}
		return out
	}, x)
	return []*value{c.gatherElements(x, -1, positions).Move(-1, c.dim()), positions.Move(-1, c.dim())}
}

// searchSorted takes one sequence for all values, or one for each row. Both have the same type.
func searchSorted(c *call) *value {
	sequences, x := c.arg("sorted_sequence"), c.self()
	n, right, t := sequences.Dim(-1), c.flag("right"), c.resultType()
	perSequence := x.Len() / array.Count(sequences.Shape[:sequences.Rank()-1])
	return c.Eval(func(in []*array.Array) *array.Array {
		out := array.New(t, in[1].Shape...)
		for i := range out.I {
			out.I[i] = int64(sort.Search(n, func(j int) bool {
				sign := order(in[0], i/perSequence*n+j, in[1], i)
				return !isNaN(in[1], i) && (sign > 0 || sign == 0 && !right)
			}))
		}
		return out
	}, sequences, x)
}
