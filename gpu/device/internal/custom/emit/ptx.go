package emit

import (
	"fmt"
	"strings"

	"idlemesh/gpu/device/internal/custom/ir"
)

// All registers are untyped bits. %a and %b hold the program's variables of 32 and 64 bits. %t and %u are temporary
// ones of those widths, and %p is the only predicate.
const ptxStart = `.version 6.5
.target sm_70
.address_size 64
.visible .entry %s(.param .align 8 .b8 parameters[%d])
{
.local .align 8 .b8 frame[%d];
.reg .pred %%p;
.reg .b32 %%a<%d>, %%t<3>, %%index, %%item, %%fault, %%used;
.reg .b64 %%b<%d>, %%u<3>, %%row, %%report, %%stack, %%at;
mov.u32 %%t0, %%ctaid.x;
mov.u32 %%t1, %%ntid.x;
mov.u32 %%t2, %%tid.x;
mad.lo.u32 %%index, %%t0, %%t1, %%t2;
mov.u32 %%used, 0;
ld.param.u64 %%report, %s;
ld.param.u32 %%t0, %s;
setp.ge.u32 %%p, %%index, %%t0;
@%%p bra $end;
ld.param.u32 %%t0, %s;
ld.param.u64 %%row, %s;
mad.wide.u32 %%row, %%index, %%t0, %%row;
ld.param.u32 %%t0, %s;
add.u32 %%item, %%index, %%t0;
mov.u64 %%stack, frame;
`

type ptxWriter struct {
	strings.Builder
	program *ir.Program
	names   map[ir.Reg]string
}

// PTX returns a program as a PTX module for sm_70 and later. Every rounding is explicit, so the driver neither fuses
// nor approximates anything.
func PTX(p *ir.Program) string {
	w := &ptxWriter{program: p, names: map[ir.Reg]string{}}
	counts := map[int]int{32: 1, 64: 1}
	for _, r := range variables(p) {
		bits := p.TypeOf(r).Bits()
		w.names[r] = fmt.Sprint(forWidth(p.TypeOf(r), "%a", "%b"), counts[bits])
		counts[bits]++
	}
	fmt.Fprintf(w, ptxStart, EntryPoint, 8*placeWord(p, firstInputRange+p.Inputs), max(p.StackSize, 8), counts[32],
		counts[64], w.place(reportRange), parameter(itemsWord), uniform(ir.RowSize), w.place(rowsRange),
		parameter(firstWord))
	for i := range p.Code {
		w.instruction(&p.Code[i])
	}
	w.WriteString("$stop:\n")
	w.op("not.b32", "%t0", "%item")
	w.op("mov.b64", "%u0", "{%fault, %t0}")
	w.op("ld.param.u32", "%used", uniform(ir.FuelLimit))
	w.raiseReport("[%report]")
	w.WriteString("$end:\n")
	if !p.IsJoined {
		w.addGroupFuel()
	}
	w.WriteString("ret;\n}\n")
	return w.String()
}

func parameter(word int) string { return fmt.Sprintf("[parameters+%d]", 8*word) }

func uniform(index uint32) string { return parameter(firstUniformWord + int(index)) }

func (w *ptxWriter) place(index int) string { return parameter(placeWord(w.program, index)) }

// addGroupFuel has the first thread of each warp, which is a group, add the group's fuel to the report.
func (w *ptxWriter) addGroupFuel() {
	for distance := ir.GroupItems / 2; distance > 0; distance /= 2 {
		w.op("xor.b32", "%t1", "%index", fmt.Sprint(distance)) // The shuffle takes only the low five bits.
		w.op("shfl.sync.idx.b32", "%t0", "%used", "%t1", "31", "0xffffffff")
		w.op("max.u32", "%used", "%used", "%t0")
	}
	w.op("and.b32", "%t0", "%index", fmt.Sprint(ir.GroupItems-1))
	w.op("setp.ne.u32", "%p", "%t0", "0")
	w.op("@%p ret")
	w.op("ld.param.u32", "%t0", parameter(itemsWord))
	w.op("sub.u32", "%t0", "%t0", "%index")
	w.op("min.u32", "%t0", "%t0", fmt.Sprint(ir.GroupItems))
	w.op("mul.wide.u32", "%u0", "%t0", "%used")
	w.op("atom.global.add.u64", "%u1", "[%report+16]", "%u0")
}

func forWidth(t ir.Type, narrow, wide string) string {
	if t.Bits() == 32 {
		return narrow
	}
	return wide
}

// suffix returns the type of an instruction on values of type t. The kind is b, u or s. Floats take f instead of
// u and s.
func suffix(kind string, t ir.Type) string {
	if t.IsFloat() && kind != "b" {
		kind = "f"
	}
	return fmt.Sprint(".", kind, t.Bits())
}

func (w *ptxWriter) op(name string, operands ...string) {
	fmt.Fprintf(w, "%s %s;\n", name, strings.Join(operands, ", "))
}

// raiseReport ends the item, after making a word of the report at least %u0. The word only grows, so a plain read
// spares most threads the atomic operation.
func (w *ptxWriter) raiseReport(word string) {
	w.op("ld.global.u64", "%u1", word)
	w.op("setp.lt.u64", "%p", "%u1", "%u0")
	w.op("@%p atom.global.max.u64", "%u1", word, "%u0")
	w.op("bra", "$end")
}

func hex(bits uint64) string { return fmt.Sprintf("%#xU", bits) }

// bits returns an operand for an instruction on integers or on untyped bits.
func (w *ptxWriter) bits(r ir.Reg) string {
	if c := w.program.Registers[r]; c.IsConst {
		return hex(c.Bits)
	}
	return w.names[r]
}

// value returns an operand for an instruction that has the type of r.
func (w *ptxWriter) value(r ir.Reg) string {
	if c := w.program.Registers[r]; c.IsConst && c.Type.IsFloat() {
		return fmt.Sprintf(forWidth(c.Type, "0f%08X", "0d%016X"), c.Bits)
	}
	return w.bits(r)
}

// guard sets %p, and returns the prefix of an instruction that runs only where c holds.
func (w *ptxWriter) guard(c ir.Cond) string {
	if c.Test == ir.Always {
		return ""
	}
	kind := "s"
	if c.Test == ir.LessU || c.Test == ir.AtMostU {
		kind = "u"
	}
	test := [...]string{ir.Equal: "eq", ir.Less: "lt", ir.AtMost: "le", ir.LessU: "lt", ir.AtMostU: "le"}[c.Test]
	w.op("setp."+test+suffix(kind, w.program.TypeOf(c.X)), "%p", w.value(c.X), w.value(c.Y))
	if c.Negated {
		return "@!%p "
	}
	return "@%p "
}

// instruction writes the PTX for one instruction.
func (w *ptxWriter) instruction(in *ir.Instr) {
	dst, t := w.names[in.Dst], w.program.TypeOf(in.Dst)
	switch in.Op {
	case ir.EndLoop:
	case ir.Label, ir.Loop:
		fmt.Fprintf(w, "$l%d:\n", in.Imm)
	case ir.Jump:
		w.op(w.guard(in.Cond)+"bra", fmt.Sprint("$l", in.Imm))
	case ir.Stop:
		guard := w.guard(in.Cond)
		w.op(guard+"mov.b32", "%fault", hex(uint64(in.Imm)))
		w.op(guard+"bra", "$stop")
	case ir.Return:
		w.op("ld.param.u32", "%t0", uniform(ir.FuelLimit))
		w.op("sub.u32", "%used", "%t0", w.bits(in.A))
		w.op("cvt.u64.u32", "%u0", "%used")
		w.raiseReport("[%report+8]")
	case ir.Move, ir.Bitcast:
		w.op("mov"+suffix("b", t), dst, w.bits(in.A))
	case ir.Item:
		w.op("mov.b32", dst, "%item")
	case ir.Uniform:
		w.op(fmt.Sprint("ld.param.u", t.Bits()), dst, uniform(in.Imm))
	case ir.Select:
		w.choose(in)
	case ir.Load, ir.Store:
		w.access(in)
	case ir.Accumulate:
		w.op("mov.b32", "%t0", w.bits(in.A))
		w.op("ld.param.u64", "%at", w.place(cellsRange))
		w.op("mad.wide.u32", "%at", "%t0", "8", "%at")
		operation := [...]string{ir.Sums: "add.u64", ir.Minima: "min.s64", ir.Maxima: "max.s64"}[in.Imm]
		w.op("atom.global."+operation, "%u0", "[%at]", w.bits(in.B))
	case ir.Convert, ir.ExtendU:
		w.convert(in)
	default:
		if t.IsFloat() {
			w.float(in)
		} else {
			w.integer(in)
		}
	}
}

func (w *ptxWriter) choose(in *ir.Instr) {
	chosen, otherwise := in.A, in.B
	if in.Cond.Negated {
		chosen, otherwise = otherwise, chosen
	}
	w.guard(in.Cond)
	w.op("selp"+suffix("b", w.program.TypeOf(in.Dst)), w.names[in.Dst], w.bits(chosen), w.bits(otherwise), "%p")
}

// load reads from %at. Eight bytes take two instructions, because they are aligned only to four.
func (w *ptxWriter) load(dst ir.Reg, space string, size int) {
	if size < 8 {
		w.op(fmt.Sprint("ld", space, ".u", 8*size), w.names[dst], "[%at]")
		return
	}
	w.op("ld"+space+".u32", "%t0", "[%at]")
	w.op("ld"+space+".u32", "%t1", "[%at+4]")
	w.op("mov.b64", w.names[dst], "{%t0, %t1}")
}

// access writes a load or a store, in the address space of its window.
func (w *ptxWriter) access(in *ir.Instr) {
	window, space := "%u0", ".global"
	switch in.Window {
	case ir.Stack:
		window, space = "%stack", ".local"
	case ir.Row:
		window = "%row"
	default:
		w.op("ld.param.u64", window, w.place(rangeOf(in.Window)))
	}
	w.op("mov.b32", "%t0", w.bits(in.A))
	w.op("cvt.u64.u32", "%at", "%t0")
	w.op("add.u64", "%at", "%at", window)
	if in.Imm != 0 {
		w.op("add.u64", "%at", "%at", hex(uint64(in.Imm)))
	}
	if in.Op == ir.Load {
		w.load(in.Dst, space, int(in.Size))
		return
	}
	t := w.program.TypeOf(in.B)
	value := forWidth(t, "%t0", "%u0")
	w.op("mov"+suffix("b", t), value, w.bits(in.B))
	if in.Size < 8 {
		w.op(fmt.Sprint("st", space, ".u", 8*in.Size), "[%at]", value)
		return
	}
	w.op("mov.b64", "{%t0, %t1}", value)
	w.op("st"+space+".u32", "[%at]", "%t0")
	w.op("st"+space+".u32", "[%at+4]", "%t1")
}
