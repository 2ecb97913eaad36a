package trial

import (
	"math"
	"math/rand/v2"

	"idlemesh/gpu/device/internal/custom/ir"
	"idlemesh/gpu/device/internal/custom/wasm"
)

// A kernel of Indices has these locals. Each loop has a counter, and the variables have the types I32 and I64 in turn.
const (
	indexItem     = 0
	indexArgument = 2 // and the next one
	indexInput    = 4 // and the next one
	indexCounter  = 6
	indexLoops    = 2
	indexVariable = indexCounter + indexLoops
	indexVars     = 6
)

// These are the opcodes for I32. Those for I64 follow at a fixed distance.
const (
	i32LtU    = 0x49
	i32Mul    = 0x6c
	i32DivS   = 0x6d
	i32RemU   = 0x70
	i32Or     = 0x72
	i32ShrS   = 0x75
	i32Wrap   = 0xa7
	i64Extend = 0xac

	wideComparison = 0x0b
	wideArithmetic = 0x12
)

// An indexer writes a kernel of Indices.
type indexer struct {
	*rand.Rand
	*Function
	inputSize uint32
	loops     int
}

// Indices returns a random kernel that computes as stencils and gathers do: with small numbers that derive from the
// item's, in quotients, remainders, clamps and counters, which decide jumps and addresses. That is where a compiler
// reasons about ranges and about neighbouring items. Some of its items may fault.
func Indices(seed uint64) Case {
	const i32, i64 = ir.I32, ir.I64
	g := &indexer{Rand: rand.New(rand.NewPCG(seed, 2)), Function: &Function{
		Params: []ir.Type{i32, i32, i32, i32, i32, i32}, Locals: []ir.Type{i32, i32, i32, i64, i32, i64, i32, i64},
	}}
	g.inputSize = 4 * (16 + g.Uint32N(600))
	for range 2 + g.IntN(5) {
		g.statement(2)
	}
	for i := range uint32(indexVars) {
		g.I32(0).Op(LocalGet, indexVariable+i).Store([]ir.Type{i32, i64}[i%2], wasm.RowAddress+reach+8*i)
	}
	module := Module{Functions: []*Function{g.Function}, StackSize: 2 * reach}
	c := Case{
		Code: module.Encode(), Arguments: []uint64{uint64(g.number()), 2 + g.Uint64N(200)}, Items: 64 + g.Uint32N(100),
		First:   []uint32{0, 0, 0, 5, 1000, 1<<30 - 70, 1<<31 - 43, math.MaxUint32 - 170}[g.IntN(8)],
		RowSize: reach + 8*indexVars, Fuel: []uint32{1 << 16, 1 << 16, 1 << 16, 500}[g.IntN(4)], KeepsRows: g.IntN(2) == 0,
	}
	for range g.inputSize {
		c.Inputs, c.Second = append(c.Inputs, byte(g.Uint32())), append(c.Second, byte(g.Uint32N(8)))
	}
	return c
}

// number returns a constant, which is mostly a small one.
func (g *indexer) number() uint32 {
	numbers := []int32{
		0, 1, 1, 2, 3, 4, 7, 8, 15, 31, 32, 40, 63, 64, 100, 127, -1, -2, -8, -64, math.MaxInt32, math.MinInt32,
	}
	return uint32(numbers[g.IntN(len(numbers))])
}

func (g *indexer) constant(t ir.Type, n uint32) { g.Const(t, uint64(int32(n))) }

func (g *indexer) anyInteger() ir.Type { return []ir.Type{ir.I32, ir.I32, ir.I64}[g.IntN(3)] }

// sized appends the form for type t of an instruction for I32.
func (g *indexer) sized(t ir.Type, opcode byte) {
	switch {
	case t == ir.I32:
		g.Op(opcode)
	case opcode < I32Add:
		g.Op(opcode + wideComparison)
	default:
		g.Op(opcode + wideArithmetic)
	}
}

// resize converts the integer on the stack.
func (g *indexer) resize(to, from ir.Type) {
	switch {
	case to == from:
	case to == ir.I32:
		g.Op(i32Wrap)
	default:
		g.Op(i64Extend + byte(g.IntN(2)))
	}
}

func (g *indexer) variable(t ir.Type) uint32 {
	return indexVariable + 2*g.Uint32N(indexVars/2) + uint32(ir.I32-t)
}

func (g *indexer) expression(t ir.Type, depth int) {
	if depth == 0 {
		g.leaf(t)
		return
	}
	switch choice := g.IntN(11); choice {
	case 10:
		g.throughFloat(t, depth-1)
	case 0, 1:
		g.expression(t, depth-1)
		g.expression(t, g.IntN(depth))
		g.sized(t, I32Add+byte(choice))
	case 2, 3, 4:
		g.expression(t, depth-1)
		g.constant(t, g.number())
		g.sized(t, []byte{I32Add, I32Add, i32Mul, I32And, I32And, i32Or, I32Shl, i32ShrS, I32ShrU}[g.IntN(9)])
	case 5, 6:
		g.expression(t, depth-1)
		if choice == 5 {
			g.Op(LocalGet, indexArgument+1)
			g.resize(t, ir.I32)
		} else {
			g.constant(t, max(g.number(), 1))
		}
		g.sized(t, i32DivS+byte(g.IntN(4)))
	case 7:
		g.expression(t, depth-1)
		g.expression(t, g.IntN(depth))
		g.condition()
		g.Op(Select)
	case 8:
		from := g.anyInteger()
		g.expression(from, depth-1)
		g.resize(t, from)
	default:
		g.load(t, depth-1)
	}
}

// throughFloat writes an integer that is scaled as a float, and converted back with saturation.
func (g *indexer) throughFloat(t ir.Type, depth int) {
	const f32FromI32, f64FromI32, f32Mul, f64Mul = 0xb2, 0xb7, 0x94, 0xa2
	isWide := g.Uint32N(2)
	float, scale := ir.F32-ir.Type(isWide), []float64{0.3, -0.7, 1.5, 1, 1 << 24, 1 << 57, math.Inf(1)}[g.IntN(7)]
	g.expression(ir.I32, depth)
	g.Op([]byte{f32FromI32, f64FromI32}[isWide]).Const(float, float.Round(scale)).Op([]byte{f32Mul, f64Mul}[isWide])
	g.Op(Prefix, 4*uint32(ir.I32-t)+2*isWide+g.Uint32N(2))
}

func (g *indexer) leaf(t ir.Type) {
	switch choice := g.IntN(8); choice {
	case 0:
		g.constant(t, g.number())
	case 1, 2:
		g.Op(LocalGet, g.variable(t))
	default:
		counter := indexCounter + g.Uint32N(indexLoops)
		g.Op(LocalGet, []uint32{indexArgument, counter, indexItem, indexItem, indexItem}[choice-3])
		g.resize(t, ir.I32)
	}
}

func (g *indexer) condition() {
	const comparisons = 10
	t := g.anyInteger()
	g.expression(t, g.IntN(2))
	if g.IntN(3) == 0 {
		g.leaf(t)
	} else {
		g.constant(t, g.number())
	}
	g.sized(t, I32Eq+byte(g.IntN(comparisons)))
}

// load writes a load of an element from an input or from the stack. It keeps the index within bounds in one of the
// usual ways, or sometimes not at all.
func (g *indexer) load(t ir.Type, depth int) {
	const logWord, bytes, halves = 2, 0x2d, 0x2f
	logSize := g.Uint32N(4)
	stride := (1 + g.Uint32N(4)/2*g.Uint32N(3)) << logSize
	size, isStack := g.inputSize, g.IntN(5) == 0
	if isStack {
		size = 2 * reach
	}
	length, index := size/stride, g.variable(ir.I32)
	g.expression(ir.I32, depth)
	g.Op(LocalSet, index)
	g.Op(LocalGet, index).I32(length + g.Uint32N(16)/15)
	isChecked := g.IntN(2) == 0
	switch {
	case isChecked:
		g.Op(i32LtU).Op(If, uint32(t)).Op(LocalGet, index)
	case g.IntN(2) == 0:
		g.Op(i32RemU)
	default:
		g.Op(Drop).I32(length-1).Op(LocalGet, index).I32(length).Op(i32LtU).Op(Select)
	}
	g.I32(stride).Op(i32Mul)
	if isStack {
		g.I32(wasm.StackAddress)
	} else {
		g.Op(LocalGet, indexInput+g.Uint32N(2))
	}
	g.Op(I32Add).Op([]byte{bytes, halves, I32Load, I32Load + 1}[logSize], min(logSize, logWord), 0)
	g.resize(t, ir.I32-ir.Type(logSize/3))
	if isChecked {
		g.Op(Else).Const(t, 0).Op(End)
	}
}

func (g *indexer) statement(depth int) {
	t := g.anyInteger()
	switch choice := g.IntN(8 + 5*min(depth, 1)); choice {
	case 0, 1, 2:
		g.expression(t, 3)
		g.Op(LocalSet, g.variable(t))
	case 3, 4, 5:
		g.load(t, 2)
		g.Op(LocalSet, g.variable(t))
	case 6:
		g.expression(ir.I32, 1)
		g.I32(reach - 8).Op(I32And)
		g.expression(t, 1)
		g.Store(t, []uint32{wasm.RowAddress, wasm.StackAddress}[g.IntN(2)])
	case 7:
		g.expression(ir.I32, g.IntN(2))
		g.I32(CellsInList - 1).Op(I32And)
		g.expression(ir.I64, g.IntN(2))
		g.Op(Call, g.Uint32N(FirstFunction))
	case 8, 9, 10:
		g.condition()
		g.Op(If, Void)
		g.statement(depth - 1)
		if choice == 9 {
			g.Op(Else)
		}
		g.statement(depth - 1)
		g.Op(End)
	default:
		g.loop(depth)
	}
}

// loop writes a loop whose counter moves up or down, with the test at its start or at its end. It may also end early.
func (g *indexer) loop(depth int) {
	counter, step := uint32(indexCounter+g.loops), []int32{1, 1, 2, 4, -1}[g.IntN(5)]
	test := func() {
		if step < 0 {
			g.I32(0).Op(LocalGet, counter).Op(I32LtS)
		} else {
			g.Op(LocalGet, counter).I32(3 + g.Uint32N(12)).Op(I32LtS + byte(g.IntN(2)))
		}
	}
	g.expression(ir.I32, g.IntN(2))
	g.I32(7).Op(I32And).Op(LocalSet, counter).Op(Block, Void).Op(Loop, Void)
	testsFirst := g.IntN(2) == 0
	if testsFirst {
		test()
		g.I32(0).Op(I32Eq).Op(BrIf, 1)
	}
	g.loops++
	g.statement(depth - 1)
	if g.IntN(3) == 0 {
		g.condition()
		g.Op(BrIf, 1)
	}
	g.statement(depth - 1)
	g.loops--
	g.Op(LocalGet, counter).I32(uint32(step)).Op(I32Add).Op(LocalSet, counter)
	if testsFirst {
		g.Op(Br, 0)
	} else {
		test()
		g.Op(BrIf, 0)
	}
	g.Op(End).Op(End)
}
