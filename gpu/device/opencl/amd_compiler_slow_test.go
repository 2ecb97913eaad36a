//go:build slow

package opencl_test

import (
	"os/exec"
	"strings"
	"testing"

	"idlemesh/gpu/device/internal/custom/emit"
	"idlemesh/gpu/device/internal/custom/ir"
	"idlemesh/gpu/device/internal/custom/trial"
	"idlemesh/gpu/device/internal/custom/wasm"
)

// LLVM's back end for AMD divides in float32 if it knows that both operands have at most 24 bits, and some of those
// quotients are wrong. Only that sequence truncates a float and then compares a float remainder.
func TestAMDsCompilerDividesNoIntegersAsFloats(t *testing.T) {
	const i32DivS, i64DivS, i32WrapI64 = 0x6d, 0x7f, 0xa7
	if _, err := exec.LookPath("clang-19"); err != nil {
		t.Skip("clang-19 is required to compile for AMD")
	}
	for i := range byte(8) { // Each width has four opcodes in a row.
		opcode := [...]byte{i32DivS, i64DivS}[i/4] + i%4
		f := &trial.Function{Params: []ir.Type{ir.I32, ir.I32}}
		f.Op(trial.LocalGet, 1)
		for _, shift := range []uint32{9, 16} {
			f.I32(0).Load(ir.I32, wasm.InputsAddress+4*shift).I32(shift).Op(trial.I32ShrU)
			if opcode >= i64DivS {
				f.Op(trial.I64ExtendU)
			}
		}
		f.Op(opcode)
		if opcode >= i64DivS {
			f.Op(i32WrapI64)
		}
		f.Store(ir.I32, 0)
		program, err := wasm.Compile((&trial.Module{Functions: []*trial.Function{f}}).Encode())
		if err != nil {
			t.Fatal(err)
		}
		cmd := exec.Command("clang-19", "-x", "cl", "-cl-std=CL1.2", "--target=amdgcn-amd-amdhsa", "-mcpu=gfx1030",
			"-nogpulib", "-O3", "-w", "-S", "-o", "-", "-")
		cmd.Stdin = strings.NewReader(emit.OpenCL(program))
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		_, kernel, found := strings.Cut(string(out), emit.EntryPoint+":")
		if !found || strings.Contains(kernel, "v_cmp_ge_f32") {
			t.Errorf("opcode %#x: the kernel is missing, or divides floats", opcode)
		}
	}
}
