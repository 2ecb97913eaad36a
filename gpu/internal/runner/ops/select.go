package ops

import (
	"cmp"
	"slices"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
)

func selectOperators() []operator {
	return []operator{
		{"TopK", topK}, {"Unique", unique}, single("Compress", compress), single("NonMaxSuppression", suppress),
		single("NonZero", func(c *call) *value { return c.nonZero(c.in(0)) }),
	}
}

// compareElements orders two elements of an array.
func compareElements(a *array.Array, i, j int) int {
	if a.Type.IsFloat() {
		return cmp.Compare(a.F[i], a.F[j])
	}
	return cmp.Compare(a.I[i], a.I[j])
}

func topK(c *call) []*value {
	axis, k, largest := c.Int("axis", -1), c.list("k", 1)[0], c.Int("largest", 1) != 0
	x := c.in(0).Move(axis, -1)
	n, shape := x.Dim(-1), with(x.Shape, x.Rank()-1, k)
	if k > n {
		abort.Errorf("k is %d, but the axis has length %d", k, n)
	}
	results := c.Compute(func(in []*array.Array) []*array.Array {
		values, indices := array.New(in[0].Type, shape...), array.New(array.Int64, shape...)
		for row := range array.Count(shape[:len(shape)-1]) {
			order := sequence(n)
			slices.SortFunc(order, func(i, j int) int {
				if largest {
					return cmp.Or(compareElements(in[0], row*n+j, row*n+i), i-j)
				}
				return cmp.Or(compareElements(in[0], row*n+i, row*n+j), i-j)
			})
			for i, from := range order[:k] {
				values.Copy(row*k+i, in[0], row*n+from, 1)
				indices.I[row*k+i] = int64(from)
			}
		}
		return []*array.Array{values, indices}
	}, x)
	return []*value{results[0].Move(-1, axis), results[1].Move(-1, axis)}
}

// nonZero returns the indices of the nonzero elements, with one row for each axis.
func (c *call) nonZero(x *value) *value {
	return c.Eval(func(in []*array.Array) *array.Array {
		var found []int
		count := 0
		for i, index := range array.Indices(in[0].Shape) {
			if in[0].At(i) != 0 {
				found, count = append(found, index...), count+1
			}
		}
		out := array.Ints(found...)
		out.Shape = []int{count, len(in[0].Shape)}
		return out
	}, x).Transpose(1, 0)
}

// optionalAxis returns input 0 and the attribute axis, or the flattened input if there is no such attribute.
func (c *call) optionalAxis() (*value, int) {
	if c.Attribute("axis").Ints == nil {
		return c.Reshape(c.in(0), c.in(0).Len()), 0
	}
	return c.in(0), c.Int("axis", 0)
}

func compress(c *call) *value {
	x, axis := c.optionalAxis()
	return c.Gather(x, axis, c.nonZero(c.in(1)).At(0, 0))
}

func unique(c *call) []*value {
	x, axis := c.optionalAxis()
	n, sorted := x.Dim(axis), c.Int("sorted", 1) != 0
	results := c.Compute(func(in []*array.Array) []*array.Array {
		groups := equalRows(in[0], n)
		if !sorted {
			slices.SortFunc(groups, func(a, b []int) int { return a[0] - b[0] })
		}
		first, inverse, counts := make([]int, len(groups)), make([]int, n), make([]int, len(groups))
		for i, rows := range groups {
			first[i], counts[i] = rows[0], len(rows)
			for _, row := range rows {
				inverse[row] = i
			}
		}
		return []*array.Array{array.Ints(first...), array.Ints(inverse...), array.Ints(counts...)}
	}, x.Move(axis, 0))
	return append([]*value{c.Gather(x, axis, results[0])}, results...)
}

// equalRows groups the numbers of the n rows of an array by their contents, in lexicographic order.
func equalRows(a *array.Array, n int) (groups [][]int) {
	compareRows := func(i, j int) (order int) {
		for k, width := 0, a.Len()/n; k < width && order == 0; k++ {
			order = compareElements(a, i*width+k, j*width+k)
		}
		return order
	}
	rows := sequence(n)
	slices.SortStableFunc(rows, compareRows)
	for i, row := range rows {
		if i == 0 || compareRows(rows[i-1], row) != 0 {
			groups = append(groups, nil)
		}
		groups[len(groups)-1] = append(groups[len(groups)-1], row)
	}
	return groups
}

// overlap returns the intersection over union of two boxes, given by two corners or by their centre and size.
func overlap(a, b []float32, centred bool) float32 {
	extent := func(box []float32, axis int) (low, high float32) {
		p, q := box[axis], box[2+axis]
		if centred {
			return p - q/2, p + q/2
		}
		return min(p, q), max(p, q)
	}
	var areaA, areaB, shared float32 = 1, 1, 1
	for axis := range 2 {
		lowA, highA := extent(a, axis)
		lowB, highB := extent(b, axis)
		areaA, areaB = areaA*(highA-lowA), areaB*(highB-lowB)
		shared *= max(0, min(highA, highB)-max(lowA, lowB))
	}
	return shared / (areaA + areaB - shared)
}

func suppress(c *call) *value {
	centred, classes, n, zero := c.flag("center_point_box"), c.in(1).Dim(1), c.in(1).Dim(2), []float32{0}
	limit, threshold, floor := slices.Concat(c.numbers(2), zero)[0], slices.Concat(c.numbers(3), zero)[0], c.numbers(4)
	return c.Eval(func(in []*array.Array) *array.Array {
		var selected []int
		for row := range array.Count(in[1].Shape[:2]) {
			boxes, scores := in[0].F[row/classes*n*4:], in[1].F[row*n:][:n]
			order := slices.DeleteFunc(sequence(n), func(i int) bool { return floor != nil && scores[i] <= floor[0] })
			slices.SortStableFunc(order, func(i, j int) int { return cmp.Compare(scores[j], scores[i]) })
			for kept := float32(0); len(order) > 0 && kept < limit; kept++ {
				best := order[0]
				selected = append(selected, row/classes, row%classes, best)
				order = slices.DeleteFunc(order[1:], func(i int) bool {
					return overlap(boxes[4*best:], boxes[4*i:], centred) > threshold
				})
			}
		}
		out := array.Ints(selected...)
		out.Shape = []int{len(selected) / 3, 3}
		return out
	}, c.float(0), c.float(1))
}
