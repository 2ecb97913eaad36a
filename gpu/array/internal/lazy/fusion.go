package lazy

import (
	"cmp"
	"slices"

	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/internal/runner/machine"
	"idlemesh/gpu/kernel"
)

const (
	maxOperands   = 3 // of the expression kernel
	constantBytes = 5 // of the instruction that pushes a number
)

// A term is a tree of elementwise operations for which no command has been issued yet. Its leaves are constants and
// values, and each leaf holds a reference to its value.
type term struct {
	value *machine.Value
	op    operation
	args  []*term

	// The remaining fields are what the whole tree needs of the kernel.
	operands           []*machine.Value
	bytes, stack, flop int
}

func (g *Graph) leaf(v *machine.Value) *term {
	g.machine.Retain(v)
	return &term{value: v, operands: []*machine.Value{v}, bytes: 1, stack: 1}
}

func newTerm(op operation, args []*term) *term {
	t := &term{op: op, args: args, bytes: 1, stack: 1, flop: 1}
	switch op.code {
	case kernel.OpConstant:
		t.bytes = constantBytes
	case kernel.OpUnary:
		t.flop = kernel.ExpFLOP
	}
	for i, arg := range args {
		t.bytes += arg.bytes
		t.flop += arg.flop
		t.stack = max(t.stack, i+arg.stack)
		for _, v := range arg.operands {
			if !slices.Contains(t.operands, v) {
				t.operands = append(t.operands, v)
			}
		}
	}
	return t
}

// fits reports whether one command can compute so many elements of the term.
func (t *term) fits(count int) bool {
	return len(t.operands) <= maxOperands && t.bytes <= kernel.MaxProgram && t.stack <= kernel.MaxStack &&
		t.flop*count <= kernel.MaxFLOP
}

// fuse gives an elementwise node a term if its only reader can continue that, and otherwise a value.
func (g *Graph) fuse(n *node) {
	args := make([]*term, len(n.inputs))
	for i, input := range n.inputs {
		switch {
		case input.isConstant():
			args[i] = newTerm(input.op, nil)
		case input.term != nil:
			args[i] = input.term
		default:
			args[i] = g.leaf(input.value)
		}
		g.finishReading(input)
	}
	count := array.Count(n.shape)
	t := newTerm(n.op, args)
	for !t.fits(count) {
		largest := slices.Index(args, slices.MaxFunc(args, compareSizes))
		args[largest] = g.toLeaf(args[largest])
		t = newTerm(n.op, args)
	}
	switch {
	case t.isStrided(count):
		n.value = g.combineStrided(t).Expand(n.shape)
	case n.isFusable():
		n.term = t
	default:
		n.value = g.express(t).Expand(n.shape)
	}
	g.machine.Retain(n.value)
}

// compareSizes orders terms by what their replacement with a leaf would save. It puts the leaves first.
func compareSizes(a, b *term) int {
	return cmp.Or(min(len(a.args), 1)-min(len(b.args), 1), len(a.operands)-len(b.operands), a.bytes-b.bytes)
}

// isFusable reports whether only one elementwise node reads n, and reads each element once.
func (n *node) isFusable() bool {
	return n.unreachable && n.readers == 1 && n.reader.compute == nil &&
		array.Count(n.reader.shape) == array.Count(n.shape)
}

func (g *Graph) toLeaf(t *term) *term {
	if t.value != nil {
		return t
	}
	defer g.machine.Collect(g.machine.Mark())
	return g.leaf(g.express(t))
}

// express issues the command for a term. The result overwrites an operand that has no other use.
func (g *Graph) express(t *term) *machine.Value {
	program := g.consume(t, t.operands)
	return inLayout(t.operands, func(operands []*machine.Value) *machine.Value {
		for i, v := range operands {
			operands[i] = v.Compact().Donate()
		}
		return g.machine.Express(program, operands...)
	})
}

// consume returns the program of a term, and drops the references of its leaves.
func (g *Graph) consume(t *term, operands []*machine.Value) kernel.Expr {
	if t.value != nil {
		g.machine.Release(t.value)
		return machine.Arg(slices.Index(operands, t.value))
	}
	var args [3]kernel.Expr
	for i, arg := range t.args {
		args[i] = g.consume(arg, operands)
	}
	return t.op.encode(args[:])
}

// isStrided reports whether the binary kernel suits a term better, because it reads a large slice in place. The
// expression kernel would need a copy of that slice.
func (t *term) isStrided(count int) bool {
	if t.op.code != kernel.OpBinary || t.op.function >= kernel.Equal {
		return false
	}
	isSlice := func(arg *term) bool {
		v := arg.value
		return v != nil && !v.IsDense() && v.Compact().Len() == count && !v.Transpose(v.Layout()...).IsDense()
	}
	isConstant := func(arg *term) bool { return len(arg.operands) == 0 }
	return slices.ContainsFunc(t.args, isSlice) && !slices.ContainsFunc(t.args, isConstant)
}

func (g *Graph) combineStrided(t *term) *machine.Value {
	a, b := g.toLeaf(t.args[0]).value, g.toLeaf(t.args[1]).value
	g.machine.Release(a)
	g.machine.Release(b)
	return inLayout([]*machine.Value{a, b}, func(operands []*machine.Value) *machine.Value {
		return g.machine.Binary(t.op.function, operands[0], operands[1])
	})
}
