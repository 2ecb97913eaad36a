package lazy

import (
	"cmp"
	"slices"
	"unsafe"

	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/internal/runner/machine"
	"idlemesh/gpu/kernel"
)

// An elementwise node gets no command of its own if its only reader can include it in the reader's expression. The node
// then stays without a value, and forms an expression tree with those of its inputs that also have none. The tree's
// leaves are constants and nodes with values.

const (
	maxOperands = 3 // of the expression kernel
	wordBytes   = 4
)

// A term holds the resources that the expression tree below a node would need in one command of the expression kernel.
type term struct {
	operands           [maxOperands]*node // the distinct leaves that have values
	count              int                // number of those leaves, which may exceed maxOperands
	bytes, stack, flop int
}

func (t *term) addOperand(n *node) {
	if t.operands[0] == n || t.operands[1] == n || t.operands[2] == n {
		return
	}
	if t.count < maxOperands {
		t.operands[t.count] = n
	}
	t.count++
}

// index returns the position of an operand.
func (t *term) index(n *node) (i int) {
	for t.operands[i] != n {
		i++
	}
	return i
}

// measure sets the term of n, and reports whether one command can compute it.
func (n *node) measure() bool {
	t := &n.term
	t.operands = [maxOperands]*node{}
	t.count = 0
	t.bytes = len(n.op.code)
	t.stack = n.op.stack
	t.flop = n.op.flop
	for i, input := range n.inputs {
		if input.value != nil {
			t.bytes++
			t.addOperand(input)
			continue
		}
		below := &input.term
		t.bytes += below.bytes
		t.stack = max(t.stack, i+below.stack)
		t.flop += below.flop
		for _, operand := range below.operands[:below.count] {
			t.addOperand(operand)
		}
	}
	return n.fits()
}

func (n *node) fits() bool {
	t := &n.term
	return t.count <= maxOperands && t.bytes <= kernel.MaxProgram && t.stack <= kernel.MaxStack &&
		t.flop*n.len <= kernel.MaxFLOP
}

// canWait reports whether n can stay uncomputed, to be fused into its reader's command.
func (n *node) canWait() bool {
	return n.unreachable && n.readers == 1 && n.fitsReader && !n.isStrided()
}

// fuse handles an elementwise node that has been measured. While its tree is too large for one command, fuse computes
// the input that shrinks the tree most. It then computes the node too, unless that can be fused into its reader.
func (g *Graph) fuse(n *node) {
	for !n.fits() {
		g.materialise(slices.MaxFunc(n.inputs, compareSavings))
		n.measure()
	}
	switch {
	case n.isStrided():
		g.setValue(n, g.combineStrided(n))
	case !n.canWait():
		g.setValue(n, g.express(n))
	}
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

func (g *Graph) materialise(n *node) {
	mark := g.machine.Mark()
	g.setValue(n, g.express(n))
	g.machine.Collect(mark)
}

// express issues the command for the tree below n. The result overwrites an operand that has no other use.
func (g *Graph) express(n *node) *machine.Value {
	if n.term.count > 0 && n.hasDenseOperands() {
		c, cost := g.denseCommand(n)
		out := g.denseResult(n)
		c.Dst = g.machine.Address(out)
		g.machine.Queue(&c, cost)
		return out
	}
	var buffer [kernel.MaxProgram]byte
	program := kernel.Expr(g.consume(buffer[:0], n, &n.term))
	operands := make([]*machine.Value, n.term.count)
	for i := range operands {
		operands[i] = n.term.operands[i].value
	}
	return inLayout(operands, func(operands []*machine.Value) *machine.Value {
		for i, v := range operands {
			operands[i] = v.Compact().Donate()
		}
		return g.machine.Express(program, operands...)
	}).Expand(n.shape)
}

// hasDenseOperands reports whether the command for n needs no strides, because each operand is a single number or has
// all the result's elements in row-major order.
func (n *node) hasDenseOperands() bool {
	isSpread := n.term.count > 0 && n.len > 1 // Only scalars: compute once, then broadcast.
	for _, operand := range n.term.operands[:n.term.count] {
		if !operand.isDense || operand.len != n.len && operand.len != 1 {
			return false
		}
		isSpread = isSpread && operand.len == 1
	}
	return !isSpread
}

// denseCommand returns the command for a tree that has dense operands, without its destination.
func (g *Graph) denseCommand(n *node) (kernel.Command, kernel.Cost) {
	const alongL = 3
	c := kernel.Command{Op: kernel.Expression, M: 1, N: 1, K: 1, L: uint32(n.len)}
	t := &n.term
	program := (*[kernel.MaxProgram]byte)(unsafe.Pointer(&c.Params)) // Every supported platform is little-endian.
	g.consume(program[:0], n, t)
	for i, operand := range t.operands[:t.count] {
		*[...]*kernel.Operand{&c.A, &c.B, &c.C}[i] = g.machine.Address(operand.value)
		if operand.len < n.len {
			c.Flags |= kernel.Broadcast(i, alongL)
		}
	}
	return c, kernel.Cost{FLOP: uint64(t.flop * n.len), Bytes: uint64(wordBytes * (t.count + 1) * n.len)}
}

// denseResult returns the destination for the denseCommand of n.
func (g *Graph) denseResult(n *node) *machine.Value {
	operands := n.term.operands[:n.term.count]
	for _, operand := range operands {
		v := operand.value
		isShared := func(other *node) bool { return other != operand && other.value.SharesMemory(v) }
		if operand.len != n.len || slices.ContainsFunc(operands, isShared) || !g.machine.Reclaim(v, n.len) {
			continue
		}
		if len(operand.shape) == len(n.shape) {
			return v
		}
		return v.Window(0, n.shape)
	}
	return g.machine.Empty(array.Float32, n.shape...)
}

// consume appends the stack code for the subtree n of the expression whole, and counts the leaves as read.
func (g *Graph) consume(program []byte, n *node, whole *term) []byte {
	for _, input := range n.inputs {
		if input.value == nil {
			program = g.consume(program, input, whole)
			continue
		}
		program = append(program, kernel.OpLoad+byte(kernel.MaxPlanes*whole.index(input)))
		g.finishReading(input)
	}
	return append(program, n.op.code...)
}

// isStrided reports whether the binary kernel suits a node better, because it reads a large slice in place. The
// expression kernel would need a copy of that slice.
func (n *node) isStrided() bool {
	if len(n.inputs) != 2 || n.op.code[0] >= kernel.OpBinary+byte(kernel.Equal) {
		return false
	}
	a, b := n.inputs[0], n.inputs[1]
	return (a.isSliceOf(n.len) || b.isSliceOf(n.len)) && a.readsMemory() && b.readsMemory()
}

// isSliceOf reports whether the value of n has count distinct elements with gaps between them.
func (n *node) isSliceOf(count int) bool {
	return n.value != nil && !n.isDense && hasGaps(n.value, count)
}

func hasGaps(v *machine.Value, count int) bool {
	return v.Compact().Len() == count && !v.Transpose(v.Layout()...).IsDense()
}

func (n *node) readsMemory() bool { return n.value != nil || n.term.count > 0 }

// combineStrided computes a binary node with the binary kernel, which reads strided operands in place. That kernel
// fuses nothing, so any inputs that were to be fused into n are computed first.
func (g *Graph) combineStrided(n *node) *machine.Value {
	for _, input := range n.inputs {
		if input.isFused() {
			g.materialise(input)
		}
	}
	f := kernel.Function(n.op.code[0] - kernel.OpBinary)
	operands := []*machine.Value{g.take(n.inputs[0]), g.take(n.inputs[1])}
	return inLayout(operands, func(operands []*machine.Value) *machine.Value {
		return g.machine.Binary(f, operands[0], operands[1])
	}).Expand(n.shape)
}
