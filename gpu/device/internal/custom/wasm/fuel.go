package wasm

import (
	"idlemesh/gpu/device/internal/custom/ir"
	"idlemesh/gpu/kernel"
)

// These constants give the fuel that instructions use. They must match the table in docs/reference/kernel-format.md.
const (
	accessFuel        = 4
	accumulateFuel    = 32
	float32DivideFuel = 8
	int32DivideFuel   = 16
	int64DivideFuel   = 64
	float64Fuel       = 32
	float64DivideFuel = 256
	stackBytesPerFuel = 8
)

// fuelOf returns the fuel that an instruction costs.
func fuelOf(op uint32) uint64 {
	switch {
	case op == opNop, op == opBlock, op == opLoop, op == opElse, op == opEnd:
		return 0
	case op >= opFirstLoad && op <= opLastStore, op == opMemoryCopy, op == opMemoryFill:
		return accessFuel
	case op >= opFirstArithmetic && op < opFirstConversion:
		return arithmeticFuel(arithmeticOf(op))
	case op >= opFirstConversion && op < opFirstReinterpret, op >= opPrefixed:
		if v := conversionOf(op); v.from == ir.F64 || v.to == ir.F64 {
			return float64Fuel
		}
	}
	return 1
}

// mostFuelOf returns an upper bound of the fuel that an item uses on account of an instruction.
func mostFuelOf(op uint32) uint64 {
	if op == opLoop || op == opMemoryCopy || op == opMemoryFill {
		return kernel.MaxItemFuel + 1
	}
	return fuelOf(op)
}

func arithmeticFuel(op ir.Op, t ir.Type) uint64 {
	switch op {
	case ir.Div, ir.DivU, ir.Rem, ir.RemU, ir.Sqrt:
		return [...]uint64{float64DivideFuel, float32DivideFuel, int64DivideFuel, int32DivideFuel}[t-ir.F64]
	case ir.Add, ir.Sub, ir.Mul:
		if t == ir.F64 {
			return float64Fuel
		}
	}
	return 1
}

// payFuel subtracts the fuel of the instructions so far. It must precede every jump and every label.
func (c *compiler) payFuel() {
	if c.unpaid > 0 && !c.isDead {
		c.Emit(ir.Instr{Op: ir.Add, Dst: c.fuel, A: c.fuel, B: c.Const(ir.I32, -c.unpaid)})
	}
	c.unpaid = 0
}

// checkFuel emits the fault of an item that has used more than its limit. It bypasses Builder.StopIf, which assumes
// that registers never change, whereas the fuel register does.
func (c *compiler) checkFuel() {
	c.payFuel()
	c.Emit(ir.Instr{Op: ir.Stop, Cond: c.Compare(ir.Less, c.fuel, 0), Imm: uint32(ir.FaultAt(ir.OutOfFuel, c.site))})
}
