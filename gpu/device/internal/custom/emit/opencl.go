package emit

import (
	"fmt"
	"strings"

	"idlemesh/gpu/device/internal/custom/ir"
)

// OpenCLExtensions lists what a device needs for the text of OpenCL.
const OpenCLExtensions = "cl_khr_fp64 cl_khr_int64_base_atomics cl_khr_int64_extended_atomics"

// openCLRounding defines the rounding functions. The driver's own are not used, because PoCL's rint has undefined
// behaviour for large numbers. These instead add a number so large that its last bit is worth 1, which rounds to an
// integer.
const openCLRounding = `
%[1]s signed_%[1]s(%[1]s x, %[1]s sign) { return as_%[1]s(as_%[2]s(x) & ~%[3]s | as_%[2]s(sign) & %[3]s); }
%[1]s nearest_%[1]s(%[1]s x) {
  %[1]s size = signed_%[1]s(x, 0);
  return size < %[4]s ? signed_%[1]s(size + %[4]s - %[4]s, x) : x;
}
%[1]s floor_%[1]s(%[1]s x) { %[1]s n = nearest_%[1]s(x); return n > x ? n - 1 : n; }
%[1]s ceil_%[1]s(%[1]s x) { return -floor_%[1]s(-x); }
%[1]s trunc_%[1]s(%[1]s x) { return signed_%[1]s(floor_%[1]s(signed_%[1]s(x, 0)), x); }
`

// The function run_item returns the fuel for which its item counts. It accesses memory only as bytes and as words,
// because C forbids reading one type through another.
const openCLStart = `
typedef struct { ulong words[%d]; } parameters;
uint run_item(%s const parameters p, uint index) {
uint item = (uint)p.words[%d] + index, fault, words[%d];
private uchar *stack = (private uchar *)words;
`

// openCLEnd ends an item and updates the report. Each word of the report only grows, so a plain read lets most items
// skip the atomic operation.
const openCLEnd = `stop:;
ulong entry = upsample(~item, fault);
if (report[0] < entry) atom_max(report, entry);
return p.words[%d];
}
kernel void %s(%s const parameters p) {
size_t index = get_global_id(0), items = p.words[%d];
uint used = index < items ? run_item(%s p, index) : 0;
`

// openCLGroupFuel has the first thread of each group add the group's fuel to the report.
const openCLGroupFuel = `local uint fuel[%[1]d];
size_t lane = get_local_id(0);
fuel[lane] = used;
barrier(CLK_LOCAL_MEM_FENCE);
if (lane %% %[2]d == 0 && index < items) {
  for (uint i = 1; i < %[2]d; i++) used = max(used, fuel[lane + i]);
  atom_add((volatile global ulong *)(range%[3]d + p.words[%[4]d]) + 2, min((ulong)(items - index), %[2]dul) * used);
}
`

type openCLWriter struct {
	strings.Builder
	program *ir.Program
}

// OpenCL returns a program as OpenCL C 1.2. It must be built with correctly rounded division and square roots.
func OpenCL(p *ir.Program) string {
	w := &openCLWriter{program: p}
	for extension := range strings.FieldsSeq(OpenCLExtensions) {
		w.line("#pragma OPENCL EXTENSION %s : enable", extension)
	}
	w.line("#pragma OPENCL FP_CONTRACT OFF")
	w.defineRounding(ir.F32, 1<<23)
	w.defineRounding(ir.F64, 1<<52)
	ranges := firstInputRange + p.Inputs
	declarations, names := listOfRanges("global uchar *", ranges), listOfRanges("", ranges)
	fmt.Fprintf(w, openCLStart, placeWord(p, ranges), declarations, firstWord, max(p.StackSize/4, 1))
	for i := range ranges {
		w.line("range%d += p.words[%d];", i, placeWord(p, i))
	}
	w.line("range%d += index * p.words[%d];", rowsRange, firstUniformWord+ir.RowSize)
	w.line("volatile global ulong *report = (volatile global ulong *)range%d;", reportRange)
	w.line("volatile global long *cells = (volatile global long *)range%d;", cellsRange)
	for _, r := range variables(p) {
		w.line("%s r%d;", cType(p.TypeOf(r)), r)
	}
	for i := range p.Code {
		w.instruction(&p.Code[i])
	}
	fmt.Fprintf(w, openCLEnd, firstUniformWord+ir.FuelLimit, EntryPoint, declarations, itemsWord, names)
	if !p.IsJoined {
		fmt.Fprintf(w, openCLGroupFuel, GroupSize, ir.GroupItems, reportRange, placeWord(p, reportRange))
	}
	w.line("}")
	return w.String()
}

func listOfRanges(prefix string, count int) string {
	var list strings.Builder
	for i := range count {
		fmt.Fprintf(&list, "%srange%d, ", prefix, i)
	}
	return list.String()
}

func (w *openCLWriter) defineRounding(t ir.Type, leastWithoutFraction float64) {
	fmt.Fprintf(w, openCLRounding, cType(t), cType(t.Integer()), cConstant(t.Integer(), t.SignBit()),
		cConstant(t, t.Round(leastWithoutFraction)))
}

func (w *openCLWriter) line(format string, args ...any) { fmt.Fprintf(w, format+"\n", args...) }

func cType(t ir.Type) string { return [...]string{"double", "float", "ulong", "uint"}[t-ir.F64] }

// as reinterprets an expression.
func as(t ir.Type, x string) string { return fmt.Sprintf("as_%s(%s)", cType(t), x) }

func cConstant(t ir.Type, bits uint64) string {
	text := fmt.Sprintf("%#xu", bits)
	if t.Bits() == 64 {
		text += "l"
	}
	if t.IsFloat() {
		return as(t, text)
	}
	return text
}

func (w *openCLWriter) value(r ir.Reg) string {
	if c := w.program.Registers[r]; c.IsConst {
		return cConstant(c.Type, c.Bits)
	}
	return fmt.Sprint("r", r)
}

// signed returns an integer as a signed one, and a float as it is.
func (w *openCLWriter) signed(r ir.Reg) string {
	if t := w.program.TypeOf(r); !t.IsFloat() {
		return fmt.Sprintf("as_%s(%s)", cType(t)[1:], w.value(r))
	}
	return w.value(r)
}

func (w *openCLWriter) bits(r ir.Reg) string { return as(w.program.TypeOf(r).Integer(), w.value(r)) }

// condition returns the C expression for a condition.
func (w *openCLWriter) condition(c ir.Cond) string {
	if c.Test == ir.Always {
		return "1"
	}
	x, y := w.value(c.X), w.value(c.Y)
	if c.Test == ir.Less || c.Test == ir.AtMost {
		x, y = w.signed(c.X), w.signed(c.Y)
	}
	operator := [...]string{ir.Equal: "==", ir.Less: "<", ir.AtMost: "<=", ir.LessU: "<", ir.AtMostU: "<="}[c.Test]
	if c.Negated {
		return fmt.Sprintf("!(%s %s %s)", x, operator, y)
	}
	return fmt.Sprintf("%s %s %s", x, operator, y)
}

// instruction writes the C statement for one instruction.
func (w *openCLWriter) instruction(in *ir.Instr) {
	switch in.Op {
	case ir.EndLoop:
	case ir.Label, ir.Loop:
		w.line("l%d:;", in.Imm)
	case ir.Jump:
		w.line("if (%s) goto l%d;", w.condition(in.Cond), in.Imm)
	case ir.Stop:
		w.line("if (%s) { fault = %du; goto stop; }", w.condition(in.Cond), in.Imm)
	case ir.Return:
		w.line("ulong used = (uint)p.words[%d] - %s;", firstUniformWord+ir.FuelLimit, w.value(in.A))
		w.line("if (report[1] < used) atom_max(report + 1, used);\nreturn used;")
	case ir.Store:
		for i, part := range w.parts(in) {
			w.line("%s = %s >> %d;", part, w.bits(in.B), 4*i*int(in.Size))
		}
	case ir.Accumulate:
		function := [...]string{ir.Sums: "add", ir.Minima: "min", ir.Maxima: "max"}[in.Imm]
		w.line("atom_%s(cells + %s, %s);", function, w.value(in.A), w.signed(in.B))
	default:
		w.line("r%d = %s;", in.Dst, w.expression(in))
	}
}

// parts returns the one or two bytes or words of a load or a store, with the lower one first.
func (w *openCLWriter) parts(in *ir.Instr) []string {
	window, space, unit := "stack", "private", "uchar"
	if in.Window != ir.Stack {
		window, space = fmt.Sprint("range", rangeOf(in.Window)), "global"
	}
	if in.Size >= 4 {
		unit = "uint"
	}
	pointer := fmt.Sprintf("((%s %s *)(%s + %s + %dul))", space, unit, window, w.value(in.A), in.Imm)
	if in.Size == 1 || in.Size == 4 {
		return []string{pointer + "[0]"}
	}
	return []string{pointer + "[0]", pointer + "[1]"}
}

// join returns the value of type t whose bits are in one or two unsigned parts.
func join(t ir.Type, parts ...string) string {
	bits := parts[0]
	if len(parts) == 2 {
		bits = fmt.Sprintf("upsample(%s, %s)", parts[1], parts[0])
	}
	return as(t, fmt.Sprintf("(%s)%s", cType(t.Integer()), bits))
}

// expression returns the C expression for the result of an instruction.
func (w *openCLWriter) expression(in *ir.Instr) string {
	t, x := w.program.TypeOf(in.Dst), w.value(in.A)
	switch in.Op {
	case ir.Move, ir.ExtendU:
		return x
	case ir.Item:
		return "item"
	case ir.Uniform:
		return join(t, fmt.Sprintf("p.words[%d]", firstUniformWord+in.Imm))
	case ir.Load:
		return join(t, w.parts(in)...)
	case ir.Select:
		return fmt.Sprintf("%s ? %s : %s", w.condition(in.Cond), x, w.value(in.B))
	case ir.Bitcast:
		return as(t, x)
	case ir.Convert:
		if t.IsFloat() {
			return fmt.Sprintf("(%s)%s", cType(t), w.signed(in.A))
		}
		return fmt.Sprintf("(%s)(%s)%s", cType(t), cType(t)[1:], w.signed(in.A))
	case ir.Add, ir.Sub, ir.Mul, ir.And, ir.Or, ir.Xor, ir.Shl, ir.ShrU:
		return fmt.Sprintf("%s %s %s", x, cOperator(in.Op), w.value(in.B))
	case ir.Shr:
		return fmt.Sprintf("%s %s %s", w.signed(in.A), cOperator(in.Op), w.signed(in.B))
	case ir.Div, ir.Rem, ir.DivU, ir.RemU:
		return w.division(in)
	}
	if t.IsFloat() {
		return w.floatFunction(in)
	}
	return w.integerFunction(in)
}

// cOperator returns the operator of op. OpenCL C takes the count of a shift modulo the width, as Wasm does.
func cOperator(op ir.Op) string {
	return [...]string{
		ir.Add: "+", ir.Sub: "-", ir.Mul: "*", ir.Div: "/", ir.DivU: "/", ir.Rem: "%", ir.RemU: "%", ir.And: "&",
		ir.Or: "|", ir.Xor: "^", ir.Shl: "<<", ir.Shr: ">>", ir.ShrU: ">>",
	}[op]
}

// integerFunction returns the expression for an integer operation that has no C operator.
func (w *openCLWriter) integerFunction(in *ir.Instr) string {
	x, y := w.value(in.A), w.value(in.B)
	switch in.Op {
	case ir.Rotl:
		return fmt.Sprintf("%[1]s << %[2]s | %[1]s >> -%[2]s", x, y)
	case ir.Rotr:
		return fmt.Sprintf("%[1]s >> %[2]s | %[1]s << -%[2]s", x, y)
	case ir.Clz:
		return fmt.Sprintf("clz(%s)", x)
	case ir.Ctz: // OpenCL 1.2 lacks this function.
		return fmt.Sprintf("popcount(~%[1]s & (%[1]s - 1))", x)
	}
	return fmt.Sprintf("popcount(%s)", x)
}

// floatFunction returns the expression for a float operation that has no C operator, with Wasm's rules for NaN and
// zeros.
func (w *openCLWriter) floatFunction(in *ir.Instr) string {
	t, x, y := w.program.TypeOf(in.Dst), w.value(in.A), w.value(in.B)
	mask := func(bits uint64) string { return cConstant(t.Integer(), bits) }
	switch in.Op {
	case ir.Sqrt:
		return fmt.Sprintf("sqrt(%s)", x)
	case ir.Neg:
		return as(t, w.bits(in.A)+" ^ "+mask(t.SignBit()))
	case ir.Abs:
		return as(t, w.bits(in.A)+" & "+mask(t.SignBit()-1))
	case ir.Canonical:
		return as(t, fmt.Sprintf("%[1]s != %[1]s ? %s : %s", x, mask(ir.CanonicalNaN(t)), w.bits(in.A)))
	case ir.Min: // The bits decide between two zeros, and a sum passes on a NaN.
		return fmt.Sprintf("%[1]s < %[2]s ? %[1]s : %[2]s < %[1]s ? %[2]s : %[1]s == %[2]s ? %[3]s : %[1]s + %[2]s",
			x, y, as(t, w.bits(in.A)+" | "+w.bits(in.B)))
	case ir.Max:
		return fmt.Sprintf("%[1]s > %[2]s ? %[1]s : %[2]s > %[1]s ? %[2]s : %[1]s == %[2]s ? %[3]s : %[1]s + %[2]s",
			x, y, as(t, w.bits(in.A)+" & "+w.bits(in.B)))
	}
	name := [...]string{ir.Ceil: "ceil", ir.Floor: "floor", ir.Trunc: "trunc", ir.Nearest: "nearest"}[in.Op]
	return fmt.Sprintf("%s_%s(%s)", name, cType(t), x)
}

// division returns the expression of a quotient or a remainder. It hides the range of a variable integer divisor,
// because AMD's compiler divides inexactly, in float32, if it knows that both operands have at most 24 bits.
func (w *openCLWriter) division(in *ir.Instr) string {
	t, x, y := w.program.TypeOf(in.Dst), w.signed(in.A), w.signed(in.B)
	kind := cType(t)[1:]
	if in.Op == ir.DivU || in.Op == ir.RemU {
		kind, x, y = cType(t), w.value(in.A), w.value(in.B)
	}
	if !t.IsFloat() && !w.program.Registers[in.B].IsConst {
		y = fmt.Sprintf("(%s ^ (%s)p.words[%d])", y, kind, zeroWord)
	}
	return fmt.Sprintf("%s %s %s", x, cOperator(in.Op), y)
}
