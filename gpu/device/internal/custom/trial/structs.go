package trial

import (
	"encoding/binary"
	"math"
	"math/rand/v2"

	"idlemesh/gpu/device/internal/custom/ir"
	"idlemesh/gpu/device/internal/custom/wasm"
)

// A kernel of Structs has the parameters of Indices, and then these locals.
const (
	structIndex   = 6
	structPointer = 7
	structFloat   = 8
	structFloats  = 4
	// structOperands is the first of two floats that no statement keeps.
	structOperands = structFloat + structFloats
	// structStack is the number of floats in its local array.
	structStack = 8
)

// A structWriter writes a kernel of Structs.
type structWriter struct {
	*rand.Rand
	*Function
	stride, length, rowSize uint32
	// movesBits lets the kernel copy floats to its stack unchanged, and read them as integers.
	movesBits bool
}

// Structs returns a random kernel that computes as simulations do: on the float fields of neighbouring or gathered
// structs, of a small row and of a local array. Its inputs have NaNs of all kinds. Some of its items may fault.
func Structs(seed uint64) Case {
	const i32, f32 = ir.I32, ir.F32
	g := &structWriter{Rand: rand.New(rand.NewPCG(seed, 3)), Function: &Function{
		Params: []ir.Type{i32, i32, i32, i32, i32, i32}, Locals: []ir.Type{i32, i32, f32, f32, f32, f32, f32, f32},
	}}
	g.stride, g.rowSize = []uint32{4, 6, 8, 12, 12, 16, 20, 36}[g.IntN(8)], 4*(1+g.Uint32N(6))
	g.length, g.movesBits = 48+g.Uint32N(60), g.IntN(3) == 0
	for range 2 + g.IntN(6) {
		g.statement(2)
	}
	g.I32(0).Op(LocalGet, structFloat).Store(f32, wasm.RowAddress)
	module := Module{Functions: []*Function{g.Function}, StackSize: 4 * structStack}
	c := Case{
		Code: module.Encode(), Arguments: []uint64{0, uint64(g.length)}, Items: g.length - g.Uint32N(2)*g.Uint32N(9),
		RowSize: g.rowSize, Fuel: 1 << 16, KeepsRows: g.IntN(2) == 0,
	}
	for range g.length * g.stride / 4 {
		special := []uint32{0x7fa00001, 0xffc12345, 0x7f800000, 0xff800000, 0, 1 << 31, 3, 0x7f7fffff}
		bits := math.Float32bits(float32(g.NormFloat64()))
		if g.IntN(4) == 0 {
			bits = special[g.IntN(len(special))]
		}
		c.Inputs = binary.LittleEndian.AppendUint32(c.Inputs, bits)
	}
	for range g.length {
		c.Second = binary.LittleEndian.AppendUint32(c.Second, g.Uint32N(g.length))
	}
	return c
}

func (g *structWriter) variable() uint32 { return structFloat + g.Uint32N(structFloats) }

// float writes a variable, or arithmetic that may give a NaN.
func (g *structWriter) float(mayCopy bool) {
	const f32Add, f32Div, f32Neg = 0x92, 0x95, 0x8c
	g.Op(LocalGet, g.variable())
	switch choice := g.IntN(7); {
	case choice == 6:
		g.Op(LocalGet, g.variable()).Op(f32Div)
		g.extreme()
	case choice == 0 && mayCopy:
	case choice == 1 && mayCopy:
		g.Op(f32Neg)
	case choice == 2:
		divisors := []float64{2, -0.25, 3, 0x1p127, 0x1p-127, 0x1p-149, 0, math.Inf(1)}
		g.Const(ir.F32, ir.F32.Round(divisors[g.IntN(len(divisors))])).Op(f32Div)
	default:
		g.Op(LocalGet, g.variable()).Op(f32Add + byte(g.IntN(6)))
	}
}

// extreme replaces a float by the larger or smaller of that and a difference, as C's fmax and fmin do.
func (g *structWriter) extreme() {
	const f32Ne, f32Lt, f32Sub = 0x5c, 0x5d, 0x93
	a, b := uint32(structOperands), uint32(structOperands+1)
	g.Op(LocalSet, a).Op(LocalGet, g.variable()).Op(LocalGet, g.variable()).Op(f32Sub).Op(LocalSet, b)
	if g.IntN(4) != 0 {
		g.Op(LocalGet, b).Op(LocalGet, a).Op(LocalGet, a).Op(LocalGet, a).Op(f32Ne).Op(Select).Op(LocalSet, a)
		g.Op(LocalGet, a).Op(LocalGet, b).Op(LocalGet, b).Op(LocalGet, b).Op(f32Ne).Op(Select).Op(LocalSet, b)
	}
	first := g.Uint32N(2)
	g.Op(LocalGet, a).Op(LocalGet, b).Op(LocalGet, a+first).Op(LocalGet, b-first).Op(f32Lt).Op(Select)
}

// fields loads some fields of one struct, which is near the item's or gathered.
func (g *structWriter) fields() {
	const i32GeS = 0x4e
	g.Op(LocalGet, indexItem)
	if g.IntN(3) == 0 {
		g.I32(4).Op(i32Mul).Op(LocalGet, indexInput+1).Op(I32Add).Load(ir.I32, 0)
	}
	g.I32(g.Uint32N(5)-2).Op(I32Add).Op(LocalTee, structIndex)
	g.I32(g.length-1+g.Uint32N(12)/11).Op(LocalGet, structIndex).Op(I32Sub).Op(i32Or)
	g.Op(LocalGet, indexItem).Op(i32Or).I32(0).Op(i32GeS)
	if g.stride%4 != 0 { // Only every other struct is aligned.
		g.Op(LocalGet, structIndex).I32(1).Op(I32And).I32(0).Op(I32Eq).Op(I32And)
	}
	g.Op(If, Void)
	for range 1 + g.IntN(4) {
		g.Op(LocalGet, structIndex).I32(g.stride).Op(i32Mul).Op(LocalGet, indexInput).Op(I32Add)
		g.Load(ir.F32, 4*g.Uint32N(g.stride/4+g.Uint32N(10)/9)).Op(LocalSet, g.variable())
	}
	g.Op(End)
}

// walk moves a pointer through the local array, or sometimes the row, in a loop that is too long to unroll.
func (g *structWriter) walk() {
	const one, f32FromBits = 0x3f800000, 0xbe
	start, words := uint32(wasm.StackAddress), uint32(structStack)
	if g.IntN(8) == 0 {
		start, words = wasm.RowAddress, g.rowSize/4
	}
	g.I32(0).Op(LocalSet, structIndex).I32(start).Op(LocalSet, structPointer).Op(Loop, Void)
	g.Op(LocalGet, structPointer)
	if g.movesBits && g.IntN(2) == 0 {
		g.Load(ir.I32, 0).I32(one).Op(I32Add).Op(f32FromBits)
	} else {
		g.Load(ir.F32, 0)
	}
	g.Op(LocalSet, g.variable())
	if neighbour := g.Uint32N(3); neighbour != 0 { // It lies beyond the array in some of the walks.
		g.Op(LocalGet, structPointer).Load(ir.F32, 4*neighbour).Op(LocalSet, g.variable())
		words -= min(neighbour-g.Uint32N(8)/7, words-1)
	}
	g.Op(LocalGet, structPointer)
	g.float(g.movesBits)
	g.Store(ir.F32, 0)
	g.Op(LocalGet, structIndex).I32(1).Op(I32Add).Op(LocalTee, structIndex).I32(words).Op(i32RemU).I32(4).Op(i32Mul)
	g.I32(start).Op(I32Add).Op(LocalGet, indexArgument).Op(I32Add).Op(LocalSet, structPointer)
	g.Op(LocalGet, structIndex).I32(19).Op(I32LtS).Op(BrIf, 0).Op(End)
}

func (g *structWriter) statement(depth int) {
	const f32Lt = 0x5d
	field := wasm.RowAddress + 4*g.Uint32N(g.rowSize/4)
	switch g.IntN(8 + 2*min(depth, 1)) {
	case 0, 1, 2:
		g.fields()
	case 3:
		g.float(true)
		g.Op(LocalSet, g.variable())
	case 4:
		g.I32(0).Load(ir.F32, field).Op(LocalSet, g.variable())
	case 5:
		g.I32(0)
		g.float(true)
		g.Store(ir.F32, field)
	case 6:
		divisor := []uint32{3, 7, 24, 1000, math.MaxInt32}[g.IntN(5)]
		g.I32(0).I32(0).Load(ir.I32, field).I32(divisor).Op(i32DivS+2*byte(g.IntN(2))).Store(ir.I32, field)
		if g.IntN(2) == 0 { // The dividend is now known to be natural, and perhaps small.
			g.I32(0).I32(0).Load(ir.I32, field).I32(1<<(1+g.Uint32N(31)) - 1).Op(I32And)
			g.I32(divisor).Op(i32DivS+2*byte(g.IntN(2))).Store(ir.I32, field)
		}
	case 7:
		g.walk()
	default:
		g.float(true)
		g.float(true)
		g.Op(f32Lt).Op(If, Void)
		g.statement(depth - 1)
		g.statement(depth - 1)
		g.Op(End)
	}
}
