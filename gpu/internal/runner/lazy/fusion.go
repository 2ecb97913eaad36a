package lazy

import (
	"cmp"
	"math/bits"
	"slices"

	"idlemesh/gpu/kernel"
)

// An elementwise node gets no command of its own if its only reader can include it in the reader's expression. The node
// then stays without a value, and forms an expression tree with those of its inputs that also have none. The tree's
// leaves are constants and nodes with values. Leaves that are alike, as the shifted slices of a stencil are, share one
// operand of the command.

const maxOperands = 3 // of array_map

// A term estimates the resources that the expression tree below a node would need in one command.
type term struct {
	operands [maxOperands]*value // one leaf for each operand
	count    int                 // number of operands, which may exceed maxOperands
	// The program has the bytes of its instructions, and those of its strides and offsets.
	bytes, addressBytes, stack int
}

func numberBytes(n int) int { return (bits.Len(uint(n)|1) + 6) / 7 }

// addOperand counts a leaf, or an operand of another term. It reports whether that needs an operand of its own.
func (t *term) addOperand(v *value) bool {
	for _, known := range t.operands[:min(t.count, maxOperands)] {
		if known == v {
			return false
		}
		if known.isAlike(v) {
			t.bytes += numberBytes(max(known.offset-v.offset, v.offset-known.offset))
			return false
		}
	}
	if t.count < maxOperands {
		t.operands[t.count] = v
	}
	t.count++
	return true
}

// strideBytes estimates what a leaf adds to the strides of a command with so many elements.
func strideBytes(v *value, count int) (bytes int) {
	if v.len < count {
		bytes = 1
	}
	for _, stride := range v.strides {
		if stride != 1 {
			bytes += numberBytes(stride)
		}
	}
	return bytes
}

// measure sets the term of n, and reports whether one command can probably compute it.
func (n *node) measure() bool {
	t := &n.term
	*t = term{bytes: len(n.op.code), stack: n.op.stack}
	for i, input := range n.inputs {
		leaves := input.term.operands[:input.term.count]
		if input.value != nil {
			t.bytes++
			leaves = []*value{input.value}
		} else {
			t.bytes += input.term.bytes
			t.stack = max(t.stack, i+input.term.stack)
		}
		for _, v := range leaves {
			if t.addOperand(v) {
				t.addressBytes += strideBytes(v, n.len)
			}
		}
	}
	return n.fits()
}

func (n *node) fits() bool {
	t := &n.term
	return t.count <= maxOperands && t.bytes+t.addressBytes <= kernel.MaxProgram && t.stack <= kernel.MaxStack
}

// canWait reports whether n can stay uncomputed, to be fused into its reader's command.
func (n *node) canWait() bool { return n.unreachable && n.readers == 1 && n.fitsReader }

// fuse handles an elementwise node that has been measured. It shrinks the node's tree until that fits in one command.
// It then computes the node too, unless that can be fused into its reader.
func (g *Graph) fuse(n *node) {
	for !n.fits() && g.shrink(n) {
		n.measure()
	}
	if !n.canWait() || !n.fits() {
		g.setValue(n, g.express(n))
	}
}

// shrink computes the input that shrinks the tree of n most. It reports false if no input is left to compute.
func (g *Graph) shrink(n *node) bool {
	if !slices.ContainsFunc(n.inputs, (*node).isFused) {
		return false
	}
	input, mark := slices.MaxFunc(n.inputs, compareSavings), g.machine.Mark()
	g.setValue(input, g.express(input))
	g.machine.Collect(mark)
	return true
}

// compareSavings orders inputs by how much their reader's expression would shrink if they were computed first.
func compareSavings(a, b *node) int {
	switch {
	case !a.isFused():
		return -1
	case !b.isFused():
		return 1
	}
	return cmp.Or(a.term.count-b.term.count, a.term.bytes-b.term.bytes)
}

// isFused reports whether n is waiting to be computed by its reader's command.
func (n *node) isFused() bool { return n.kind == elementwise && n.value == nil }

// prepare compiles the tree below n, which is uncomputed, and counts its leaves as read. The strides of the result are
// those of dst, or will be chosen if that is nil.
func (g *Graph) prepare(n *node, dst *value) *expression {
	e := &g.expression
	for {
		e.compile(n)
		if e.fitsWith(dst) || !g.shrink(n) {
			g.finishLeaves(n)
			return e
		}
	}
}

func (g *Graph) finishLeaves(n *node) {
	for _, input := range n.inputs {
		if input.value == nil {
			g.finishLeaves(input)
		} else {
			g.finishReading(input)
		}
	}
}

// express issues the commands for the tree below n. The result overwrites an operand that has no other use.
func (g *Graph) express(n *node) *value {
	e := g.prepare(n, nil)
	dst := g.resultOf(e)
	g.issue(e, dst)
	if dst.len < n.len {
		return dst.expand(n.shape)
	}
	return dst
}

// resultOf returns the destination for an expression. It has length 1 along an axis on which no operand varies.
func (g *Graph) resultOf(e *expression) *value {
	for i, v := range e.operands[:e.count] {
		isAlike := v.len == e.len && len(v.shape) == len(e.shape) && v.dtype().ElementSize() == e.dtype.ElementSize()
		if !isAlike || e.last[i] != 0 || !g.canOverwrite(v) || !e.canWriteTo(v) {
			continue
		}
		if v.dtype() == e.dtype {
			return v
		}
		retyped := *v
		retyped.start.Type = e.dtype
		return &retyped
	}
	if e.isFlat && !e.isUniform {
		return g.empty(e.dtype, e.shape)
	}
	shape, order := e.resultLayout()
	return g.empty(e.dtype, order.permute(shape)).transpose(order.inverse())
}

// store copies src to dst, which has the same shape and does not overlap it.
func (g *Graph) store(dst, src *value) {
	const maxPlainCopy = 1 << 24
	if src.dtype() == kernel.F32 && dst.dtype() == kernel.F32 && src.isDense() && dst.isDense() && src.len == dst.len &&
		src.len <= maxPlainCopy {
		g.copyWords(dst, src, src.len) // This needs no program, so it costs the module and the device less.
		return
	}
	e := &g.expression
	e.compile(&node{recipe: recipe{shape: src.shape, len: src.len, dtype: src.dtype()}, value: src})
	g.issue(e, dst)
}

// computeInto writes the result of n to dst, which shares no memory with any operand. It counts one reader of n as
// finished.
func (g *Graph) computeInto(dst *value, n *node) {
	switch {
	case n.value != nil:
		g.store(dst, g.take(n))
	case n.kind == joined:
		g.joinInto(dst, n)
	default:
		g.issue(g.prepare(n, dst), dst)
	}
}

func (g *Graph) copyWords(to, from *value, words int) {
	c := kernel.Command{Op: kernel.Copy, Dst: asWords(to), A: asWords(from), M: 1, N: uint32(words)}
	g.machine.Queue(&c, g.checker.Cost(&c))
}
