package emit

import (
	"fmt"

	"idlemesh/gpu/device/internal/custom/ir"
)

// convert emits the PTX cvt instruction for a conversion between types. A result that is a float rounds to nearest, and
// a float that becomes an integer is truncated.
func (w *ptxWriter) convert(in *ir.Instr) {
	to, from := w.program.TypeOf(in.Dst), w.program.TypeOf(in.A)
	kind, rounding := "s", ""
	switch {
	case in.Op == ir.ExtendU:
		kind = "u"
	case to.IsFloat() && from != ir.F32:
		rounding = ".rn"
	case from.IsFloat() && !to.IsFloat():
		rounding = ".rzi"
	}
	w.op("cvt"+rounding+suffix(kind, to)+suffix(kind, from), w.names[in.Dst], w.value(in.A))
}

// integer writes an operation on integers.
func (w *ptxWriter) integer(in *ir.Instr) {
	t, dst := w.program.TypeOf(in.Dst), w.names[in.Dst]
	switch in.Op {
	case ir.Shl, ir.Shr, ir.ShrU, ir.Rotl, ir.Rotr:
		w.shift(in)
	case ir.Clz, ir.Ctz, ir.Popcnt:
		w.countBits(in)
	default:
		name := [...]string{
			ir.Add: "add.u", ir.Sub: "sub.u", ir.Mul: "mul.lo.u", ir.Div: "div.s", ir.DivU: "div.u", ir.Rem: "rem.s",
			ir.RemU: "rem.u", ir.And: "and.b", ir.Or: "or.b", ir.Xor: "xor.b",
		}[in.Op]
		w.op(fmt.Sprint(name, t.Bits()), dst, w.bits(in.A), w.bits(in.B))
	}
}

// shift masks the count, because PTX shifts all bits out for one that is the width or more.
func (w *ptxWriter) shift(in *ir.Instr) {
	t, dst, x := w.program.TypeOf(in.Dst), w.names[in.Dst], w.bits(in.A)
	w.op("and"+suffix("b", t), forWidth(t, "%t0", "%u0"), w.bits(in.B), fmt.Sprint(t.Bits()-1))
	if t == ir.I64 {
		w.op("cvt.u32.u64", "%t0", "%u0")
	}
	switch {
	case in.Op != ir.Rotl && in.Op != ir.Rotr:
		name := [...]string{ir.Shl: "shl.b", ir.Shr: "shr.s", ir.ShrU: "shr.u"}[in.Op]
		w.op(fmt.Sprint(name, t.Bits()), dst, x, "%t0")
	case t == ir.I32 && in.Op == ir.Rotl:
		w.op("shf.l.wrap.b32", dst, x, x, "%t0")
	case t == ir.I32:
		w.op("shf.r.wrap.b32", dst, x, x, "%t0")
	default:
		left, right := "%t0", "%t1"
		if in.Op == ir.Rotr {
			left, right = right, left
		}
		w.op("sub.u32", "%t1", "64", "%t0")
		w.op("shl.b64", "%u0", x, left)
		w.op("shr.u64", "%u1", x, right)
		w.op("or.b64", dst, "%u0", "%u1")
	}
}

// countBits writes Clz, Ctz or Popcnt.
func (w *ptxWriter) countBits(in *ir.Instr) {
	t, x := w.program.TypeOf(in.Dst), w.bits(in.A)
	if in.Op == ir.Ctz { // The trailing zeros are the only bits that are set in ^x & (x-1).
		inverted, decreased := forWidth(t, "%t0", "%u0"), forWidth(t, "%t1", "%u1")
		w.op("not"+suffix("b", t), inverted, x)
		w.op("sub"+suffix("u", t), decreased, x, "1")
		w.op("and"+suffix("b", t), inverted, inverted, decreased)
		x = inverted
	}
	name := "popc"
	if in.Op == ir.Clz {
		name = "clz"
	}
	w.op(name+suffix("b", t), "%t2", x)
	w.op(forWidth(t, "mov.b32", "cvt.u64.u32"), w.names[in.Dst], "%t2")
}

// float writes an operation on floats, with explicit rounding.
func (w *ptxWriter) float(in *ir.Instr) {
	t, dst, x := w.program.TypeOf(in.Dst), w.names[in.Dst], w.value(in.A)
	float, untyped := suffix("f", t), suffix("b", t)
	switch in.Op {
	case ir.Add, ir.Sub, ir.Mul, ir.Div:
		w.op([...]string{"add", "sub", "mul", "div"}[in.Op-ir.Add]+".rn"+float, dst, x, w.value(in.B))
	case ir.Sqrt:
		w.op("sqrt.rn"+float, dst, x)
	case ir.Neg: // PTX's neg and abs may change other bits of a NaN.
		w.op("xor"+untyped, dst, w.bits(in.A), hex(t.SignBit()))
	case ir.Abs:
		w.op("and"+untyped, dst, w.bits(in.A), hex(t.SignBit()-1))
	case ir.Canonical:
		w.op("setp.nan"+float, "%p", x, x)
		w.op("selp"+untyped, dst, hex(ir.CanonicalNaN(t)), w.bits(in.A), "%p")
	case ir.Min, ir.Max:
		w.extreme(in)
	default:
		rounding := [...]string{ir.Ceil: "rpi", ir.Floor: "rmi", ir.Trunc: "rzi", ir.Nearest: "rni"}[in.Op]
		w.op("cvt."+rounding+float+float, dst, x)
	}
}

// extreme writes Min or Max. PTX's own instructions ignore a NaN.
func (w *ptxWriter) extreme(in *ir.Instr) {
	t, x, y := w.program.TypeOf(in.Dst), w.value(in.A), w.value(in.B)
	float, untyped, result := suffix("f", t), suffix("b", t), forWidth(t, "%t0", "%u0")
	test, mergeZeros := "setp.lt", "@%p or"
	if in.Op == ir.Max {
		test, mergeZeros = "setp.gt", "@%p and"
	}
	w.op(test+float, "%p", x, y)
	w.op("selp"+untyped, result, w.bits(in.A), w.bits(in.B), "%p")
	w.op("setp.eq"+float, "%p", x, y)
	w.op(mergeZeros+untyped, result, w.bits(in.A), w.bits(in.B))
	w.op("setp.nan"+float, "%p", x, y)
	w.op("selp"+untyped, w.names[in.Dst], hex(ir.CanonicalNaN(t)), result, "%p")
}
