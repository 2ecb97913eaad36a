package kernellink

import (
	"testing"

	"idlemesh/cli/internal/toolchain/stacktrace"
	"idlemesh/gpu/device/custom"
	"idlemesh/sandbox/wasmbin"
)

// assemble returns a function for pairs of an opcode and its operand.
func assemble(words ...int) *function {
	f := &function{}
	for i := 0; i < len(words); i += 2 {
		listed := wasmbin.Instruction{Opcode: uint32(words[i]), Operand: uint32(words[i+1])}
		f.code = append(f.code, instruction{Instruction: listed})
	}
	return f
}

func withFrame(size int, callees ...*function) *function {
	f := assemble(opGlobalGet, 0, opI32Const, size, opI32Sub, 0)
	for _, callee := range callees {
		f.code = append(f.code, instruction{callee: callee})
	}
	return f
}

func TestStackFollowsTheDeepestChain(t *testing.T) {
	for name, tc := range map[string]struct {
		root *function
		want uint32
	}{
		"no frame":    {assemble(opEnd, 0), 0},
		"two callees": {withFrame(16, withFrame(64), withFrame(32, withFrame(48))), 96},
		"an addition": {assemble(opGlobalGet, 0, opI32Const, -64, opI32Add, 0), 64},
		"unoptimised": {assemble(opGlobalGet, 0, opLocalTee, 1, opI32Const, 32, opLocalGet, 1, opI32Sub, 0), 32},
		"aligned":     {assemble(opGlobalGet, 0, opI32Const, 64, opI32Sub, 0, opI32Const, -32, opI32And, 0), 96},
		"the limit":   {withFrame(custom.MaxStack), custom.MaxStack},
		"alloca": {
			assemble(opGlobalGet, 0, opI32Const, 16, opI32Sub, 0, opI32Add, 0, opI32Const, -16, opI32And, 0, opI32Sub, 0),
			custom.MaxStack,
		},
	} {
		if got, refusal := (&kernel{root: tc.root}).stackSize(); refusal != nil || got != tc.want {
			t.Errorf("%s: got %d, %v, want %d", name, got, refusal, tc.want)
		}
	}
	if _, refusal := (&kernel{root: withFrame(16, withFrame(custom.MaxStack))}).stackSize(); refusal == nil {
		t.Error("a stack above the limit is accepted")
	}
}

func TestLargeConstantsShrinkToOneRange(t *testing.T) {
	data := wasmbin.Segment{Address: 1024, Data: make([]byte, 1<<20+3)}
	last := int(data.Address) + len(data.Data) - 1
	for _, addresses := range [][]int{{1024}, {500_001, 700_000}, {last}} {
		f := assemble()
		for _, address := range addresses {
			f.code = append(f.code, assemble(opI32Const, address).code...)
		}
		part := (&kernel{functions: []*function{f}}).neededPart(data)
		for _, address := range addresses {
			if !contains(part, uint32(address)) || len(part.Data) > maxConstants || part.Address%startAlignment != 0 {
				t.Errorf("for %d, the constants have %d bytes from %d", address, len(part.Data), part.Address)
			}
		}
	}
}

func TestPaddingCoversNoVariable(t *testing.T) {
	for variable, want := range map[uint32]int{1030: 4, 1032: 6} {
		data, refusal := readOnlyData(&wasmbin.Listing{Segments: []wasmbin.Segment{
			{Name: ".rodata", Address: 1024, Data: make([]byte, 6)}, {Name: ".data", Address: variable, Data: []byte{1}},
		}})
		if refusal != nil || len(data.Data) != want {
			t.Errorf("with a variable at %d, %d bytes are left, want %d: %v", variable, len(data.Data), want, refusal)
		}
	}
}

func TestPositionIsTheAuthorsInnermostLine(t *testing.T) {
	const directory = "/usr/src/app"
	s := sources{directory: directory, names: map[string]string{}}
	caller := stacktrace.SourceLine{File: directory + "/main.c", Line: 9}
	for file, want := range map[string]string{
		directory + "/src/vector.h":                     "src/vector.h:3",
		"/elsewhere/vector.h":                           "vector.h:3",
		directory + "/idlemesh/idlemesh_map.h":          "main.c:9",
		"/tmp/project/idlemesh/src/kernel.rs":           "main.c:9",
		"/usr/include/wasm32-wasi/math.h":               "main.c:9",
		"/rustc/5980/library/core/src/slice/index.rs":   "main.c:9",
		"/home/a/.cargo/registry/src/libm/src/floor.rs": "main.c:9",
	} {
		lines := []stacktrace.SourceLine{{File: file, Line: 3}, caller}
		if got, _ := s.position(stacktrace.Location{Lines: lines, Directory: directory}); got != want {
			t.Errorf("%s: got %q, want %q", file, got, want)
		}
	}
	library := stacktrace.Location{Lines: []stacktrace.SourceLine{{File: "/build/sin.c", Line: 3}}, Directory: "/build"}
	if got, _ := s.position(library); got != "" {
		t.Errorf("a precompiled library has the position %q", got)
	}
}
