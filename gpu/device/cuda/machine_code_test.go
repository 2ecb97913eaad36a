package cuda

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"idlemesh/gpu/device/internal/sass"
)

func requireToolkit(t *testing.T) {
	if os.Getenv("IDLEMESH_PTXAS") == "" || os.Getenv("IDLEMESH_NVDISASM") == "" {
		t.Skip("set IDLEMESH_PTXAS and IDLEMESH_NVDISASM to the paths of ptxas and nvdisasm to run this test")
	}
}

// TestMachineCode checks what the assembler makes of the matmuls, because it is free to undo their design.
func TestMachineCode(t *testing.T) {
	requireToolkit(t)
	for _, capability := range []int{75, 80, 86, 89, 90, 100, 120} {
		t.Run(fmt.Sprint("sm_", capability), func(t *testing.T) {
			modules := modulesFor(t, capability)
			for name, product := range map[string]string{
				"mma_rotated": "IMMA", "mma_prefill__Q4_K": "IMMA", "mma_prefill__Q6_K": "IMMA", "mma_batch__Q4_K": "IMMA",
				"mma_half":       "HMMA",
				"gemm_pipelined": "FFMA", "sdpa_tiled": "FFMA", "sdpa_tiled_sums__64": "FFMA", "sdpa_tiled_sums__128": "FFMA",
			} {
				k, err := sass.Assemble(sass.NumberLines(modules[name]), capability)
				if err != nil {
					t.Fatal(err)
				}
				if k.SpilledBytes > 0 {
					t.Errorf("%s spills %d bytes", name, k.SpilledBytes)
				}
				if err := errors.Join(checkNativeMMA(modules[name], k), checkLoadsAhead(k, product)); err != nil {
					t.Errorf("%s: %v", name, err)
				}
			}
		})
	}
}

// checkNativeMMA requires one machine instruction of the same shape for each mma.
func checkNativeMMA(module string, k sass.Kernel) error {
	want, got := map[string]int{}, map[string]int{}
	for _, shape := range regexp.MustCompile(`mma\.sync\.aligned\.m(\d+)n(\d+)k(\d+)`).FindAllStringSubmatch(module, -1) {
		want[strings.Join(shape[1:], "")]++
	}
	for _, in := range k.Code {
		if in.Opcode == "IMMA" || in.Opcode == "HMMA" {
			got[strings.Split(in.Text, ".")[1]]++
		}
	}
	if !maps.Equal(got, want) {
		return fmt.Errorf("the shapes %v are emulated by %v", want, got)
	}
	return nil
}

// checkLoadsAhead requires that the innermost loop which both loads and multiplies does so in that order.
func checkLoadsAhead(k sass.Kernel, product string) error {
	isLoad := func(in sass.Instruction) bool { return in.Opcode == "LDG" || in.Opcode == "LDGSTS" }
	isProduct := func(in sass.Instruction) bool { return in.Opcode == product }
	for i, in := range k.Code {
		if in.Target < 0 || in.Target > i {
			continue
		}
		loop := k.Code[in.Target:i]
		first := slices.IndexFunc(loop, isProduct)
		if first < 0 || !slices.ContainsFunc(loop, isLoad) {
			continue
		}
		if late := slices.IndexFunc(loop[first:], isLoad); late >= 0 {
			return fmt.Errorf("%s comes %d instructions after the first product", loop[first+late].Text, late)
		}
		return nil
	}
	return errors.New("no loop loads and multiplies")
}
