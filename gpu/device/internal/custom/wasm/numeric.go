package wasm

import (
	"math"

	"idlemesh/gpu/device/internal/custom/ir"
)

// These opcodes start the ranges of numeric instructions.
const (
	opI64Eqz           = 0x50
	opFirstF32Compare  = 0x5b
	opFirstArithmetic  = 0x67
	opFirstFloat       = 0x8b
	opFirstConversion  = 0xa7
	opFirstReinterpret = 0xbc
	opFirstSignExtend  = 0xc0
)

// copySign stands for that instruction in the result of arithmeticOf. Package ir has no such operation.
const copySign ir.Op = 0

// arithmeticOf returns the operation and the type of an opcode between opFirstArithmetic and opFirstConversion.
func arithmeticOf(op uint32) (ir.Op, ir.Type) {
	ops := []ir.Op{
		ir.Clz, ir.Ctz, ir.Popcnt, ir.Add, ir.Sub, ir.Mul, ir.Div, ir.DivU, ir.Rem, ir.RemU, ir.And, ir.Or, ir.Xor,
		ir.Shl, ir.Shr, ir.ShrU, ir.Rotl, ir.Rotr,
	}
	index, narrow := int(op-opFirstArithmetic), ir.I32
	if op >= opFirstFloat {
		ops = []ir.Op{
			ir.Abs, ir.Neg, ir.Ceil, ir.Floor, ir.Trunc, ir.Nearest, ir.Sqrt, ir.Add, ir.Sub, ir.Mul, ir.Div, ir.Min, ir.Max,
			copySign,
		}
		index, narrow = int(op-opFirstFloat), ir.F32
	}
	return ops[index%len(ops)], narrow - ir.Type(index/len(ops))
}

// A conversion describes an instruction that changes a number's type.
type conversion struct {
	to, from   ir.Type
	isUnsigned bool
}

// conversionOf describes an opcode between opFirstConversion and opFirstSignExtend, or a saturating conversion.
func conversionOf(op uint32) conversion {
	const i32, i64, f32, f64, s, u = ir.I32, ir.I64, ir.F32, ir.F64, false, true
	if op >= opPrefixed {
		bits := ir.Type(op - opPrefixed)
		return conversion{i32 - bits>>2, f32 - bits>>1&1, bits&1 != 0}
	}
	return [...]conversion{
		{i32, i64, s}, {i32, f32, s}, {i32, f32, u}, {i32, f64, s}, {i32, f64, u},
		{i64, i32, s}, {i64, i32, u}, {i64, f32, s}, {i64, f32, u}, {i64, f64, s}, {i64, f64, u},
		{f32, i32, s}, {f32, i32, u}, {f32, i64, s}, {f32, i64, u}, {f32, f64, s},
		{f64, i32, s}, {f64, i32, u}, {f64, i64, s}, {f64, i64, u}, {f64, f32, s},
		{i32, f32, s}, {i64, f64, s}, {f32, i32, s}, {f64, i64, s},
	}[op-opFirstConversion]
}

// compileNumeric compiles a numeric instruction, such as a comparison, an arithmetic operation or a conversion.
func (c *compiler) compileNumeric(op uint32) {
	switch {
	case op < opFirstArithmetic:
		c.push(c.Choose(c.comparison(op), c.Const(ir.I32, 1), c.Const(ir.I32, 0)))
	case op < opFirstConversion:
		c.push(c.arithmetic(arithmeticOf(op)))
	case op < opFirstReinterpret, op >= opPrefixed:
		v := conversionOf(op)
		c.push(c.convert(v, c.pop(v.from), op >= opPrefixed))
	case op < opFirstSignExtend:
		v := conversionOf(op)
		c.push(c.Cast(ir.Bitcast, v.to, c.pop(v.from)))
	default:
		t := [...]ir.Type{ir.I32, ir.I32, ir.I64, ir.I64, ir.I64}[op-opFirstSignExtend]
		c.push(c.signExtend(c.pop(t), [...]int{8, 16, 8, 16, 32}[op-opFirstSignExtend]))
	}
}

func (c *compiler) signExtend(x ir.Reg, bits int) ir.Reg {
	unused := uint64(c.TypeOf(x).Bits() - bits)
	return c.With(ir.Shr, c.With(ir.Shl, x, unused), unused)
}

// comparison pops the operands of one of Wasm's comparisons, and returns its condition.
func (c *compiler) comparison(op uint32) ir.Cond {
	type form struct {
		test             ir.Test
		negated, swapped bool
	}
	eq, ne := form{test: ir.Equal}, form{test: ir.Equal, negated: true}
	forms := []form{
		{}, eq, ne, {test: ir.Less}, {test: ir.LessU}, {ir.Less, false, true}, {ir.LessU, false, true},
		{test: ir.AtMost}, {test: ir.AtMostU}, {ir.AtMost, false, true}, {ir.AtMostU, false, true},
	}
	index, narrow := int(op-opFirstNumeric), ir.I32
	if op >= opFirstF32Compare {
		forms = []form{eq, ne, {test: ir.Less}, {ir.Less, false, true}, {test: ir.AtMost}, {ir.AtMost, false, true}}
		index, narrow = int(op-opFirstF32Compare), ir.F32
	}
	f, t := forms[index%len(forms)], narrow-ir.Type(index/len(forms))
	y := c.pop(t)
	if op == opFirstNumeric || op == opI64Eqz {
		return c.NonZero(y).Not()
	}
	x := c.pop(t)
	if f.swapped {
		x, y = y, x
	}
	return ir.Cond{Test: f.test, Negated: f.negated, X: x, Y: y}
}

// arithmetic pops the one or two operands of an operation on the type t, and returns its result.
func (c *compiler) arithmetic(op ir.Op, t ir.Type) ir.Reg {
	y := c.pop(t)
	switch op {
	case ir.Clz, ir.Ctz, ir.Popcnt, ir.Abs, ir.Neg, ir.Ceil, ir.Floor, ir.Trunc, ir.Nearest, ir.Sqrt:
		return c.Apply(op, y, 0)
	}
	x := c.pop(t)
	switch {
	case op == copySign:
		magnitude := c.With(ir.And, c.Cast(ir.Bitcast, t.Integer(), x), ^t.SignBit())
		sign := c.With(ir.And, c.Cast(ir.Bitcast, t.Integer(), y), t.SignBit())
		return c.Cast(ir.Bitcast, t, c.Apply(ir.Or, magnitude, sign))
	case !t.IsFloat() && op >= ir.Div && op <= ir.RemU:
		return c.divide(op, x, y)
	}
	return c.Apply(op, x, y)
}

// divide emits an integer division or remainder with Wasm's faults. It never emits a division whose result a device
// leaves undefined, not even in code that follows a certain fault.
func (c *compiler) divide(op ir.Op, x, y ir.Reg) ir.Reg {
	t := c.TypeOf(x)
	isZero := c.Compare(ir.Equal, y, 0)
	c.faultIf(isZero, ir.DivisionByZero)
	if holds, known := c.Decide(isZero); holds && known {
		return y
	}
	if op == ir.DivU || op == ir.RemU {
		return c.Apply(op, x, y)
	}
	isMinusOne := c.Compare(ir.Equal, y, math.MaxUint64)
	result := c.Apply(op, x, c.Choose(isMinusOne, c.Const(t, 1), y))
	if op == ir.Rem {
		return result
	}
	c.faultIf(c.Compare(ir.Equal, c.Choose(isMinusOne, x, c.Const(t, 0)), t.SignBit()), ir.Overflow)
	return c.Choose(isMinusOne, c.Apply(ir.Sub, c.Const(t, 0), x), result)
}

// convert emits a conversion between number types. The IR converts only signed integers, so unsigned ones take extra
// steps.
func (c *compiler) convert(v conversion, x ir.Reg, saturates bool) ir.Reg {
	switch {
	case v.from.IsFloat() && !v.to.IsFloat():
		return c.truncate(v, x, saturates)
	case !v.isUnsigned:
		return c.Cast(ir.Convert, v.to, x)
	case v.to == ir.I64:
		return c.Cast(ir.ExtendU, ir.I64, x)
	case v.from == ir.I32:
		return c.Cast(ir.Convert, v.to, c.Cast(ir.ExtendU, ir.I64, x))
	}
	// A number beyond the signed range is halved first. Its last bit stays, because it can decide a tie.
	isLarge := c.Compare(ir.Less, x, 0)
	half := c.Apply(ir.Or, c.With(ir.ShrU, x, 1), c.With(ir.And, x, 1))
	rounded := c.Cast(ir.Convert, v.to, c.Choose(isLarge, half, x))
	return c.Choose(isLarge, c.Apply(ir.Add, rounded, rounded), rounded)
}

// truncate converts a float to an integer. Only values within the integer's range reach the device's conversion.
func (c *compiler) truncate(v conversion, x ir.Reg, saturates bool) ir.Reg {
	float := func(value float64) ir.Reg { return c.Const(v.from, v.from.Round(value)) }
	least, most := v.to.SignBit(), v.to.SignBit()-1
	low, end := -float64(v.to.SignBit()), float64(v.to.SignBit())
	if v.isUnsigned {
		least, most, low, end = 0, math.MaxUint64, 0, 2*end
	}
	isBelowEnd := ir.Cond{Test: ir.Less, X: x, Y: float(end)}
	isAboveLow := ir.Cond{Test: ir.Less, X: float(low - 1), Y: x}
	if float(low-1) == float(low) {
		isAboveLow.Test = ir.AtMost
	}
	if !saturates {
		c.faultIf(isBelowEnd.Not(), ir.Overflow)
		c.faultIf(isAboveLow.Not(), ir.Overflow)
		return c.truncateInRange(v, x)
	}
	zero := float(0)
	result := c.truncateInRange(v, c.Choose(isBelowEnd, c.Choose(isAboveLow, x, zero), zero))
	result = c.Choose(ir.Cond{Test: ir.AtMost, X: float(end), Y: x}, c.Const(v.to, most), result)
	return c.Choose(ir.Cond{Test: ir.Less, X: x, Y: float(low)}, c.Const(v.to, least), result)
}

// truncateInRange converts the float x to an integer type that is known to hold its truncated value. The IR converts
// only to signed integers, so an unsigned result goes through int64.
func (c *compiler) truncateInRange(v conversion, x ir.Reg) ir.Reg {
	switch {
	case !v.isUnsigned:
		return c.Cast(ir.Convert, v.to, x)
	case v.to == ir.I32:
		return c.Cast(ir.Convert, ir.I32, c.Cast(ir.Convert, ir.I64, x))
	}
	top := c.Const(v.from, v.from.Round(1<<63))
	isSmall := ir.Cond{Test: ir.Less, X: x, Y: top}
	rest := c.Cast(ir.Convert, ir.I64, c.Choose(isSmall, x, c.Apply(ir.Sub, x, top)))
	return c.Choose(isSmall, rest, c.With(ir.Xor, rest, 1<<63))
}
