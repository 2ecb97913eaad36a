package trial

import (
	"math"
	"math/rand/v2"
	"slices"

	"idlemesh/gpu/device/internal/custom/ir"
	"idlemesh/gpu/device/internal/custom/wasm"
)

// Each function of a generated kernel starts with these locals: two i32, a value of each type, and the address of its
// frame. The counters of its loops and its further variables follow.
const (
	itemLocal     = 0
	rowLocal      = 1
	frameLocal    = 6
	firstCounter  = 7
	maxLoops      = 3
	firstVariable = firstCounter + maxLoops
)

const (
	// A masked access starts within this many bytes, and each window has at least twice as many.
	reach     = 32
	frameSize = 2 * reach
	helpers   = 2
	stash     = wasm.StackAddress + (1+helpers)*frameSize
	stashSize = 8
)

// A generator writes one random kernel.
type generator struct {
	*rand.Rand
	*Function
	module   Module
	numerics []numeric
	// A wild kernel does not keep its addresses and its cells in range, and its loops may be endless.
	isWild bool
	// In a regular kernel, all items mostly take the same jumps and use the same words of the stack, and none accumulates.
	// A CPU then needs few masks.
	isRegular bool
	// With windows, rowLocal holds the address of the first input, and the top of the stack that of the second.
	hasWindows bool

	index     int    // of the current function
	variables int    // in each function; a multiple of 4, with the types in turn
	labels    []bool // whether each open block is one to which a statement may branch
	loops     int
}

// Generate returns a random kernel that stays within its windows and its fuel, so any Wasm runtime has its results.
func Generate(seed uint64) Case { return generate(seed, false, false) }

// GenerateWild returns a random kernel whose items, unlike those from Generate, also run into every kind of fault.
func GenerateWild(seed uint64) Case { return generate(seed, true, false) }

// GenerateLaunch returns a random kernel with two inputs, whose addresses take every kind of path. Half of them keep
// their rows.
func GenerateLaunch(seed uint64, isWild bool) Case { return generate(seed, isWild, true) }

// generate returns the random kernel and arguments for a seed. If isWild is set, the kernel may fault.
func generate(seed uint64, isWild, hasWindows bool) Case {
	g := &generator{Rand: rand.New(rand.NewPCG(seed, 0)), numerics: numerics(), isWild: isWild, hasWindows: hasWindows}
	g.isRegular = seed%3 == 2
	g.variables = 4 << g.IntN(4) // The most are more than a CPU has registers.
	g.module = Module{Functions: make([]*Function, 1+helpers), StackSize: (1 + helpers) * frameSize}
	if hasWindows {
		g.module.StackSize += stashSize
	}
	g.module.Constants = g.bytes(2 * reach)
	for g.index = helpers; g.index >= 0; g.index-- {
		g.function()
	}
	c := Case{
		Code: g.module.Encode(), Inputs: append(edgeTable(), g.bytes(2*reach)...), First: g.Uint32N(1 << 31), Items: 40,
		RowSize: uint32(2*reach + 8*g.variables + 4), Fuel: 1 << 24,
	}
	for _, t := range g.Params[2:frameLocal] {
		bits := g.edge(t)
		if t == ir.F32 && math.IsNaN(t.Float(bits)) { // Another runtime's API may pass it as a float64, which quiets it.
			bits |= ir.CanonicalNaN(t)
		}
		c.Arguments = append(c.Arguments, bits)
	}
	if isWild {
		c.Fuel = 1 + g.Uint32N(1<<14)
	}
	if hasWindows {
		c.Second, c.KeepsRows, c.Items = g.bytes(2*reach+g.IntN(4)), g.oneIn(2), 1+g.Uint32N(100)
	}
	return c
}

func (g *generator) bytes(n int) (b []byte) {
	for range n {
		b = append(b, byte(g.Uint32()))
	}
	return b
}

func (g *generator) oneIn(n int) bool { return g.IntN(n) == 0 }

func (g *generator) anyType() ir.Type { return ir.F64 + ir.Type(g.IntN(4)) }

func (g *generator) edge(t ir.Type) uint64 { return edgeValues(t)[g.IntN(edgeCount)] }

func (g *generator) variable(t ir.Type) uint32 {
	return firstVariable + uint32(4*g.IntN(g.variables/4)) + uint32(t-ir.F64)
}

func typeOfVariable(i int) ir.Type { return ir.F64 + ir.Type(i%4) }

// function writes the kernel, which stores its variables in the row, or a helper, which returns two of them.
func (g *generator) function() {
	g.Function = &Function{Params: []ir.Type{ir.I32, ir.I32, ir.F64, ir.F32, ir.I64, ir.I32}}
	g.module.Functions[g.index] = g.Function
	g.Locals = slices.Repeat([]ir.Type{ir.I32}, 1+maxLoops)
	if g.hasWindows && g.index == 0 {
		g.takeInputs()
	}
	g.Op(GlobalGet, 0).I32(frameSize).Op(I32Sub).Op(LocalTee, frameLocal).Op(GlobalSet, 0)
	for i := range g.variables {
		t := typeOfVariable(i)
		g.Locals = append(g.Locals, t)
		if i < 4 {
			g.Op(LocalGet, uint32(2+i))
		} else {
			g.Op(LocalGet, itemLocal).I32(g.Uint32N(4)).Op(I32ShrU).I32(g.Uint32()).Op(I32Add)
			g.anyEdge(t)
		}
		g.Op(LocalSet, uint32(firstVariable+i))
	}
	g.within(Block, true, func() { g.statements(3, 6-2*g.index) }, Void)
	g.Op(LocalGet, frameLocal).I32(frameSize).Op(I32Add).Op(GlobalSet, 0)
	if g.index > 0 {
		g.Results = []ir.Type{g.anyType(), g.anyType()}
		g.Op(LocalGet, g.variable(g.Results[0])).Op(LocalGet, g.variable(g.Results[1])).Op(Return)
		return
	}
	for i := range g.variables {
		g.row().Op(LocalGet, uint32(firstVariable+i)).Store(typeOfVariable(i), uint32(2*reach+8*i))
	}
}

// takeInputs makes the entry's first two locals the parameters of the inputs, and moves those to their places.
func (g *generator) takeInputs() {
	g.Params, g.Locals = append(g.Params, ir.I32, ir.I32), g.Locals[2:]
	g.Op(LocalGet, frameLocal).Op(LocalSet, rowLocal)
	g.I32(0).Op(LocalGet, firstCounter).Store(ir.I32, stash)
	g.I32(0).Op(LocalSet, firstCounter).I32(stash).Op(GlobalSet, 0)
}

func (g *generator) row() *Function {
	if g.hasWindows {
		return g.I32(wasm.RowAddress)
	}
	return g.Op(LocalGet, rowLocal)
}

// anyEdge replaces the number on the stack with an edge value. With windows, it has the form of Go's accesses.
func (g *generator) anyEdge(t ir.Type) {
	if !g.hasWindows {
		g.loadEdge(t)
		return
	}
	g.I32(edgeCount-1).Op(I32And).I32(3).Op(I32Shl).Op(LocalGet, rowLocal).I32(wasm.InputsAddress).Op(I32Sub).Op(I32Add)
	g.Load(t, wasm.InputsAddress+uint32(t-ir.F64)*8*edgeCount)
}

// input writes the address of one of the inputs: the argument itself, one from memory, one of both, or the first by way
// of its distance to the second.
func (g *generator) input() {
	first := func() { g.Op(LocalGet, rowLocal).I32(4 * 8 * edgeCount).Op(I32Add) }
	second := func() { g.I32(0).Load(ir.I32, stash) }
	switch g.IntN(6) {
	case 0:
		second()
	case 1:
		first()
		second()
		g.condition(1)
		g.Op(Select)
	case 2:
		second()
		first()
		second()
		g.Op(I32Sub).Op(I32Add)
	default:
		first()
	}
}

// within writes a block, a loop or an if.
func (g *generator) within(opcode byte, isTarget bool, body func(), blockType uint32) {
	g.Op(opcode, blockType)
	g.labels = append(g.labels, isTarget)
	body()
	g.labels = g.labels[:len(g.labels)-1]
	g.Op(End)
}

func (g *generator) label() uint32 {
	for {
		if depth := g.IntN(len(g.labels)); g.labels[len(g.labels)-1-depth] {
			return uint32(depth)
		}
	}
}

func (g *generator) statements(depth, most int) {
	for range 1 + g.IntN(most) {
		g.statement(depth)
	}
}

// statement writes one random statement. The depth limits how deeply it may nest.
func (g *generator) statement(depth int) {
	t := g.anyType()
	switch choice := g.IntN(8 + 7*min(depth, 1)); choice {
	case 0, 1, 2:
		g.expression(t, 3)
		g.Op(LocalSet, g.variable(t))
	case 3:
		g.store()
	case 4: // A swap makes a cycle among the variables of a loop.
		a, b := g.variable(t), g.variable(t)
		g.Op(LocalGet, a).Op(LocalGet, b).Op(LocalSet, a).Op(LocalSet, b)
	case 5:
		if g.isRegular {
			g.store()
			return
		}
		g.masked(CellsInList - 1)
		g.expression(ir.I64, 2)
		g.Op(Call, g.Uint32N(FirstFunction))
	case 6:
		if !g.isRegular {
			g.bulk()
		}
	case 7:
		g.branch()
	case 8, 9:
		g.condition(2)
		g.within(If, true, func() {
			g.statements(depth-1, 3)
			if choice == 9 {
				g.Op(Else)
				g.statements(depth-1, 3)
			}
		}, Void)
	case 12: // Branches that are this short become selections.
		g.expression(ir.I32, 1)
		g.within(If, true, func() {
			g.expression(t, 1)
			g.Op(LocalSet, g.variable(t))
		}, Void)
	case 10:
		g.within(Block, true, func() { g.statements(depth-1, 4) }, Void)
	case 11:
		g.call()
	default:
		g.loop(depth)
	}
}

// branch writes a random branch to one of the open blocks, or sometimes a conditional trap.
func (g *generator) branch() {
	switch g.IntN(12) {
	case 0:
		g.Op(Br, g.label())
	case 1, 2:
		g.masked(7)
		g.Op(BrTable, 4, g.label(), g.label(), g.label(), g.label(), g.label())
	case 3:
		g.expression(ir.I32, 1)
		g.I32(15).Op(I32And)
		g.I32(0).Op(I32Eq).Op(If, Void).Op(Unreachable).Op(End)
	default:
		g.condition(2)
		g.Op(BrIf, g.label())
	}
}

// loop writes a counted loop. It counts down at the start of each iteration, so that any statement inside may branch
// there without making the loop endless.
func (g *generator) loop(depth int) {
	if g.loops == maxLoops {
		return
	}
	counter := uint32(firstCounter + g.loops)
	g.masked(3)
	g.Op(LocalSet, counter)
	g.loops++
	g.within(Block, true, func() {
		g.within(Loop, true, func() {
			g.Op(LocalGet, counter).I32(0).Op(I32LtS).Op(BrIf, 1)
			g.Op(LocalGet, counter).I32(1).Op(I32Sub).Op(LocalSet, counter)
			g.statements(depth-1, 4)
			if g.oneIn(2) {
				g.Op(Br, 0)
			} else {
				g.condition(1)
				g.Op(BrIf, 0)
			}
		}, Void)
	}, Void)
	g.loops--
}

// call writes a call of a helper. It passes the arguments through a block of the helper's type, in order to test blocks
// with parameters and several results.
func (g *generator) call() {
	if g.index == helpers {
		return
	}
	index := g.index + 1 + g.IntN(helpers-g.index)
	callee := g.module.Functions[index]
	g.Op(LocalGet, itemLocal).Op(LocalGet, rowLocal)
	for _, t := range callee.Params[2:] {
		g.expression(t, 1)
	}
	g.within([]byte{Block, Loop}[g.IntN(2)], false, func() { g.Op(Call, uint32(FirstFunction+index)) }, uint32(index+1))
	g.Op(LocalSet, g.variable(callee.Results[1])).Op(LocalSet, g.variable(callee.Results[0]))
}

// condition writes an i32 that decides a jump or an address.
func (g *generator) condition(depth int) {
	switch {
	case !g.isRegular || g.oneIn(50):
		g.expression(ir.I32, depth)
	case g.oneIn(16): // This differs only between groups of items.
		g.Op(LocalGet, itemLocal).I32(4).Op(I32ShrU).I32(1).Op(I32And)
	default:
		g.Op(LocalGet, firstCounter+g.Uint32N(maxLoops)).I32(g.Uint32N(3)).Op(I32Add)
	}
}

// masked writes an i32 that has only the bits of a mask, except sometimes in a wild kernel.
func (g *generator) masked(mask uint32) {
	g.condition(1)
	if g.isWild && g.oneIn(12) {
		mask = []uint32{2*mask + 1, 0xff, 0xffc, ^uint32(0)}[g.IntN(4)]
	}
	g.I32(mask).Op(I32And)
}

// expression writes random code that leaves one value of type t on the stack. The depth limits how deeply it may nest.
func (g *generator) expression(t ir.Type, depth int) {
	if depth == 0 {
		g.leaf(t)
		return
	}
	operand := func() { g.expression(t, depth-1) }
	switch g.IntN(14) {
	case 0:
		g.leaf(t)
	case 1, 2:
		g.load(t)
	case 3:
		operand()
		operand()
		g.expression(ir.I32, depth-1)
		g.Op(Select)
	case 4:
		g.condition(depth - 1)
		g.within(If, false, func() {
			operand()
			g.Op(Else)
			operand()
		}, uint32(t))
	case 5:
		g.within(Block, false, func() {
			operand()
			g.condition(depth - 1)
			g.Op(BrIf, 0).Op(LocalSet, g.variable(t))
			operand()
		}, uint32(t))
	default:
		g.numeric(t, depth)
	}
}

func (g *generator) leaf(t ir.Type) {
	if g.oneIn(4) {
		g.Const(t, g.edge(t))
	} else {
		g.Op(LocalGet, g.variable(t))
	}
}

// numeric writes a random numeric instruction with its operands. It rarely chooses one that can trap, because a trap
// hides what the rest of the kernel computes.
func (g *generator) numeric(t ir.Type, depth int) {
	n := g.numerics[g.IntN(len(g.numerics))]
	for n.result != t || n.canTrap && !g.oneIn(4) {
		n = g.numerics[g.IntN(len(g.numerics))]
	}
	for _, operand := range n.operands {
		g.expression(operand, depth-1)
	}
	g.Code = append(g.Code, n.code...)
}

// address writes an address in one of the first few windows: the row, the stack, the inputs and the constants. It
// returns the offset for the access, which may have a part of the address or all of its window.
func (g *generator) address(windows int, alignment uint32, hasOffset, isWord bool) (offset uint32) {
	if g.isWild && g.oneIn(20) {
		windows = 4
	}
	window := g.IntN(windows)
	if g.isRegular && window == 1 && !isWord {
		window = 0
	}
	if g.isRegular && window != 1 {
		g.expression(ir.I32, 1)
		g.I32(reach - alignment).Op(I32And)
	} else {
		g.masked(reach - alignment)
	}
	start := [...]uint32{wasm.RowAddress, wasm.StackAddress, wasm.InputsAddress + 4*8*edgeCount, ConstantsAddress}[window]
	if hasOffset {
		offset = alignment * g.Uint32N(3)
	}
	switch {
	case window == 2 && g.hasWindows:
		g.input()
	case hasOffset && (g.isRegular || g.oneIn(3)):
		return start + offset
	case window == 0:
		g.row()
	case window == 1:
		g.Op(LocalGet, frameLocal)
	default:
		g.I32(start)
	}
	g.Op(I32Add)
	return offset
}

// anyAccess returns the opcode and the logarithm of an alignment for a random load or store from a list, in which each
// has the letter of its type and the logarithm of its size.
func (g *generator) anyAccess(t ir.Type, first byte, list string) (opcode byte, alignment uint32, isWord bool) {
	for {
		if i := g.IntN(len(list) / 2); typeOfLetter(list[2*i]) == t {
			natural := uint32(list[2*i+1] - '0')
			alignment = min(natural, g.Uint32N(6))
			return first + byte(i), alignment, natural == 2 && alignment == 2
		}
	}
}

func (g *generator) load(t ir.Type) {
	opcode, alignment, isWord := g.anyAccess(t, I32Load, "i2I3f2F3i0i0i1i1I0I0I1I1I2I2")
	g.Op(opcode, alignment, g.address(4, 1<<alignment, true, isWord))
}

func (g *generator) store() {
	t := g.anyType()
	opcode, alignment, isWord := g.anyAccess(t, I32Store, "i2I3f2F3i0i1I0I1I2")
	offset := g.address(2, 1<<alignment, true, isWord)
	g.expression(t, 2)
	g.Op(opcode, alignment, offset)
}

// bulk writes a random memory.copy or memory.fill.
func (g *generator) bulk() {
	const memoryCopy, memoryFill = 10, 11
	alignment := uint32(1) << (2 * g.IntN(2))
	g.address(2, alignment, false, false)
	if g.oneIn(2) {
		g.address(4, alignment, false, false)
		g.masked(reach - alignment)
		g.Op(Prefix, memoryCopy, 0, 0)
		return
	}
	g.expression(ir.I32, 1)
	g.masked(reach - alignment)
	g.Op(Prefix, memoryFill, 0)
}
