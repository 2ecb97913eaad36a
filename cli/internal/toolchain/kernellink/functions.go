package kernellink

import (
	"slices"
	"strings"

	"idlemesh/cli/internal/toolchain/stacktrace"
	"idlemesh/sandbox/wasmbin"
)

// These are the opcodes that the package looks for.
const (
	opUnreachable  = 0x00
	opLoop         = 0x03
	opEnd          = 0x0b
	opCall         = 0x10
	opCallIndirect = 0x11
	opLocalGet     = 0x20
	opLocalTee     = 0x22
	opGlobalGet    = 0x23
	opGlobalSet    = 0x24
	opFirstLoad    = 0x28
	opLastLoad     = 0x35
	opLastStore    = 0x3e
	opMemorySize   = 0x3f
	opMemoryGrow   = 0x40
	opI32Const     = 0x41
	opI32Add       = 0x6a
	opI32Sub       = 0x6b
	opI32And       = 0x71
)

// A kernel is the part of a module that one exported function can reach.
type kernel struct {
	types []byte // the content of the module's type section
	root  *function
	// functions holds the root too, in the order of the module, in which imports come first.
	functions []*function
}

// A function is one of the module's. An import has no code.
type function struct {
	wasmbin.ListedFunction
	index  uint32
	locals []byte
	code   []instruction
}

type instruction struct {
	wasmbin.Instruction
	callee *function // set for a call
	// position is the line in the author's own files, or "" in library code.
	position string
	// reason is set for an unreachable that has replaced a call.
	reason string
}

func (f *function) name() string {
	if f.Name == "" {
		return "a function without a name"
	}
	return stacktrace.Demangle(f.Name)
}

// unwrap returns the function behind an export. In a command, wasm-ld wraps every export between calls of the C
// library's constructors and destructors, which a kernel cannot run.
func unwrap(listing *wasmbin.Listing, export uint32) uint32 {
	wrapper := listing.Functions[export]
	wrapped, isWrapper := strings.CutSuffix(wrapper.Name, ".command_export")
	if !isWrapper || wrapper.Import != nil {
		return export
	}
	_, code := listing.Body(export)
	for _, in := range code {
		if in.Opcode == opCall && listing.Functions[in.Operand].Name == wrapped {
			return in.Operand
		}
	}
	return export
}

// collect returns the kernel that starts at a function.
func collect(listing *wasmbin.Listing, root uint32) *kernel {
	k := &kernel{types: listing.Types}
	known := map[uint32]*function{}
	reach := func(index uint32) *function {
		if known[index] == nil {
			known[index] = &function{ListedFunction: listing.Functions[index], index: index}
			k.functions = append(k.functions, known[index])
		}
		return known[index]
	}
	k.root = reach(root)
	for i := 0; i < len(k.functions); i++ { // The list grows meanwhile.
		f := k.functions[i]
		f.decode(listing)
		for j, in := range f.code {
			if in.Opcode == opCall {
				f.code[j].callee = reach(in.Operand)
			}
		}
	}
	for _, f := range k.functions {
		f.keepSignLocal()
		if inner := f.unrollRecursion(); inner != nil {
			k.functions = append(k.functions, inner)
		}
	}
	slices.SortStableFunc(k.functions, func(a, b *function) int { return int(a.index) - int(b.index) })
	return k
}

// decode reads a function's code. A call that does not return becomes a fault, which leaves out the code that formats
// and prints a panic.
func (f *function) decode(listing *wasmbin.Listing) {
	if f.Import != nil {
		return
	}
	locals, code := listing.Body(f.index)
	f.locals = locals
	for i, listed := range code {
		in := instruction{Instruction: listed}
		if in.Opcode == opCall && code[i+1].Opcode == opUnreachable { // The last instruction is an end.
			in.reason = faultReason(stacktrace.Demangle(listing.Functions[in.Operand].Name))
			in.Opcode, in.Bytes = opUnreachable, code[i+1].Bytes
		}
		f.code = append(f.code, in)
	}
}

// faultReason describes the call of a function that does not return.
func faultReason(callee string) string {
	has := func(part string) bool { return strings.Contains(callee, part) }
	switch {
	case has("panic_bounds_check"):
		return "index out of bounds"
	case has("slice") && has("_fail"):
		return "slice out of bounds"
	case has("assert_fail"):
		return "assertion failed"
	case has("unwrap_failed"), has("expect_failed"):
		return "unwrap or expect failed"
	case has("panic"):
		return "panic"
	case callee == "":
		return "call of a function that does not return"
	}
	return "call of " + callee
}
