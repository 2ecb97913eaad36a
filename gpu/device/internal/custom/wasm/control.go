package wasm

import (
	"slices"

	"idlemesh/gpu/device/internal/custom/ir"
)

// A block is an open block, loop, if, or body of a function.
type block struct {
	signature signature
	isLoop    bool
	label     uint32
	height    int // height of the stack below the block's operands
	next      int // the index of its next else or end

	edges []edge // the paths to the end of a block that is not a loop

	// A loop has a variable for each local that it assigns, and then for each of its parameters.
	assigned  []uint32
	variables []ir.Reg

	otherwise *branch // nil unless the block is the first part of an if

	isShort     bool // see isShortIf; only such a block has the following fields
	condition   ir.Cond
	firstValues []ir.Reg
}

// An edge is a path to the end of a block.
type edge struct {
	place  int      // where the path can assign variables
	values []ir.Reg // the locals' values, followed by the block's results
}

// A branch is the state in which the second part of an if starts.
type branch struct {
	label          uint32
	locals, params []ir.Reg
}

func (c *compiler) innermost() *block { return c.blocks[len(c.blocks)-1] }

// compileControl compiles the control instruction at index pc, such as a block, a branch or an end.
func (c *compiler) compileControl(pc int) {
	switch in := &c.call.body.code[pc]; in.op {
	case opUnreachable:
		c.stop()
	case opFaultIf:
		c.faultIf(c.NonZero(c.pop(ir.I32)), ir.Unreachable)
	case opBlock:
		c.open(in)
	case opLoop:
		c.openLoop(pc)
	case opIf:
		c.openIf(pc)
	case opElse:
		c.startElse()
		c.innermost().next = in.next
	case opEnd:
		c.close()
	case opBr:
		c.branchIf(ir.Cond{}, in.index)
		c.isDead = true
	case opBrIf:
		c.branchIf(c.NonZero(c.pop(ir.I32)), in.index)
	case opBrTable:
		c.branchByTable(c.pop(ir.I32), in.labels, 0)
		c.isDead = true
	case opReturn:
		c.branchIf(ir.Cond{}, uint32(len(c.blocks)-1-c.call.base))
		c.isDead = true
	}
}

func (c *compiler) open(in *instruction) *block {
	if len(c.blocks) >= maxDepth {
		c.refuse("it nests more than %d blocks and calls", maxDepth)
	}
	params := c.popAll(in.block.params)
	b := &block{signature: in.block, label: c.NewLabel(), height: len(c.stack), next: in.next}
	c.blocks = append(c.blocks, b)
	c.push(params...)
	return b
}

// openLoop starts a loop. Each local that the loop assigns, and each of its parameters, gets a variable that acts as a
// phi node. Fuel is checked at the start of every iteration.
func (c *compiler) openLoop(pc int) {
	code, locals := c.call.body.code, c.call.locals
	b := c.open(&code[pc])
	b.isLoop = true
	c.spend(b.next - pc)
	for _, in := range code[pc:b.next] {
		if in.op == opLocalSet || in.op == opLocalTee {
			b.assigned = append(b.assigned, in.index)
		}
	}
	slices.Sort(b.assigned)
	b.assigned = slices.Compact(b.assigned)
	initial := c.loopValues(b)
	for _, value := range initial {
		b.variables = append(b.variables, c.NewVariable(c.TypeOf(value)))
	}
	c.Assign(b.variables, initial)
	for i, local := range b.assigned {
		locals[local] = b.variables[i]
	}
	copy(c.stack[b.height:], b.variables[len(b.assigned):])
	c.payFuel()
	c.Emit(ir.Instr{Op: ir.Loop, Imm: b.label})
	c.checkFuel()
}

// loopValues returns what the variables of a loop get if an iteration starts now.
func (c *compiler) loopValues(loop *block) (values []ir.Reg) {
	for _, local := range loop.assigned {
		values = append(values, c.call.locals[local])
	}
	c.spend(len(values))
	return append(values, c.peek(loop.signature.params)...)
}

func (c *compiler) peek(types []ir.Type) []ir.Reg {
	values := c.popAll(types)
	c.push(values...)
	return values
}

// openIf begins the block of the if instruction at pc, and saves the locals and the operands for its else branch. It
// emits the jump to that branch, unless the if is short enough to run both branches and select their results.
func (c *compiler) openIf(pc int) {
	code, condition := c.call.body.code[pc:], c.NonZero(c.pop(ir.I32))
	b := c.open(&code[0])
	c.spend(len(c.call.locals))
	b.otherwise = &branch{c.NewLabel(), slices.Clone(c.call.locals), slices.Clone(c.stack[b.height:])}
	if isShortIf(code) {
		b.isShort, b.condition = true, condition
		return
	}
	c.payFuel()
	c.JumpIf(condition.Not(), b.otherwise.label)
}

// startElse ends the first branch of the innermost if, and restores the locals and the stack for its second branch.
func (c *compiler) startElse() {
	b := c.innermost()
	switch {
	case b.isShort:
		c.endFirstBranch(b)
	case c.isDead:
		c.unpaid = 0
	default:
		c.checkHeight(b)
		c.branchIf(ir.Cond{}, 0)
	}
	c.Place(b.otherwise.label)
	c.call.locals, c.stack = b.otherwise.locals, append(c.stack[:b.height], b.otherwise.params...)
	c.isDead, b.otherwise = false, nil
}

func (c *compiler) checkHeight(b *block) {
	if len(c.stack) != b.height+len(b.signature.results) {
		c.refuse("the module is malformed: a block ends with the wrong number of values")
	}
	c.peek(b.signature.results)
}

// close compiles the end of the innermost block, and merges the paths that reach it.
func (c *compiler) close() {
	b := c.innermost()
	if b.otherwise != nil {
		c.startElse()
	}
	if !c.isDead {
		c.checkHeight(b)
	}
	switch {
	case b.isLoop:
		c.Emit(ir.Instr{Op: ir.EndLoop})
	case b.isShort:
		c.selectBranch(b)
	case len(b.edges) > 0:
		c.join(b)
	}
	c.blocks = c.blocks[:len(c.blocks)-1]
}

// join merges the paths to the end of b. A value that differs between them gets a variable, which each path assigns.
func (c *compiler) join(b *block) {
	c.payFuel()
	if !c.isDead {
		c.addEdge(b)
	}
	c.Place(b.label)
	merged := slices.Clone(b.edges[0].values)
	for i, first := range merged {
		if !slices.ContainsFunc(b.edges, func(e edge) bool { return e.values[i] != first }) {
			continue
		}
		merged[i] = c.NewVariable(c.TypeOf(first))
		for _, e := range b.edges {
			c.AssignAt(e.place, merged[i], e.values[i])
		}
		c.assignments += len(b.edges)
		c.spend(0)
	}
	c.continueWith(b, merged)
}

// valuesAtEnd returns the values of the locals, and then those that b would have as its results if it ended now.
func (c *compiler) valuesAtEnd(b *block) []ir.Reg {
	c.spend(len(c.call.locals))
	return slices.Concat(c.call.locals, c.peek(b.signature.results))
}

// continueWith sets the state after b from values like those of valuesAtEnd.
func (c *compiler) continueWith(b *block, values []ir.Reg) {
	locals := len(c.call.locals)
	c.call.locals, c.stack = values[:locals], append(c.stack[:b.height], values[locals:]...)
	c.isDead = false
}

func (c *compiler) addEdge(b *block) { b.edges = append(b.edges, edge{c.Reserve(), c.valuesAtEnd(b)}) }

// branchIf goes to the label at a depth if a condition holds.
func (c *compiler) branchIf(condition ir.Cond, depth uint32) {
	if int64(depth) >= int64(len(c.blocks)-c.call.base) {
		c.refuse("the module is malformed: a branch leaves its function")
	}
	b := c.blocks[len(c.blocks)-1-int(depth)]
	c.payFuel()
	if !b.isLoop { // Nothing reads the variables of a later label here, so the assignments need no condition.
		c.addEdge(b)
		c.JumpIf(condition, b.label)
		return
	}
	after := c.NewLabel()
	if condition.Test != ir.Always {
		c.JumpIf(condition.Not(), after)
	}
	c.Assign(b.variables, c.loopValues(b))
	c.JumpIf(ir.Cond{}, b.label)
	c.Place(after)
}

// branchByTable compiles br_table as a binary search among labels, of which labels[0] belongs to the index first. The
// last label also takes all larger indices.
func (c *compiler) branchByTable(index ir.Reg, labels []uint32, first int) {
	c.spend(len(labels))
	if !slices.ContainsFunc(labels, func(l uint32) bool { return l != labels[0] }) {
		c.branchIf(ir.Cond{}, labels[0])
		return
	}
	half, upper := len(labels)/2, c.NewLabel()
	c.payFuel()
	c.JumpIf(c.Compare(ir.LessU, index, uint64(first+half)).Not(), upper)
	c.branchByTable(index, labels[:half], first)
	c.Place(upper)
	c.branchByTable(index, labels[half:], first+half)
}
