package wasm

import (
	"bytes"
	"math"

	"idlemesh/gpu/device/internal/custom/ir"
	"idlemesh/gpu/kernel"
)

const header = "\x00asm\x01\x00\x00\x00"

// These are the sections that a kernel uses. The other sections are ignored, because only forbidden instructions could
// refer to them.
const (
	customSection   = 0
	typeSection     = 1
	importSection   = 2
	functionSection = 3
	globalSection   = 6
	exportSection   = 7
	startSection    = 8
	codeSection     = 10
	dataSection     = 11
)

// A module holds the sections of a kernel, with the bodies of its functions still undecoded.
type module struct {
	signatures []signature
	functions  []function // the imported ones first
	imports    int
	name       string
	entry      uint32
	stackSize  uint32

	constants     []byte
	firstConstant uint32 // the address of constants, which is a multiple of 8
}

type signature struct {
	params, results []ir.Type
	isChecked       bool // The signature has passed checkTypes.
}

type function struct {
	signature signature
	imported  string // MODULE.NAME; empty for a function with a body
	source    reader
	body      *body // nil until the function is reached
	isActive  bool  // A call of the function is being inlined.
}

// eachSection calls visit with the number and the contents of each section.
func eachSection(code []byte, visit func(id byte, contents reader)) {
	if !bytes.HasPrefix(code, []byte(header)) {
		refuse(0, "it is not a Wasm module")
	}
	for r := (reader{code, len(header), len(code)}); !r.isDone(); {
		id := r.byte()
		visit(id, r.take(r.u32()))
	}
}

// CustomSections returns the contents of the custom sections with a name, up to the first malformed section.
func CustomSections(code []byte, name string) (found [][]byte) {
	catch(func() {
		eachSection(code, func(id byte, r reader) {
			if id == customSection && string(r.bytes(r.u32())) == name {
				found = append(found, code[r.at:r.end])
			}
		})
	})
	return found
}

// Name returns the name of a kernel without checking the rest of it. It is empty if there is none.
func Name(code []byte) string {
	var m module
	catch(func() {
		eachSection(code, func(id byte, r reader) {
			if id == exportSection {
				m.readExports(&r)
			}
		})
	})
	return m.name
}

// readModule parses the sections of a kernel, and leaves the bodies of its functions undecoded. It refuses a module
// that is too large or malformed, or that does not export exactly one function.
func readModule(code []byte) *module {
	if len(code) > kernel.MaxCustomCode {
		refuse(0, "it has %d bytes, and at most %d are allowed; pass large tables as inputs",
			len(code), kernel.MaxCustomCode)
	}
	m := new(module)
	readers := map[byte]func(*reader){
		typeSection: m.readTypes, importSection: m.readImports, functionSection: m.readFunctions,
		globalSection: m.readGlobals, exportSection: m.readExports, codeSection: m.readCode, dataSection: m.readData,
		startSection: func(r *reader) { refuse(r.at, "it has a start function") },
	}
	var last byte
	eachSection(code, func(id byte, r reader) {
		read := readers[id]
		if read == nil {
			return
		}
		if id <= last {
			refuse(r.at, "the module is malformed: section %d follows section %d", id, last)
		}
		last = id
		read(&r)
	})
	if m.name == "" || int(m.entry) < m.imports || int64(m.entry) >= int64(len(m.functions)) {
		refuse(0, "it does not export one of its functions")
	}
	return m
}

func (m *module) readTypes(r *reader) {
	const functionType = 0x60
	for range r.u32() {
		if r.byte() != functionType {
			refuse(r.at, "it has a type that is not that of a function")
		}
		params := r.types()
		m.signatures = append(m.signatures, signature{params: params, results: r.types()})
	}
}

func (m *module) signatureAt(index uint32, offset int) signature {
	if int64(index) >= int64(len(m.signatures)) {
		refuse(offset, "the module is malformed: it has no type %d", index)
	}
	return m.signatures[index]
}

func (m *module) readImports(r *reader) {
	for range r.u32() {
		name := r.name()
		name += "." + r.name()
		if r.byte() != 0 {
			refuse(r.at, "it imports %.100q, which is not a function", name)
		}
		m.addFunction(r, name)
	}
	m.imports = len(m.functions)
}

func (m *module) addFunction(r *reader, imported string) {
	if len(m.functions) == maxFunctions {
		refuse(r.at, "it has more than %d functions", maxFunctions)
	}
	m.functions = append(m.functions, function{signature: m.signatureAt(r.u32(), r.at), imported: imported})
}

func (m *module) readFunctions(r *reader) {
	for range r.u32() {
		m.addFunction(r, "")
	}
}

// readGlobals reads the section of globals. Only the first matters: it is the stack pointer, whose initial value gives
// the size of the stack.
func (m *module) readGlobals(r *reader) {
	if r.u32() == 0 {
		return
	}
	r.take(2) // The type follows from the initial value, and an immutable stack pointer does no harm.
	top := r.constant("the initial stack pointer")
	if top < StackAddress || top > StackAddress+MaxStack {
		refuse(r.at, "it needs a stack of %d bytes, and at most %d are allowed; keep large arrays in the row",
			int64(top)-StackAddress, MaxStack)
	}
	m.stackSize = top - StackAddress
}

// readExports finds the one exported function, which is the kernel's entry and gives it its name.
func (m *module) readExports(r *reader) {
	for range r.u32() {
		name, isFunction, index := r.name(), r.byte() == 0, r.u32()
		switch {
		case !isFunction:
		case m.name != "":
			refuse(r.at, "it exports more than one function")
		case name == "" || len(name) > maxName:
			refuse(r.at, "its name has %d bytes, and must have 1 to %d", len(name), maxName)
		default:
			m.name, m.entry = name, index
		}
	}
}

func (m *module) readCode(r *reader) {
	if int64(r.u32()) != int64(len(m.functions)-m.imports) {
		refuse(r.at, "the module is malformed: its functions and their bodies differ in number")
	}
	for i := m.imports; i < len(m.functions); i++ {
		m.functions[i].source = r.take(r.u32())
	}
}

// readData merges the module's data segments into the one range of bytes that forms the window of constants.
func (m *module) readData(r *reader) {
	type segment struct {
		address uint32
		data    []byte
	}
	var segments []segment
	low, high := uint64(math.MaxUint32), uint64(0)
	for range r.u32() {
		if r.u32() != 0 {
			refuse(r.at, "it has a data segment that is not an active one of memory 0")
		}
		s := segment{address: r.constant("the address of a data segment")}
		s.data = r.bytes(r.u32())
		segments = append(segments, s)
		low, high = min(low, uint64(s.address)&^7), max(high, uint64(s.address)+uint64(len(s.data)))
	}
	if len(segments) == 0 {
		return
	}
	if high > StackAddress || high-low > maxConstants {
		refuse(r.at, "its constants reach from address %d to %d, and may span at most %d bytes below the stack; "+
			"pass large tables as inputs", low, high, maxConstants)
	}
	m.firstConstant, m.constants = uint32(low), make([]byte, (high-low+3)&^3)
	for _, s := range segments {
		copy(m.constants[s.address-m.firstConstant:], s.data)
	}
}
