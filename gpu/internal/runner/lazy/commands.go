package lazy

import (
	"cmp"
	"slices"
	"unsafe"

	"idlemesh/gpu/kernel"
)

// This file turns an expression into commands of array_map.

// maxAxes is the number of axes that a command has.
const maxAxes = 4

// encode fills in the sizes and the program of a command for at most maxAxes axes. The first elements of Dst and of the
// operands are at the given positions. It reports false if the program is too long.
func (e *expression) encode(c *kernel.Command, dst *value, axes []axis, at positions) bool {
	var buffer [4 * kernel.MaxProgram]byte
	lengths, code := [maxAxes]uint32{1, 1, 1, 1}, buffer[:0]
	first := maxAxes - len(axes)
	for i, a := range axes {
		lengths[first+i] = uint32(a.length)
	}
	c.Op, c.M, c.N, c.K, c.L = kernel.ArrayMap, lengths[0], lengths[1], lengths[2], lengths[3]
	for operand := range 1 + e.count {
		if len(axes) == 1 && axes[0].strides[operand] == 1 {
			continue
		}
		var strides [maxAxes]uint32
		for i, a := range axes {
			strides[first+i] = uint32(a.strides[operand])
		}
		var flags uint16
		code, flags = kernel.AppendStrides(code, operand, &lengths, &strides)
		c.Flags |= flags
	}
	var rest int
	c.Dst, rest = dst.address(at[0])
	if dst.dtype().ElementSize() < wordBytes {
		code = append(code, byte(rest))
	}
	for i, v := range e.operands[:e.count] {
		*[...]*kernel.Operand{&c.A, &c.B, &c.C}[i], _ = v.address(at[1+i])
	}
	code = append(code, e.code...)
	program := (*[kernel.MaxProgram]byte)(unsafe.Pointer(&c.Params)) // Every supported platform is little-endian.
	return copy(program[:], code) == len(code)
}

// elementCost returns an upper bound of what one element costs.
func (e *expression) elementCost() kernel.Cost {
	const accessBytes = 32
	return kernel.Cost{FLOP: uint64(e.flop), Bytes: uint64(accessBytes * (1 + e.loads))}
}

// maxLen returns how many elements one command can compute.
func (e *expression) maxLen() int {
	cost := e.elementCost()
	return int(min(kernel.MaxFLOP/max(cost.FLOP, 1), kernel.MaxBytes/cost.Bytes))
}

// fitsWith reports whether the program has room for the strides, if the result goes to dst. A nil dst stands for a new
// result.
func (e *expression) fitsWith(dst *value) bool {
	const flatBytes = 1 + maxOperands // An operand may need a stride of zero, and Dst an offset.
	if e.isFlat && (dst == nil || dst.isDense()) && len(e.code)+e.smallLoads+flatBytes <= kernel.MaxProgram {
		return true
	}
	if dst == nil {
		shape, order := e.resultLayout()
		dense := &value{start: kernel.Operand{Type: e.dtype}, shape: order.permute(shape), len: e.len}
		dst = dense.transpose(order.inverse())
	}
	e.arrange(dst)
	code := e.code
	if len(e.axes) > maxAxes || dst.len > e.maxLen() { // Later commands may need an offset for each small load.
		e.code = append(code, make([]byte, e.smallLoads)...)
	}
	fits := e.encode(new(kernel.Command), dst, longestAxes(e.axes, maxAxes), e.starts(dst))
	e.code = code
	return fits
}

// longestAxes returns at most n of some axes in their order.
func longestAxes(axes []axis, n int) []axis {
	for len(axes) > n {
		i := shortestAxis(axes)
		axes = slices.Delete(slices.Clone(axes), i, i+1)
	}
	return axes
}

func shortestAxis(axes []axis) int {
	return slices.Index(axes, slices.MinFunc(axes, func(a, b axis) int { return cmp.Compare(a.length, b.length) }))
}

// issue queues the commands that write an expression to dst.
func (g *Graph) issue(e *expression, dst *value) {
	e.arrange(dst)
	g.issuePart(e, dst, e.axes, e.starts(dst))
}

// issuePart queues one command if that can take the axes. Otherwise it divides the longest axis if there are too many
// elements, or takes the shortest one position by position.
func (g *Graph) issuePart(e *expression, dst *value, axes []axis, at positions) {
	count := 1
	for _, a := range axes {
		count *= a.length
	}
	var c kernel.Command
	if len(axes) <= maxAxes && count <= e.maxLen() && e.encode(&c, dst, axes, at) {
		cost := e.elementCost()
		g.machine.Queue(&c, kernel.Cost{FLOP: cost.FLOP * uint64(count), Bytes: cost.Bytes * uint64(count)})
		return
	}
	i, step := shortestAxis(axes), 1
	if count > e.maxLen() {
		i = slices.Index(axes, longestAxes(axes, 1)[0])
		step = (axes[i].length + 1) / 2
	}
	for first := 0; first < axes[i].length; first += step {
		part, from := slices.Clone(axes), at
		if part[i].length = min(step, axes[i].length-first); part[i].length == 1 {
			part = slices.Delete(part, i, i+1)
		}
		for j, stride := range axes[i].strides {
			from[j] += first * stride
		}
		e.writeCode(from)
		g.issuePart(e, dst, part, from)
	}
}
