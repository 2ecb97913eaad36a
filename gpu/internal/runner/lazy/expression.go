package lazy

import (
	"slices"

	"idlemesh/gpu/kernel"
)

// An expression is the tree below a node, compiled for array_map.
type expression struct {
	*node // is the root
	// Each operand is its leaf with the least offset, and last holds the greatest.
	operands [maxOperands]*value
	last     [maxOperands]int
	count    int
	code     []byte
	flop     int
	// Of the loads, smallLoads counts those of elements that are smaller than a word.
	loads, smallLoads int
	// isFlat says that each operand is one number, or has all elements in row-major order. If all are one number, the
	// expression is uniform too.
	isFlat, isUniform bool

	axes []axis // see arrange
}

// An axis has a length, and a stride for Dst and for each operand.
type axis struct {
	length  int
	strides positions
}

// compile fills e from a node. If the node has a value, the expression is a copy.
func (e *expression) compile(n *node) {
	e.node, e.count = n, 0
	e.collect(n)
	e.isFlat, e.isUniform = true, true
	for _, v := range e.operands[:e.count] {
		e.isFlat = e.isFlat && v.isDense() && (v.len == 1 || v.len == n.len)
		e.isUniform = e.isUniform && v.len == 1
	}
	e.writeCode(e.starts(nil))
}

// positions holds a position in Dst and in each operand.
type positions = [1 + maxOperands]int

// starts returns the positions of the first elements. The destination may be nil.
func (e *expression) starts(dst *value) (at positions) {
	if dst != nil {
		at[0] = dst.offset
	}
	for i, v := range e.operands[:e.count] {
		at[1+i] = v.offset
	}
	return at
}

func (e *expression) writeCode(at positions) {
	e.code, e.flop, e.loads, e.smallLoads = e.code[:0], 0, 0, 0
	e.write(e.node, &at)
}

func (e *expression) find(v *value) (i int) {
	for i < e.count && e.operands[i] != v && !e.operands[i].isAlike(v) {
		i++
	}
	return i
}

func (e *expression) collect(n *node) {
	if n.value == nil {
		for _, input := range n.inputs {
			e.collect(input)
		}
		return
	}
	switch v, i := n.value, e.find(n.value); {
	case i == e.count:
		e.operands[i], e.last[i] = v, v.offset
		e.count++
	case v.offset < e.operands[i].offset:
		e.operands[i] = v
	default:
		e.last[i] = max(e.last[i], v.offset)
	}
}

// write appends the code of a node. An operand of small elements starts at a word boundary, so its loads have the rest
// in their offsets.
func (e *expression) write(n *node, at *positions) {
	if v := n.value; v != nil {
		i, rest := e.find(v), 0
		if v.dtype().ElementSize() < wordBytes {
			_, rest = v.address(at[1+i])
			e.smallLoads++
		}
		e.loads++
		e.code = kernel.AppendLoad(e.code, i, v.offset-e.operands[i].offset+rest)
		return
	}
	for _, input := range n.inputs {
		e.write(input, at)
	}
	e.code = append(e.code, n.op.code...)
	e.flop += n.op.flop
}

// canWriteTo reports whether each element of dst overwrites at most its own operands.
func (e *expression) canWriteTo(dst *value) bool {
	for i, v := range e.operands[:e.count] {
		isSame := v.offset == dst.offset && e.last[i] == dst.offset && v.isAlike(dst)
		if !isSame && v.sharesMemory(dst) {
			return false
		}
	}
	return true
}

// resultLayout returns the shape of the distinct results, and the layout that suits the operands.
func (e *expression) resultLayout() (shape []int, order layout) {
	shape = slices.Repeat([]int{1}, len(e.shape))
	var model *value
	for _, v := range slices.Backward(e.operands[:e.count]) {
		for i, n := range e.shape {
			if v.strideIn(len(shape), i) != 0 {
				shape[i] = n
			}
		}
		if v.distinct() == e.len && len(v.shape) == len(shape) {
			model = v
		}
	}
	if model != nil {
		return shape, layoutOf(model)
	}
	return shape, shortAxesFirst(shape)
}

// arrange sets the axes, from the outermost in dst to the innermost. It merges neighbours wherever the strides allow.
func (e *expression) arrange(dst *value) {
	e.axes = e.axes[:0]
	if e.isFlat && dst.isDense() {
		only := axis{length: dst.len, strides: [...]int{1, 1, 1, 1}}
		for i, v := range e.operands[:e.count] {
			only.strides[1+i] = min(v.len-1, 1)
		}
		e.axes = append(e.axes, only)
		return
	}
	for i, n := range dst.shape {
		a := axis{length: n}
		a.strides[0] = dst.strideIn(len(dst.shape), i)
		for j, v := range e.operands[:e.count] {
			a.strides[1+j] = v.strideIn(len(dst.shape), i)
		}
		if n > 1 {
			e.axes = append(e.axes, a)
		}
	}
	slices.SortFunc(e.axes, func(a, b axis) int { return b.strides[0] - a.strides[0] })
	for i := len(e.axes) - 1; i > 0; i-- {
		inner, outer := e.axes[i], &e.axes[i-1]
		for j := range inner.strides {
			inner.strides[j] *= inner.length
		}
		if inner.strides == outer.strides {
			*outer = axis{outer.length * inner.length, e.axes[i].strides}
			e.axes = slices.Delete(e.axes, i, i+1)
		}
	}
}
