package trial

import (
	"encoding/binary"
	"math/rand/v2"
	"slices"

	"idlemesh/gpu/device/internal/custom/ir"
	"idlemesh/gpu/device/internal/custom/wasm"
)

const (
	expressionsInKernel = 64
	expressionDepth     = 4
	// The inputs hold operandCount values of each type. The edge values come first, and the others are random.
	operandCount = 256
)

// An expressionWriter writes random expressions without jumps.
type expressionWriter struct {
	*rand.Rand
	*Function
	numerics []numeric
	variants [2]uint32 // These choose the two operands of each type that the current expression reads.
}

// Expressions returns a random kernel that stores many short expressions of operands and constants. These find the
// mistakes of a compiler's peephole rules, which the statements of Generate seldom match.
func Expressions(seed uint64) Case {
	w := &expressionWriter{Rand: rand.New(rand.NewPCG(seed, 1)), Function: &Function{Params: []ir.Type{ir.I32, ir.I32}}}
	w.numerics = slices.DeleteFunc(numerics(), func(n numeric) bool { return n.canTrap })
	for i := range uint32(expressionsInKernel) {
		t := [...]ir.Type{ir.I32, ir.I32, ir.I32, ir.I64, ir.I64, ir.F32, ir.F64}[w.IntN(7)]
		w.variants = [2]uint32{2 * i, 2*i + 1}
		w.Op(LocalGet, rowLocal)
		w.expression(t, 2+w.IntN(expressionDepth-1))
		w.Store(t, 8*i)
	}
	return expressionCase(w.Function, expressionsInKernel)
}

// expressionCase returns the case of a function that stores so many results, 8 bytes apart.
func expressionCase(f *Function, results uint32) Case {
	random := rand.New(rand.NewPCG(0, 0))
	var inputs []byte
	for t := ir.F64; t <= ir.I32; t++ {
		values := edgeValues(t)[:edgeCount]
		for len(values) < operandCount {
			values = append(values, t.Wrap(random.Uint64()))
		}
		for _, bits := range values {
			inputs = binary.LittleEndian.AppendUint64(inputs, bits)
		}
	}
	code := (&Module{Functions: []*Function{f}}).Encode()
	return Case{Code: code, Inputs: inputs, Items: operandCount, RowSize: 8 * results, Fuel: 1 << 20}
}

// loadOperand appends a load of a value that depends on the item. Each variant has its own order of the values, so a
// compiler cannot share anything between the expressions of different variants.
func (f *Function) loadOperand(t ir.Type, variant uint32) *Function {
	f.Op(LocalGet, itemLocal).I32(variant).Op(I32Add).I32(operandCount - 1).Op(I32And).I32(3).Op(I32Shl)
	return f.Load(t, wasm.InputsAddress+uint32(t-ir.F64)*8*operandCount)
}

// expression writes an expression that depends on an operand.
func (w *expressionWriter) expression(t ir.Type, depth int) {
	if depth == 0 {
		w.loadOperand(t, w.variants[w.IntN(4)/3])
		return
	}
	if w.IntN(12) == 0 {
		w.operand(t, depth-1)
		w.operand(t, depth-1)
		w.expression(ir.I32, depth-1)
		w.Op(Select)
		return
	}
	n := w.numericOf(t)
	varying := w.IntN(len(n.operands))
	for i, operand := range n.operands {
		if i == varying {
			w.expression(operand, depth-1)
		} else {
			w.operand(operand, depth-1)
		}
	}
	w.Code = append(w.Code, n.code...)
}

// numericOf chooses an instruction with a result of type t. It prefers arithmetic to comparisons and conversions, which
// are more numerous.
func (w *expressionWriter) numericOf(t ir.Type) numeric {
	const firstArithmetic = 0x67
	for {
		n := w.numerics[w.IntN(len(w.numerics))]
		isArithmetic := n.code[0] >= firstArithmetic && n.operands[0] == t
		if n.result == t && (isArithmetic || w.IntN(5) == 0) {
			return n
		}
	}
}

// operand writes a constant, or else an expression of at most the given depth.
func (w *expressionWriter) operand(t ir.Type, depth int) {
	switch w.IntN(8) {
	case 0:
		w.Const(t, 0)
	case 1:
		w.Const(t, edgeValues(t)[w.IntN(edgeCount)])
	case 2:
		w.Const(t, t.Wrap(w.Uint64()))
	case 3:
		w.Const(t, w.Uint64N(uint64(t.Bits())))
	case 4:
		w.Const(t, t.Wrap(^uint64(0)<<w.IntN(t.Bits())))
	default:
		w.expression(t, w.IntN(depth+1))
	}
}

// Miscompiled returns a kernel with expressions that NVIDIA's optimizer has got wrong.
func Miscompiled() Case {
	const i32AtMostU, i32Or, i32ShrS, i32Rotl = 0x4d, 0x72, 0x75, 0x77
	f := &Function{Params: []ir.Type{ir.I32, ir.I32}}
	// This is bits.RotateLeft32(-x, 13) + 1.
	f.Op(LocalGet, rowLocal).I32(0).loadOperand(ir.I32, 0).Op(I32Sub).I32(13).Op(i32Rotl).I32(1).Op(I32Add)
	f.Store(ir.I32, 0)
	// This is uint32((x|-0x4482002e)>>3) <= 0xc0000000.
	f.Op(LocalGet, rowLocal).loadOperand(ir.I32, 1).I32(0xbb7dffd2).Op(i32Or).I32(3).Op(i32ShrS)
	f.I32(0xc0000000).Op(i32AtMostU).Store(ir.I32, 8)
	return expressionCase(f, 2)
}
