package wasmbin

import (
	"math"
	"slices"
)

// newCode returns the rewritten code section.
func (w *rewriter) newCode() []byte {
	n := len(w.info.functions)
	bodies := make([]byte, 0, len(w.b)+len(w.b)/2)
	w.section = sections[10].name
	var body asm
	for i := range n {
		body = w.function(i, body[:0])
		bodies = append(appendU32(bodies, uint32(len(body))), body...)
		w.sources.endFunction(len(bodies) - len(body))
	}
	return w.withHelpers(n, bodies)
}

// withHelpers returns a code section with the n given function bodies followed by the helper functions.
func (w *rewriter) withHelpers(n int, bodies []byte) []byte {
	for i := 0; i < len(w.helpers.list); i++ { // a helper may add another helper to the list
		body := w.helpers.list[i].body
		bodies = append(appendU32(bodies, uint32(len(body))), body...)
	}
	if n += len(w.helpers.list); n == 0 {
		return nil
	}
	return append(appendU32(make([]byte, 0, len(bodies)+5), uint32(n)), bodies...)
}

// function appends the new body of the i-th function of the module.
func (w *rewriter) function(i int, out asm) asm {
	f := &w.info.functions[i]
	sig := w.scan.types[w.funcs[int(w.imports)+i]]
	w.fn, w.at, w.end = i, f.at, f.end
	w.used = [costs]int{}
	w.localGroups(int(sig.params))
	groups := w.b[f.at:w.at]
	w.analyse(f, sig)
	extra := extraLocals{next: uint32(w.used[locals])}
	if f.calls {
		w.depthLocal = extra.add(0x7e)
	}
	if w.fuelInLocal = !f.calls; w.fuelInLocal || slices.Contains(f.callFree, true) {
		w.fuelLocal = extra.add(0x7e)
	}
	w.loop, w.callFreeDepth, w.jumps.stage = 0, 0, noDispatch
	w.regions.begin(entryCheck(f))
	w.frames = append(w.frames[:0], frame{code: opBlock, results: sig.results})
	for w.err == nil && len(w.frames) > 0 {
		in := w.instr()
		w.sources.instruction(in, len(w.regions.code))
		w.copy(f, in, &extra)
	}
	out = extra.declare(out, groups)
	return w.assemble(out, w.depthLocal)
}

func entryCheck(f *function) check {
	switch {
	case f.calls:
		return checkEntry
	case f.loops || f.weight > trivialWeight:
		return checkFuel
	}
	return noCheck
}

// The copy method emits one instruction of the original module, and instruments the instruction if necessary.
func (w *rewriter) copy(f *function, in instr, extra *extraLocals) {
	w.spendFuel(in.fuel())
	out := (*asm)(&w.regions.code)
	switch in.code {
	case opCall:
		w.beforeCall(out, in)
		out.call(w.index(in.x))
	case opIndirect:
		w.beforeCall(out, in)
		out.op(w.b[in.at:w.at]...)
	case opRefFunc:
		out.indexed(opRefFunc, w.index(in.x))
	case opMemoryGrow, opMemoryFill, opMemoryCopy:
		out.call(w.helper(bulkHelpers[in.code], 0))
	case opLoop:
		w.enterLoop(out, f)
		if w.wrappable(in) {
			w.beginWrap(out, w.b[in.at:w.at])
		} else {
			out.op(w.b[in.at:w.at]...)
		}
	case opEnd:
		if w.wrapped() {
			w.endWrap(out)
		} else {
			out.op(opEnd)
		}
	case opBr, opBrIf:
		if x, ok := w.jumps.directTarget(in, len(w.frames)); ok && w.used[locals] <= maxThreadedLocals {
			w.spendFuel(w.jumps.fuel)
			in.x = x
		}
		out.indexed(byte(in.code), w.label(in.x))
	case opBrTable:
		out.indexed(opBrTable, uint32(len(in.targets)-1))
		for _, x := range in.targets {
			*out = appendU32(*out, w.label(x))
		}
	case opMemoryInit:
		w.memoryInit(out, in)
	case opTableInit, opTableCopy, opTableGrow, opTableFill:
		out.call(w.helper(helpEntries, 0))
		out.op(w.b[in.at:w.at]...)
	case opCopysign32:
		copysign32(out, extra.scratch(0x7d))
	case opCopysign64:
		copysign64(out, extra.scratch(0x7c))
	default:
		out.op(w.b[in.at:w.at]...)
	}
	w.afterCopy(out, in, extra)
}

// afterCopy emits the code that must follow an instruction and tracks the open blocks.
func (w *rewriter) afterCopy(out *asm, in instr, extra *extraLocals) {
	if calls(in.code) {
		w.reload(out)
	}
	if s, ok := w.needsCanonical(in.at); ok {
		canonicalise(out, s, extra)
	}
	w.jumps.follow(in, len(w.frames))
	switch in.code {
	case opBlock, opLoop, opIf:
		w.frames = append(w.frames, frame{code: byte(in.code)})
	case opEnd:
		w.frames = w.frames[:len(w.frames)-1]
	}
	if w.callFreeDepth > 0 && len(w.frames) == w.callFreeDepth {
		w.callFreeDepth, w.fuelInLocal = 0, false
	}
	w.flow(in)
}

// enterLoop is called before each loop is emitted. For a loop without calls, enterLoop emits code that copies the
// fuel counter from a Wasm global to a local, which is faster to access.
func (w *rewriter) enterLoop(out *asm, f *function) {
	if !w.fuelInLocal && f.callFree[w.loop] {
		w.fuelInLocal, w.callFreeDepth = true, len(w.frames)
		w.reload(out)
	}
	w.loop++
}

// calls reports whether an instruction, or its replacement, calls a function.
func calls(code uint32) bool {
	switch code {
	case opCall, opIndirect, opMemoryGrow, opMemoryFill, opMemoryCopy, opMemoryInit, opTableInit, opTableCopy,
		opTableGrow, opTableFill:
		return true
	}
	return false
}

// beforeCall emits code that passes the remaining call depth to the callee.
func (w *rewriter) beforeCall(out *asm, in instr) {
	checksFuel, calls := false, true // worst case for call_indirect, whose callee is unknown
	weight := int64(trivialWeight)
	if in.code == opCall {
		if in.x < w.imports {
			return
		}
		f := &w.info.functions[in.x-w.imports]
		checksFuel, calls, weight = entryCheck(f) != noCheck, f.calls, f.weight
	}
	if !checksFuel && !w.dead {
		w.unchecked += weight
	}
	if calls {
		out.get(w.depthLocal)
		out.setGlobal(w.depth)
	}
}

// copysign32 and copysign64 emulate copysign with integer instructions. This works around a bug in wazero 1.12 on
// amd64, which treats every sign as negative when the operands are not in registers. The second argument is a scratch
// local of the operand type.
func copysign32(out *asm, from uint32) {
	out.set(from)
	out.op(i32Reinterpret)
	out.i32(math.MaxInt32)
	out.op(i32And)
	out.get(from)
	out.op(i32Reinterpret)
	out.i32(math.MinInt32)
	out.op(i32And, i32Or, f32Reinterpret)
}

func copysign64(out *asm, from uint32) {
	out.set(from)
	out.op(i64Reinterpret)
	out.i64(math.MaxInt64)
	out.op(i64And)
	out.get(from)
	out.op(i64Reinterpret)
	out.i64(math.MinInt64)
	out.op(i64And, i64Or, f64Reinterpret)
}

// wholeInit is the largest data segment, in bytes, that memory.init copies in one step. Larger segments are copied in
// chunks, with a fuel check between chunks.
const wholeInit = 1 << 20

func (w *rewriter) memoryInit(out *asm, in instr) {
	if w.info.datas[in.x] > wholeInit {
		out.call(w.helper(helpInit, in.x))
		return
	}
	out.call(w.helper(helpBytes, 0))
	out.op(w.b[in.at:w.at]...)
}

// extraLocals tracks the locals that the rewriter adds to a function.
type extraLocals struct {
	next  uint32
	types []byte
}

func (e *extraLocals) add(typ byte) uint32 {
	e.types = append(e.types, typ)
	e.next++
	return e.next - 1
}

// scratch returns the function's scratch local of type typ, adding it on first use.
func (e *extraLocals) scratch(typ byte) uint32 {
	if i := slices.Index(e.types, typ); i >= 0 {
		return e.next - uint32(len(e.types)-i)
	}
	return e.add(typ)
}

// declare appends the declarations of all locals. The groups parameter holds the function's original declarations.
func (e *extraLocals) declare(out asm, groups []byte) asm {
	r := reader{b: groups, end: len(groups)}
	n := r.u32()
	out = appendU32(out, n+uint32(len(e.types)))
	out = append(out, groups[r.at:]...)
	for _, t := range e.types {
		out = append(out, 1, t)
	}
	return out
}
