package cuda

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"idlemesh/gpu/device/internal/custom/emit"
	"idlemesh/gpu/device/internal/custom/trial"
	"idlemesh/gpu/device/internal/ptx"
	"idlemesh/gpu/device/internal/simt"
)

var capabilities = []int{75, 80, 86, 87, 88, 89, 90, 100, 103, 110, 120}

// TestAssemble checks that NVIDIA's ptxas assembles every kernel for every GPU generation without spills. Starting
// it is slow, so it gets the modules one by one, as the driver does, only for the oldest.
func TestAssemble(t *testing.T) {
	ptxas := os.Getenv("IDLEMESH_PTXAS")
	if ptxas == "" {
		t.Skip("set IDLEMESH_PTXAS to the path of ptxas to run this test")
	}
	for _, capability := range capabilities {
		arch := fmt.Sprint("sm_", capability)
		t.Run(arch, func(t *testing.T) {
			t.Parallel()
			kernels := modulesFor(t, capability)
			t.Logf("%s: %d kernels", arch, len(kernels))
			if capability != ptx.Turing {
				kernels = map[string]string{"all": joined(kernels)}
			}
			dir := t.TempDir()
			for name, text := range kernels {
				if err := os.WriteFile(filepath.Join(dir, "k.ptx"), []byte(text), 0o600); err != nil {
					t.Fatal(err)
				}
				cmd := exec.Command(ptxas, "--gpu-name", arch, "--warn-on-spills", "-o", "k.cubin", "k.ptx")
				cmd.Dir = dir
				if said, err := cmd.CombinedOutput(); err != nil || len(said) > 0 {
					t.Errorf("%s: %v: %s", name, err, said)
				}
			}
		})
	}
}

// The kernels with every instruction need more registers than a thread has, so spills are allowed here.
func TestAssembleOwnKernels(t *testing.T) {
	ptxas := os.Getenv("IDLEMESH_PTXAS")
	if ptxas == "" {
		t.Skip("set IDLEMESH_PTXAS to the path of ptxas to run this test")
	}
	cases := trial.EveryInstruction()
	for seed := range uint64(8) {
		cases = append(cases, trial.GenerateLaunch(seed, true))
	}
	for _, capability := range capabilities {
		arch := fmt.Sprint("sm_", capability)
		t.Run(arch, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			for i, c := range cases {
				program, err := c.Program()
				if err != nil {
					t.Fatal(err)
				}
				if err := os.WriteFile(filepath.Join(dir, "k.ptx"), []byte(emit.PTX(program)), 0o600); err != nil {
					t.Fatal(err)
				}
				cmd := exec.Command(ptxas, "--gpu-name", arch, "--opt-level", "0", "-o", "k.cubin", "k.ptx")
				cmd.Dir = dir
				if said, err := cmd.CombinedOutput(); err != nil || len(said) > 0 {
					t.Errorf("kernel %d: %v: %.1000s", i, err, said)
				}
			}
		})
	}
}

func modulesFor(t *testing.T, capability int) map[string]string {
	t.Helper()
	kernels, err := ptx.Modules(compressedPTX, capability)
	if err != nil || len(kernels) == 0 {
		t.Fatalf("%d kernels, %v", len(kernels), err)
	}
	return kernels
}

// joined returns one module with all kernels, under the header with the highest target.
func joined(kernels map[string]string) string {
	all, _, _ := strings.Cut(kernels["mma_rotated"], ".visible")
	for _, name := range slices.Sorted(maps.Keys(kernels)) {
		all += kernels[name][strings.Index(kernels[name], ".visible"):]
	}
	return all
}

// The assembler may fuse a multiplication and an addition that name no rounding mode, which would change results.
func TestExactKernelsUseOnlyRoundedArithmetic(t *testing.T) {
	kernels := modulesFor(t, ptx.Ampere)
	loose := regexp.MustCompile(`\b(add|sub|mul|mad|div|rcp|sqrt)\.f32|\S*\.(ftz|approx|full)\b\S*`)
	for name, text := range kernels {
		if found := loose.FindString(text); found != "" {
			t.Errorf("%s: found %q", name, found)
		}
	}
	for _, name := range simt.FastNames() {
		if kernels[name] == "" && name != simt.Graphs {
			t.Errorf("the PTX has no kernel %s", name)
		}
	}
}
