package wasmbin

import (
	"fmt"
	"math"
	"strings"
)

// Version identifies the cost table and the transformations of Rewrite. Nodes with the same version charge a module
// the same fuel.
const Version = 8

// Names of the imports and exports that Rewrite adds.
const (
	// These are the module and function names of the import that the guest calls when it hits a limit. The function
	// takes one i32. A value of 0 means that the fuel has run out, and the host must add fuel or end the run. A value
	// of 1 means that the call depth is exceeded, and the host must not return.
	HostModule = Reserved + "v1"
	HostRefuel = "refuel"
	// Fuel is an exported mutable i64 with the remaining fuel. It starts at zero and drops at most a few thousand
	// below zero before the host is called.
	Fuel = Reserved + "fuel"
	// Depth is an exported mutable i64 with the remaining stack budget in words. The host sets it to MaxDepth before
	// each call of an export.
	Depth = Reserved + "depth"
	// Start is the export name of the module's start function, if it has one. The host must call it first.
	Start = Reserved + "start"
	// GlobalPrefix, followed by the index, is the export name of each mutable global.
	GlobalPrefix = Reserved + "global_"
)

// MaxDepth limits the size of the guest's call stack, in 8-byte words. Each function's frame size is a
// machine-independent estimate, so the limit is reached at the same point with every compiler. Real frames are rarely
// as large as the estimates. For comparison, wazero allows 50 MB of stack.
const MaxDepth = 5_000_000

// Rewrite validates b like Scan and returns an equivalent module that also counts fuel, limits the call depth and
// canonicalises the NaNs that arithmetic produces. Debug sections are dropped; function names are kept.
//
// Rewrite is deterministic: the same module and Version give the same bytes.
func Rewrite(b []byte, r Rules) ([]byte, Module, error) {
	s := scan{info: &scanInfo{start: -1}}
	if err := s.run(b, r); err != nil {
		return nil, Module{}, err
	}
	w := newRewriter(&s)
	out := w.module(w.newCode())
	if s.err != nil { // The rewriting pass failed on a module that the validation pass accepted.
		return nil, Module{}, s.err
	}
	return out, s.mod, nil
}

// A rewriter makes a second pass over a scanned binary and writes the instrumented module. The refuel import is
// appended to the imports, which shifts the module's own function indices by one. Added helpers and globals come
// last.
type rewriter struct {
	*scan
	imports    uint32 // number of imports in the original module
	refuel     uint32 // function index of the imported host function that supplies more fuel
	newType    uint32 // index of the first function type that the rewriter adds
	fuel       uint32 // index of the Wasm global that holds the remaining fuel
	depth      uint32 // index of the Wasm global that holds the remaining stack budget
	helpers    helpers
	added      uint32            // number of imports that are appended
	replaced   map[uint32]uint32 // the new indices of the functions that take the place of imports
	reexported map[string]uint32 // the new indices of the functions that take the place of exports
	sources    *sourceMapper     // nil unless a SourceMap is being built

	fn         int    // index of the function being rewritten, not counting imported functions
	depthLocal uint32 // index of the Wasm local that holds the remaining stack budget
	fuelLocal  uint32
	loop       int // number of loops seen so far in the function
	// number of blocks open around the outermost enclosing loop that has no calls; 0 outside such a loop
	callFreeDepth int
	jumps         dispatch
	regions
	nans
}

func newRewriter(s *scan) *rewriter {
	n := uint32(len(s.mod.Imports))
	w := &rewriter{
		scan: s, imports: n, refuel: n, newType: uint32(len(s.types)), fuel: uint32(s.globals),
		depth: uint32(s.globals) + 1, added: 1,
	}
	w.helpers.first = uint32(len(s.funcs)) + 1
	return w
}

// These constants number the function types that the rewriter adds to a module, relative to rewriter.newType.
const (
	typeReason = iota // signature of the refuel import: takes an i32
	typeDepth         // signature of the function-entry helper: takes an i64
	typeBulk          // signature of the bulk memory helpers: takes three i32 values
	typeSize          // signature of the helpers that charge for a size: takes and returns an i32
	newTypes
)

// index returns a function's index in the new module.
func (w *rewriter) index(f uint32) uint32 {
	if f >= w.imports {
		return f + w.added
	}
	if replacement, ok := w.replaced[f]; ok {
		return replacement
	}
	return f
}

// order lists the section IDs in the order that a binary requires.
var order = [...]byte{1, 2, 3, 4, 5, 6, 7, 9, 12, 10, 11}

// module assembles the rewritten module. The code section must be generated first because it determines which helpers
// exist.
func (w *rewriter) module(code []byte) []byte {
	out := append(make([]byte, 0, len(w.b)+len(w.b)/2+1024), header...)
	for _, id := range order {
		var body []byte
		switch id {
		case 1:
			body = w.newTypes()
		case 2:
			body = w.newImports()
		case 3:
			body = w.newFunctions()
		case 4:
			body = w.newTables()
		case 6:
			body = w.newGlobals()
		case 7:
			body = w.newExports()
		case 9:
			body = w.newElements()
		case 10:
			body = code
		case 11:
			body = w.newDatas()
		default:
			body = w.b[w.info.sections[id].at:w.info.sections[id].end]
		}
		if len(body) > 0 {
			out = appendSection(out, id, body)
		}
	}
	return w.newCustoms(out)
}

// reopen positions the reader at the entries of section id and returns their count.
func (w *rewriter) reopen(id int) (n uint32) {
	p := w.info.sections[id]
	w.section, w.at, w.end = sections[id].name, p.at, p.end
	if p.at == p.end {
		return 0
	}
	return w.u32()
}

// rest returns the unread part of the current section.
func (w *rewriter) rest() []byte { return w.b[w.at:w.end] }

func (w *rewriter) newTypes() []byte {
	n := w.reopen(1)
	out := append(appendU32(nil, n+newTypes), w.rest()...)
	for _, t := range [newTypes]string{
		typeReason: "\x60\x01\x7f\x00", typeDepth: "\x60\x01\x7e\x00", typeBulk: "\x60\x03\x7f\x7f\x7f\x00",
		typeSize: "\x60\x01\x7f\x01\x7f",
	} {
		out = append(out, t...)
	}
	return out
}

func (w *rewriter) newImports() []byte {
	n := w.reopen(2)
	out := append(appendU32(nil, n+1), w.rest()...)
	out = append(appendName(appendName(out, HostModule), HostRefuel), byte(Function))
	return appendU32(out, w.newType+typeReason)
}

func (w *rewriter) newFunctions() []byte {
	n := w.reopen(3)
	out := append(appendU32(nil, n+uint32(len(w.helpers.list))), w.rest()...)
	for _, h := range w.helpers.list {
		out = appendU32(out, w.newType+h.typ)
	}
	return out
}

// newTables caps each table's maximum at Rules.TableEntries, beyond which table.grow returns -1.
func (w *rewriter) newTables() []byte {
	n := w.reopen(4)
	if n == 0 {
		return nil
	}
	out := appendU32(nil, n)
	for range n {
		out = append(out, w.u8(), 1)
		l := w.limits("table", math.MaxUint32)
		out = appendU32(appendU32(out, l.min), min(l.max, w.rules.TableEntries))
	}
	return out
}

func (w *rewriter) newGlobals() []byte {
	n := w.reopen(6)
	out := appendU32(nil, n+2)
	for i := uint32(0); i < n && w.err == nil; i++ {
		out = append(out, w.u8(), w.u8())
		out = w.constant(out)
	}
	zero, full := asm{0x7e, 1}, asm{0x7e, 1}
	zero.i64(0)
	full.i64(MaxDepth)
	return append(append(append(append(out, zero...), opEnd), full...), opEnd)
}

// constant copies a constant expression, adjusting any function index.
func (w *rewriter) constant(out []byte) []byte {
	in := w.instr()
	if in.code == opRefFunc {
		out = appendU32(append(out, opRefFunc), w.index(in.x))
	} else {
		out = append(out, w.b[in.at:w.at]...)
	}
	return append(out, w.u8())
}

// ownExports returns the entries of the module's export section with their new indices, and their number.
func (w *rewriter) ownExports() (out []byte, n uint32) {
	n = w.reopen(7)
	for i := uint32(0); i < n && w.err == nil; i++ {
		name := string(w.bytes(w.u32(), "name"))
		out = appendName(out, name)
		kind, x := Kind(w.u8()), w.u32()
		if other, ok := w.reexported[name]; ok {
			x = other
		} else if kind == Function {
			x = w.index(x)
		}
		out = appendU32(append(out, byte(kind)), x)
	}
	return out, n
}

// newExports returns the rewritten export section. Besides the module's own exports, it has the counters of fuel and
// call depth, the start function, and every mutable global.
func (w *rewriter) newExports() []byte {
	out, n := w.ownExports()
	export := func(name string, kind Kind, x uint32) {
		out = appendU32(append(appendName(out, name), byte(kind)), x)
		n++
	}
	export(Fuel, Global, w.fuel)
	export(Depth, Global, w.depth)
	if w.info.start >= 0 {
		export(Start, Function, w.index(uint32(w.info.start)))
	}
	for i, mutable := range w.info.mutable {
		if mutable {
			export(fmt.Sprint(GlobalPrefix, i), Global, uint32(i))
		}
	}
	return append(appendU32(nil, n), out...)
}

func (w *rewriter) newElements() []byte {
	n := w.reopen(9)
	if n == 0 {
		return nil
	}
	out := appendU32(nil, n)
	for i := uint32(0); i < n && w.err == nil; i++ {
		out = w.newElement(out)
	}
	return out
}

// newElement copies one element segment. See elementSection for the meaning of the flag bits.
func (w *rewriter) newElement(out []byte) []byte {
	flag := w.u32()
	out = appendU32(out, flag)
	if flag&1 == 0 {
		if flag&2 != 0 {
			out = appendU32(out, w.u32())
		}
		out = w.constant(out)
	}
	if flag&3 != 0 {
		out = append(out, w.u8())
	}
	n := w.u32()
	out = appendU32(out, n)
	for i := uint32(0); i < n && w.err == nil; i++ {
		if flag&4 != 0 {
			out = w.constant(out)
		} else {
			out = appendU32(out, w.index(w.u32()))
		}
	}
	return out
}

func (w *rewriter) newCustoms(out []byte) []byte {
	for _, p := range w.info.customs {
		w.section, w.at, w.end = "custom", p.at, p.end
		switch name := string(w.bytes(w.u32(), "name")); {
		// Drop DWARF sections, because rewriting invalidates their code offsets.
		case strings.HasPrefix(name, dwarfPrefix):
		case w.left() == 0: // Drop empty custom sections; wazero mistakes a trailing one for a truncated file.
		case name == "name":
			out = appendSection(out, 0, w.newNames(appendName(nil, name)))
		default:
			out = appendSection(out, 0, w.b[p.at:p.end])
		}
	}
	return out
}

// newNames copies the name section. It drops local and label names, whose indices have changed.
func (w *rewriter) newNames(out []byte) []byte {
	const functions, locals, labels = 1, 2, 3
	for w.err == nil && w.left() > 0 {
		id := w.u8()
		end := w.open(w.u32(), "subsection")
		switch id {
		case functions:
			out = appendSection(out, id, w.functionNames())
		case locals, labels:
		default:
			out = appendSection(out, id, w.rest())
		}
		w.at, w.end = w.end, end
	}
	return out
}

func (w *rewriter) functionNames() []byte {
	n := w.u32()
	out := appendU32(nil, n)
	for i := uint32(0); i < n && w.err == nil; i++ {
		x := w.u32()
		if x <= math.MaxUint32-w.added {
			x = w.index(x)
		}
		out = appendName(appendU32(out, x), string(w.bytes(w.u32(), "name")))
	}
	return out
}
